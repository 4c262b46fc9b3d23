"""The range deleter, which removes orphaned documents after a committed or aborted migration.

A range is deleted once no cursor or operation on the primary can still return its documents. The
primary cannot see the cursors of secondaries, so a donor also waits for `orphanCleanupDelaySecs`,
or as long as `disableResumableRangeDeleter` is set, unless `orphans.delete_now` ends that delay.
The task document in `config.rangeDeletions` is removed after the last document.
"""

from __future__ import annotations

import asyncio
from collections.abc import Container
from contextlib import suppress
from typing import TYPE_CHECKING, Any, Final

from bson.int64 import Int64

from psdb_base.documents.values import Document
from psdb_base.errors import MongoError
from psdb_base.sharding.shard_keys import KeyPattern
from psdb_server.arguments.namespaces import without_buckets
from psdb_server.declarations.table import names_where
from psdb_server.dispatch.operations import Operations
from psdb_server.parameters import Parameters
from psdb_server.sessions.cursors import Cursors
from psdb_shardsvr.core.role import ReplicationRole
from psdb_shardsvr.migration import database_recipient, departure, recipient, stranded
from psdb_shardsvr.migration.cloning import records_in, size_of
from psdb_shardsvr.migration.context import Migrations
from psdb_shardsvr.migration.orphans import delete_orphans
from psdb_shardsvr.sharding import documents as names
from psdb_shardsvr.sharding.orphan_counts import RECORDED
from psdb_shardsvr.sharding.shard_filter import DELETED_MAX

if TYPE_CHECKING:
    from psdb_store.records.collection import Collection

_NON_READERS: Final = names_where(lambda row: row.awaits_range_deletion or row.is_hello)
"""Commands that deletion does not wait for, as they may wait for it or for a topology change."""
_DELETE_DOCUMENTS: Final = 512
_BATCH_DOCUMENTS_DEFAULT: Final = 2**31 - 1
_IDLE_SECONDS: Final = 1.0
_WAITING_SECONDS: Final = 0.1
_SILENT_SECONDS: Final = 5.0
_ABANDON_SECONDS: Final = 15.0


class Readers:
    """Tracks the operations and cursors that may still read a migrated range."""

    def __init__(self, operations: Operations, cursors: Cursors) -> None:
        self._operations = operations
        self._cursors = cursors
        self._noted: dict[bytes, tuple[list[int] | None, list[int]]] = {}

    def has_readers(self, task: Document) -> bool:
        """Return whether a reader that started before the migration may still read the range.

        The first call records the running operations. Once they end, the collection's open cursors
        are recorded and awaited too. Later readers use the new ownership. A change stream reads the
        log, not the collection.
        """
        identifier = bytes(task["_id"])
        noted = self._noted.get(identifier)
        if noted is None:
            noted = self._noted[identifier] = (
                None,
                [
                    op.opid
                    for op in self._operations.running.values()
                    if op.connection is not None
                    and op.name not in _NON_READERS
                    and not op.name.startswith("_configsvr")
                ],
            )
        cursors, operations = noted
        if cursors is None:
            if any(opid in self._operations.running for opid in operations):
                return True
            found = self._cursors.open.values()
            cursors = [
                c.id for c in found if without_buckets(c.ns) == task["nss"] and not c.outlives
            ]
            self._noted[identifier] = (cursors, [])
        return any(cursor_id in self._cursors.open for cursor_id in cursors)

    def keep_only(self, identifiers: Container[bytes]) -> None:
        self._noted = {key: noted for key, noted in self._noted.items() if key in identifiers}


class RangeDeleter:
    """The background task that deletes orphaned ranges."""

    def __init__(
        self,
        migrations: Migrations,
        role: ReplicationRole,
        operations: Operations,
        parameters: Parameters,
    ) -> None:
        self._migrations = migrations
        self._parameters = parameters
        self._first_seen: dict[bytes, float] = {}
        self._deleted = 0
        self._role = role
        self._operations = operations
        self._readers = Readers(operations, migrations.cursors)

    async def run(self) -> None:
        """Process the range deletion tasks one at a time, until canceled."""
        while True:
            self._migrations.wake.clear()
            self._abandon_silent()
            await self._finish_other_moves()
            is_waiting = await self._process(self._tasks())
            with suppress(TimeoutError):
                async with asyncio.timeout(_WAITING_SECONDS if is_waiting else _IDLE_SECONDS):
                    await self._migrations.wake.wait()

    async def _finish_other_moves(self) -> None:
        """Delete the whole collections that moves have left, which are orphans too."""
        migrations = self._migrations
        if not self._role.is_primary or migrations.world.disk.is_read_only:
            return
        try:
            if (
                migrations.sharding.records.all(names.COPIES)
                and not migrations.arrivals.step.locked()
            ):
                async with migrations.storage.fsync_lock.background_write():
                    await database_recipient.settle_copies(migrations)
            if migrations.identity.is_leaving:
                async with migrations.storage.fsync_lock.background_write():
                    await departure.finish(migrations)
        except MongoError as error:
            migrations.sharding.log.warning(
                22065, "Failed to drop leftover copies", error=str(error)
            )

    def _tasks(self) -> list[Document]:
        """Return the tasks, and forget what is known about those that have ended."""
        migrations = self._migrations
        may_delete = self._role.is_primary and not migrations.world.disk.is_read_only
        tasks = migrations.sharding.records.all(names.DELETIONS) if may_delete else []
        now, seen = migrations.world.clock.monotonic(), self._first_seen
        keys = [bytes(task["_id"]) for task in tasks]
        self._first_seen = {
            key: seen.get(key, now - self._earlier_age(task))
            for key, task in zip(keys, tasks, strict=True)
        }
        self._readers.keep_only(self._first_seen)
        migrations.orphan_sizes = {
            key: migrations.orphan_sizes.get(key)
            for key, task in zip(keys, tasks, strict=True)
            if self._is_delayed(task)
        }
        return tasks

    async def _process(self, tasks: list[Document]) -> bool:
        """Delete the ranges that are due, and return whether any of them is unfinished."""
        is_waiting = False
        for task in tasks:
            if not task.get("pending"):
                self._readers.has_readers(task)  # the first call notes who they are
        # A migration may be waiting for a range that is not delayed.
        for task in sorted(tasks, key=lambda task: task["whenToClean"] != "now"):
            try:
                if task.get("pending"):
                    await self._resolve_pending(task)
                elif not self._is_delayed(task):
                    is_waiting |= not await self.delete_range(task)
                elif RECORDED not in task:
                    await self._count(task)
            except MongoError as error:
                self._migrations.sharding.log.warning(
                    22051, "A range deletion failed", namespace=task["nss"], error=str(error)
                )
        return is_waiting

    async def _count(self, task: Document) -> None:
        """Count the orphans of a range whose migration has not counted them."""
        if (collection := self._collection_of(task)) is not None:
            pattern = KeyPattern(task["keyPattern"])
            low, high = pattern.range_of(task["range"])
            op = self._operations.begin(None, "rangeDeleter", collection.db)
            try:
                _, count = await size_of(collection, pattern, low, high, op.yield_point)
            finally:
                self._operations.end(op)
            await self._add_to_count(task, count)

    async def _add_to_count(self, task: Document, change: int) -> None:
        records, storage = self._migrations.sharding.records, self._migrations.storage
        async with storage.fsync_lock.background_write():
            await records.ready()
            if (latest := records.find(names.DELETIONS, task["_id"])) is not None:
                count = Int64(max(0, latest.get(RECORDED, 0) + change))
                with storage.engine.unit() as unit:
                    records.put(unit, names.DELETIONS, {**latest, RECORDED: count})
                    unit.commit()

    def _is_delayed(self, task: Document) -> bool:
        """Return whether a range is within its delay."""
        if task["whenToClean"] == "now":
            return False
        collection = self._collection_of(task)
        if collection is not None and stranded.suspect_indexes(collection, task):
            return False  # only those indexes identify stranded documents, and they may be dropped
        if self._parameters["disableResumableRangeDeleter"]:
            return True
        age = self._migrations.world.clock.monotonic() - self._first_seen[bytes(task["_id"])]
        return bool(age < self._parameters["orphanCleanupDelaySecs"])

    def _earlier_age(self, task: Document) -> float:
        """Estimate a newly found task's age, so that a restart does not extend its delay."""
        created: int = task["timestamp"].time + 1  # which is rounded down
        age = self._migrations.world.clock.now_ms() / 1000 - created
        return 0.0 if task.get("pending") else max(0.0, age)

    def _collection_of(self, task: Document) -> Collection | None:
        return self._migrations.storage.engine.catalog.by_uuid.get(bytes(task["collectionUuid"]))

    def _abandon_silent(self) -> None:
        """Abandon incoming migrations whose donor has been silent for too long."""
        now = self._migrations.world.clock.monotonic()
        for identifier, known in list(self._migrations.incoming.items()):
            if now - known.seen > _ABANDON_SECONDS:
                self._migrations.incoming.pop(identifier)

    async def _resolve_pending(self, task: Document) -> None:
        """Resolve the outcome of an incoming migration that has been inactive for a while."""
        identifier = bytes(task["_id"])
        now = self._migrations.world.clock.monotonic()
        if identifier in self._migrations.incoming:
            self._first_seen[identifier] = now
        elif now - self._first_seen[identifier] > _SILENT_SECONDS:
            await recipient.resolve(self._migrations, task)

    async def delete_range(self, task: Document) -> bool:
        """Delete a range. Return False if it still has readers, or must be scanned again."""
        pattern = KeyPattern(task["keyPattern"])
        low, high = pattern.range_of(task["range"])
        collection = self._collection_of(task)
        if collection is not None:
            if self._readers.has_readers(task):
                return False
            self._migrations.orphan_sizes.pop(bytes(task["_id"]), None)
            was_copied = stranded.copy_test(collection, task)
            await self._announce(task)
            state = self._migrations.storage.engine.state
            undone = state.undone
            op = self._operations.begin(None, "rangeDeleter", collection.db)
            try:
                async for found in records_in(collection, pattern, low, high, op.yield_point):
                    if collection.dropped:
                        break
                    copies = found if was_copied is None else list(filter(was_copied, found))
                    if len(copies) < len(found):
                        await stranded.set_hidden(self._migrations, collection.ns, is_hidden=True)
                    await self._delete(collection, copies)
                    if task.get(RECORDED):
                        await self._add_to_count(task, -len(copies))
            finally:
                self._operations.end(op)
            if state.undone != undone:  # a rollback may have restored documents behind the scan
                return False
        await self._migrations.sharding.records.write(remove=[(names.DELETIONS, task["_id"])])
        return True

    async def _announce(self, task: Document) -> None:
        """Log that the deletion is starting, so that readers on secondaries can detect it."""
        known = self._migrations.sharding.records.find(names.DELETED, task["nss"]) or {
            "_id": task["nss"],
            "ranges": [],
        }
        rows = [row for row in known["ranges"] if row["id"] != task["_id"]]
        row: Document = {
            "id": task["_id"],
            "min": task["range"]["min"],
            "max": task["range"]["max"],
        }
        await self._migrations.sharding.records.write(
            put=[(names.DELETED, {**known, "ranges": [*rows, row][-DELETED_MAX:]})]
        )

    async def _delete(self, collection: Collection, found: list[Any]) -> None:
        """Delete those of the records that still exist and are still orphans."""
        engine = self._migrations.storage.engine
        while found:
            batch_size = self._parameters["rangeDeleterBatchSize"] or _BATCH_DOCUMENTS_DEFAULT
            count = max(1, min(_DELETE_DOCUMENTS, batch_size - self._deleted))
            records, found = found[:count], found[count:]
            before = engine.log_end
            async with self._migrations.storage.fsync_lock.background_write():
                await delete_orphans(
                    self._migrations.sharding, engine, collection, records, "rangeDeletion"
                )
            await engine.committed(before)  # one batch is flushed while the next is computed
            self._deleted += len(records)
            if self._deleted >= batch_size:
                self._deleted = 0
                await asyncio.sleep(self._parameters["rangeDeleterBatchDelayMS"] / 1000)
