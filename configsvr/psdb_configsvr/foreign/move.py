"""The coordinator of `movePrimary` to or from a shard that runs another engine.

- `clone`: The database is copied while it is in use. Its writes are then blocked, by a critical
  section or by withholding the routers' leases, the copy is completed, and one log entry changes
  the primary shard. The target had no database of that name, so an attempt is undone by dropping
  it.
- `release`: The source drops its copy.
"""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Final

from bson.timestamp import Timestamp

from psdb_base.documents.values import Document
from psdb_base.errors import Code, MongoError
from psdb_base.identifiers import resume_tokens
from psdb_configsvr.catalog import engines, routing
from psdb_configsvr.catalog.context import ClusterContext
from psdb_configsvr.catalog.store import COORDINATORS
from psdb_configsvr.foreign import leases
from psdb_configsvr.foreign.copying import DatabaseCopy, RemoteDatabase
from psdb_configsvr.foreign.retries import RetryBarrier
from psdb_configsvr.shards import participants
from psdb_shardsvr.coordination.coordinator import (
    AttemptAbortedError,
    Coordinator,
    Kind,
    Phase,
    own_lock,
)
from psdb_world.hybrid_clock import timestamp_to_int

_CURSOR_LOST: Final = (Code.CURSOR_NOT_FOUND, Code.QUERY_PLAN_KILLED)


class ForeignMove(Coordinator[ClusterContext]):
    """One move. Its document names the source and target shards as `from` and `to`."""

    _copy: DatabaseCopy | None = None

    def _database(self, end: str) -> RemoteDatabase:
        row = participants.shard_row(self.context.store, self.document[end], any_engine=True)
        return RemoteDatabase(engines.shard_peer(self.context, row), self.ns)

    async def is_possible(self) -> bool:
        """Check that the database is entirely on one shard, and absent from the target."""
        cluster, db, to = self.context, self.ns, self.document["to"]
        self.document["from"] = routing.database_row(cluster.store, db)["primary"]
        if self.document["from"] == to:
            return False
        for row in cluster.store.documents("collections"):
            if row["_id"].startswith(f"{db}."):
                raise MongoError(
                    Code.ILLEGAL_OPERATION,
                    f"shard {to} holds whole databases only, and {row['_id']} is sharded or moved",
                )
        if await self._database("to").definitions():
            raise MongoError(Code.NAMESPACE_EXISTS, f"shard {to} already has a database named {db}")
        return True

    async def clone(self) -> None:
        self._copy = copy = DatabaseCopy(self._database("from"), self._database("to"))
        retries = RetryBarrier(self.context, self.document["from"], self.document["to"])
        try:
            await retries.prepare()
            await copy.copy_online()
            async with self._writes_blocked():
                await copy.finish()
                await retries.complete()
                await self._commit()
        except MongoError as error:
            await copy.close()
            if error.code in _CURSOR_LOST:
                raise AttemptAbortedError from error
            raise
        await copy.close()

    @asynccontextmanager
    async def _writes_blocked(self) -> AsyncIterator[None]:
        source = self.document["from"]
        if engines.is_foreign(self.context.store, source):
            await self.new_attempt()
            async with leases.sealed(self.context, self.ns):
                yield
        else:
            await participants.block(self, [source])
            yield

    async def _commit(self) -> None:
        cluster, db, attempt = self.context, self.ns, self.document["attempt"]
        source, target = self.document["from"], self.document["to"]
        engine_times = {}
        for end, shard in (("from", source), ("to", target)):
            if engines.is_foreign(cluster.store, shard):
                engine_times[end] = await self._database(end).operation_time()
            else:  # advance this server's clock beyond the shard's writes, including the copies
                await participants.command_on(cluster, shard, {"ping": 1})
        await cluster.store.ready("databases", engines.RETURNED, engines.SWITCHES, routing.OUTCOMES)
        participants.check_not_fenced(cluster.store, attempt)
        participants.check_registered(cluster.store, [target])
        token = resume_tokens.high_water_mark(timestamp_to_int(cluster.store.clock.tick()))
        self.end_phase(
            [
                (engines.SWITCHES, self._switch_record(token, engine_times)),
                *routing.moved_database(cluster.store, db, target, attempt),
                *(
                    []
                    if "to" in engine_times
                    else [(engines.RETURNED, {"_id": db, "token": token})]
                ),
            ]
        )
        await self.settled()

    def _switch_record(self, token: str, engine_times: dict[str, Timestamp | None]) -> Document:
        """Return the database's document in `engines.SWITCHES`, with this move added.

        Args:
            token: The resume token of the switch on PSDB's clock.
            engine_times: The time of the last write on each end that is a foreign shard.
        """
        store, db = self.context.store, self.ns
        record = {
            "_id": db,
            "departures": [],
            "engineEnds": [],
            **(store.find(engines.SWITCHES, db) or {}),
        }
        engine_tokens = {
            end: resume_tokens.high_water_mark(timestamp_to_int(time) + 1) if time else ""
            for end, time in engine_times.items()
        }
        if "from" in engine_tokens:
            version = routing.database_row(store, db)["version"]
            end = {"version": version, "token": engine_tokens["from"]}
            record["engineEnds"] = [*record["engineEnds"], end]
        else:
            record["departures"] = [*record["departures"], token]
        record["resumableFrom"] = max(token, *engine_tokens.values())
        return record

    async def _drop(self, end: str) -> None:
        if self.context.store.find("shards", self.document[end]) is not None:
            await self.context.linearize()  # the engine would obey a deposed primary
            await self._database(end).write({"dropDatabase": 1})

    async def rollback(self) -> None:
        """Unblock writes, and drop the copy."""
        await participants.unblock(self)
        await self._drop("to")

    async def release(self) -> None:
        """Unblock writes, and drop the database on the source."""
        cluster, document = self.context, self.document
        if "blocked" in document:
            await participants.exit_critical_sections(self, document["attempt"], self.ns)
        if not engines.is_foreign(cluster.store, document["to"]):
            await participants.refresh(cluster, [document["to"]], f"{self.ns}.")
        await self._drop("from")
        ends = {"from": document["from"], "to": document["to"]}
        await cluster.store.note("movePrimary.commit", self.ns, ends)

    def describe(self) -> Document:
        return {**super().describe(), "documentsCopied": self._copy.copied if self._copy else 0}


FOREIGN_MOVE = Kind(
    "movePrimaryForeign",
    "MovePrimaryCoordinator",
    COORDINATORS,
    (
        Phase("clone", ForeignMove.clone, undo=ForeignMove.rollback, attempts=10),
        Phase("release", ForeignMove.release),
    ),
    begin=ForeignMove.is_possible,
    locks=own_lock,
    make=ForeignMove,
)
