"""The range deleter, which removes orphaned documents after a committed or aborted migration.

A range is deleted once no cursor or operation can still return its documents. The task document in
`config.rangeDeletions` is removed after the last of them.
"""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Any, Final

from psdb_base.documents.values import Document
from psdb_base.errors import MongoError
from psdb_base.sharding.shard_keys import KeyPattern
from psdb_server.dispatch.operations import Operations
from psdb_server.sessions.cursors import Cursors
from psdb_shardsvr.core.role import ReplicationRole
from psdb_shardsvr.migration import recipient
from psdb_shardsvr.migration.cloning import records_in
from psdb_shardsvr.migration.context import Migrations
from psdb_shardsvr.migration.orphans import delete_orphans
from psdb_shardsvr.sharding import documents as names
from psdb_shardsvr.sharding.shard_filter import DELETED_MAX

if TYPE_CHECKING:
    from psdb_store.records.collection import Collection

_NON_READERS: Final = frozenset(
    {
        "_shardsvrMoveRange",
        "_shardsvrReceiveStart",
        "cleanupOrphaned",
        "hello",
        "isMaster",
        "ismaster",
        "moveChunk",
        "moveCollection",
        "movePrimary",
        "moveRange",
        "refineCollectionShardKey",
        "reshardCollection",
        "rewriteCollection",
        "unshardCollection",
    }
)
"""Commands that deletion does not wait for, as they may wait for it or for a topology change."""
_DELETE_DOCUMENTS: Final = 128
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
        are recorded and awaited too. Later readers use the new ownership.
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
            cursors = [c.id for c in self._cursors.open.values() if c.ns == task["nss"]]
            self._noted[identifier] = (cursors, operations)
        if any(cursor_id in self._cursors.open for cursor_id in cursors):
            return True
        del self._noted[identifier]
        return False


class RangeDeleter:
    """The background task that deletes orphaned ranges."""

    def __init__(
        self, migrations: Migrations, role: ReplicationRole, operations: Operations
    ) -> None:
        self._migrations = migrations
        self._role = role
        self._operations = operations
        self._readers = Readers(operations, migrations.cursors)

    async def run(self) -> None:
        """Process the range deletion tasks one at a time, until canceled."""
        first_seen: dict[bytes, float] = {}
        while True:
            waiting = False
            self._abandon_silent()
            try:
                for task in (
                    self._migrations.sharding.records.all(names.DELETIONS)
                    if self._role.is_primary
                    else ()
                ):
                    waiting = True
                    if task.get("pending"):
                        await self._resolve_pending(task, first_seen)
                    elif await self.delete_range(task):
                        first_seen.pop(bytes(task["_id"]), None)
            except MongoError as error:
                self._migrations.sharding.log.warning(
                    22051, "A range deletion failed", error=str(error)
                )
            self._migrations.wake.clear()
            try:
                async with asyncio.timeout(_WAITING_SECONDS if waiting else _IDLE_SECONDS):
                    await self._migrations.wake.wait()
            except TimeoutError:
                pass

    def _abandon_silent(self) -> None:
        """Abandon incoming migrations whose donor has been silent for too long."""
        now = self._migrations.world.clock.monotonic()
        for identifier, known in list(self._migrations.incoming.items()):
            if now - known.seen > _ABANDON_SECONDS:
                self._migrations.incoming.pop(identifier)

    async def _resolve_pending(self, task: Document, first_seen: dict[bytes, float]) -> None:
        """Resolve the outcome of an incoming migration that has been inactive for a while."""
        identifier = bytes(task["_id"])
        now = self._migrations.world.clock.monotonic()
        since = first_seen.setdefault(identifier, now)
        if identifier in self._migrations.incoming:
            first_seen[identifier] = now
        elif now - since > _SILENT_SECONDS:
            await recipient.resolve(self._migrations, task)

    async def delete_range(self, task: Document) -> bool:
        """Delete a range. Return False if it still has readers."""
        pattern = KeyPattern(task["keyPattern"])
        low, high = (pattern.bound_key(task["range"][side]) for side in ("min", "max"))
        collection = self._migrations.storage.engine.catalog.by_uuid.get(
            bytes(task["collectionUuid"])
        )
        if collection is not None:
            if self._readers.has_readers(task):
                return False
            await self._announce(task)
            op = self._operations.begin(None, "rangeDeleter", collection.db)
            try:
                async for found in records_in(collection, pattern, low, high, op.yield_point):
                    if collection.dropped:
                        break
                    await self._delete(collection, found)
            finally:
                self._operations.end(op)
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
        for at in range(0, len(found), _DELETE_DOCUMENTS):
            records = found[at : at + _DELETE_DOCUMENTS]
            await delete_orphans(
                self._migrations.sharding, engine, collection, records, "rangeDeletion"
            )
            await engine.committed(engine.log_end)
