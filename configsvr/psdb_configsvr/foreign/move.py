"""`movePrimary` to or from a shard of another engine.

- `clone`: the database is copied while it is used. Then its writes are held back, by its critical
  section or by the routers' leases, the rest is brought, and one entry names the other shard in its
  row. The target had nothing of that name, so an attempt is taken back by dropping it there.
- `release`: the shard that had it drops it.
"""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import TYPE_CHECKING, Final

from psdb_base import resume_tokens
from psdb_base.errors import Code, MongoError
from psdb_base.values import Document
from psdb_configsvr.catalog import engines, routing
from psdb_configsvr.catalog.context import ClusterContext
from psdb_configsvr.catalog.store import COORDINATORS
from psdb_configsvr.foreign import leases
from psdb_configsvr.shards import participants
from psdb_shardsvr.coordination.coordinator import Coordinator, GivenUpError, Kind, Phase
from psdb_world.hybrid_clock import number_of

if TYPE_CHECKING:
    from psdb_configsvr.foreign.copying import DatabaseCopy, Side

_PASSING: Final = (Code.CURSOR_NOT_FOUND, Code.QUERY_PLAN_KILLED)


class ForeignMove(Coordinator[ClusterContext]):
    """One such move; its document names the shards, `from` and `to`."""

    _copy: DatabaseCopy | None = None

    def _side(self, end: str) -> Side:
        from psdb_configsvr.foreign.copying import Side

        row = participants.shard_row(self.context.store, self.document[end], any_engine=True)
        return Side(engines.shard_peer(self.context, row), self.ns)

    async def is_possible(self) -> bool:
        """See that the database is whole on its shard, and that the other has none of its name."""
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
        if await self._side("to").definitions():
            raise MongoError(Code.NAMESPACE_EXISTS, f"shard {to} has a database {db} of its own")
        return True

    async def clone(self) -> None:
        """Copy and commit."""
        from psdb_configsvr.foreign.copying import DatabaseCopy

        comes_back = not engines.is_foreign(self.context.store, self.document["to"])
        self._copy = copy = DatabaseCopy(
            self._side("from"),
            self._side("to"),
            {"bypassEmptyTsReplacement": True} if comes_back else {},
        )
        try:
            await copy.while_written()
            async with self._writes_held():
                await copy.while_held()
                await self._commit(comes_back=comes_back)
        except MongoError as error:
            await copy.close()
            if error.code in _PASSING:
                raise GivenUpError from error
            raise
        await copy.close()

    @asynccontextmanager
    async def _writes_held(self) -> AsyncIterator[None]:
        source = self.document["from"]
        if engines.is_foreign(self.context.store, source):
            await self.new_attempt()
            async with leases.sealed(self.context, self.ns):
                yield
        else:
            await participants.block(self, [source])
            yield

    async def _commit(self, *, comes_back: bool) -> None:
        cluster, db, to = self.context, self.ns, self.document["to"]
        if comes_back:  # for its time: the copies are inserts to change streams, and must not show
            await participants.command_on(cluster, to, {"ping": 1})
        await cluster.store.ready("databases", engines.RETURNED, routing.OUTCOMES)
        participants.check_not_fenced(cluster.store, self.document["attempt"])
        participants.check_registered(cluster.store, [to])
        token = resume_tokens.high_water_mark(number_of(cluster.store.clock.tick()))
        self.end_phase(
            [
                *routing.moved_database(cluster.store, db, to, self.document["attempt"]),
                *([(engines.RETURNED, {"_id": db, "token": token})] if comes_back else []),
            ]
        )
        await self.settled()

    async def _drop(self, end: str) -> None:
        if self.context.store.find("shards", self.document[end]) is not None:
            await self.context.linearize()  # the engine cannot tell a deposed primary's command
            await self._side(end).write({"dropDatabase": 1})

    async def rollback(self) -> None:
        """Let writes go on; drop the copy."""
        await participants.unblock(self)
        await self._drop("to")

    async def release(self) -> None:
        """Let writes go on at the new place; drop what is at the old one."""
        cluster, asked = self.context, self.document
        if "blocked" in asked:
            await participants.exit_critical_sections(self, asked["attempt"], self.ns)
        if not engines.is_foreign(cluster.store, asked["to"]):
            await participants.refresh(cluster, [asked["to"]], f"{self.ns}.")
        await self._drop("from")
        ends = {"from": asked["from"], "to": asked["to"]}
        await cluster.store.note("movePrimary.commit", self.ns, ends)

    def describe(self) -> Document:
        """Return its own fields of a `currentOp` row."""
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
    locks=lambda document: (document["_id"],),
    make=ForeignMove,
)
