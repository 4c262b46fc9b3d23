"""Deleting the ranges that a shard does not own any more, or never came to own.

A range is deleted when no cursor or statement shows documents of it any more. Its document goes
after its last document is gone.
"""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Any, Final

from psdb_base.errors import MongoError
from psdb_base.shard_keys import KeyPattern
from psdb_base.values import Document
from psdb_server.dispatch.operations import Operations
from psdb_server.sessions.cursors import Cursors
from psdb_shardsvr.core.role import ReplicationRole
from psdb_shardsvr.migration import recipient
from psdb_shardsvr.migration.cloning import records_in
from psdb_shardsvr.migration.context import Migrations
from psdb_shardsvr.sharding import documents as names
from psdb_shardsvr.sharding.shard_filter import DELETED_MAX

if TYPE_CHECKING:
    from psdb_store.records.collection import Collection

_NO_READERS: Final = frozenset(
    {
        "_shardsvrMoveRange",
        "_shardsvrReceiveStart",
        "cleanupOrphaned",
        "hello",
        "isMaster",
        "moveChunk",
        "moveCollection",
        "movePrimary",
        "moveRange",
        "refineCollectionShardKey",
        "reshardCollection",
        "unshardCollection",
    }
)
"""Commands that no range deletion waits for: they wait for one, or for a change of the topology."""
_DELETE_DOCUMENTS: Final = 128
_IDLE_SECONDS: Final = 1.0
_WAITING_SECONDS: Final = 0.1
_SILENT_SECONDS: Final = 5.0
_GIVEN_UP_SECONDS: Final = 15.0


class Readers:
    """Who may still show documents of ranges that were given away."""

    def __init__(self, operations: Operations, cursors: Cursors) -> None:
        self._operations = operations
        self._cursors = cursors
        self._noted: dict[bytes, tuple[list[int] | None, list[int]]] = {}

    def are_left(self, task: Document) -> bool:
        """Tell whether somebody who began before a range was given away may still show it.

        The first look notes the operations that run. When these have ended, the collection's
        cursors are noted, and deletion waits for their end too. Whoever began later sees what
        is owned now.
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
                    and op.name not in _NO_READERS
                    and not op.name.startswith("_configsvr")
                ],
            )
        cursors, operations = noted
        if cursors is None:
            if any(one in self._operations.running for one in operations):
                return True
            cursors = [c.id for c in self._cursors.open.values() if c.ns == task["nss"]]
            self._noted[identifier] = (cursors, operations)
        if any(one in self._cursors.open for one in cursors):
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
        """Delete the ranges that are not owned, one after the other, for ever."""
        first_seen: dict[bytes, float] = {}
        while True:
            waiting = False
            self._give_up_silent()
            try:
                for task in (
                    self._migrations.sharding.records.all(names.DELETIONS)
                    if self._role.is_primary
                    else ()
                ):
                    waiting = True
                    if task.get("pending"):
                        await self._look_at_pending(task, first_seen)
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

    def _give_up_silent(self) -> None:
        """Expect nothing more of a donor that has sent nothing for long."""
        now = self._migrations.world.clock.monotonic()
        for identifier, known in list(self._migrations.incoming.items()):
            if now - known.seen > _GIVEN_UP_SECONDS:
                self._migrations.incoming.pop(identifier)

    async def _look_at_pending(self, task: Document, first_seen: dict[bytes, float]) -> None:
        """Find out the outcome of a migration to here that has been silent for a while."""
        identifier = bytes(task["_id"])
        now = self._migrations.world.clock.monotonic()
        since = first_seen.setdefault(identifier, now)
        if identifier in self._migrations.incoming:
            first_seen[identifier] = now
        elif now - since > _SILENT_SECONDS:
            await recipient.resolve(self._migrations, task)

    async def delete_range(self, task: Document) -> bool:
        """Delete a range; False when somebody still reads it."""
        pattern = KeyPattern(task["keyPattern"])
        low, high = (pattern.bound_key(task["range"][side]) for side in ("min", "max"))
        collection = self._migrations.storage.engine.catalog.by_uuid.get(
            bytes(task["collectionUuid"])
        )
        if collection is not None:
            if self._readers.are_left(task):
                return False
            await self._announce(task)
            op = self._operations.begin(None, "rangeDeleter", collection.db)
            try:
                async for found in records_in(collection, pattern, low, high, op.checkpoint):
                    if collection.dropped:
                        break
                    await self._delete(collection, found)
            finally:
                self._operations.end(op)
        await self._migrations.sharding.records.write(remove=[(names.DELETIONS, task["_id"])])
        return True

    async def _announce(self, task: Document) -> None:
        """Note that a range begins to be deleted, for readers on the other members."""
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
        """Delete records that are still there and not owned."""
        engine = self._migrations.storage.engine
        for at in range(0, len(found), _DELETE_DOCUMENTS):
            while collection.busy is not None:
                await collection.busy
            if collection.dropped:
                return
            own = self._migrations.sharding.ownership(collection.ns)
            with engine.unit("rangeDeletion") as unit:
                for record in found[at : at + _DELETE_DOCUMENTS]:
                    latest = collection.get(record.rid)
                    if latest is None or (own is not None and own.owns(latest.document())):
                        continue
                    unit.delete(collection, latest)
                unit.commit()
            await engine.committed(engine.log_end)
            await asyncio.sleep(0)
