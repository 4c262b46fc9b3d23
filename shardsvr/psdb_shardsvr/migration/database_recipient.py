"""A database that moves to here, its new primary shard.

This shard takes copies of the move it was told of last only, and after the config server has said
that this one is still open. It is told that all has come before the commit, so nothing that is late
or repeated can touch a database that has arrived.
"""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Any

from psdb_base.errors import Code, MongoError
from psdb_base.values import Document
from psdb_shardsvr.migration.recipient import make_collection, note_session, put_copies

if TYPE_CHECKING:
    from psdb_shardsvr.sharding.state import ShardingState


class Arrival:
    """A move of a database to here.

    Attributes:
        identifier: The move's id.
        accepted: The config server has said that it is still open, and more may come.
        made: Collections that were made for it.

    """

    __slots__ = ("accepted", "identifier", "made")

    def __init__(self, identifier: bytes) -> None:
        self.identifier = identifier
        self.accepted = False
        self.made: set[str] = set()


class Arrivals:
    """The moves to here.

    Attributes:
        latest: The one that was told of last, by database.
        step: Held by each step of a move.

    """

    def __init__(self) -> None:
        self.latest: dict[str, Arrival] = {}
        self.step = asyncio.Lock()


async def expect_database(state: ShardingState, args: Document) -> None:
    """Begin to take a database, with nothing left of what an earlier move brought.

    Raises:
        MongoError: 117 when the move was given up, or a later one has begun.

    """
    db, identifier = args["database"], args["id"]
    known = state.arrivals.latest.get(db)
    if known is not None and known.identifier == bytes(identifier) and known.accepted:
        return  # the command was sent twice
    state.arrivals.latest[db] = arrival = Arrival(bytes(identifier))
    reply = await state.member.peers.config.command(
        "admin",
        {
            "_configsvrGetOwnership": 1,
            "ns": db,
            "shard": state.member.identity.shard_name,
            "id": identifier,
        },
    )
    if reply.get("outcome") is not None or db in state.sections.closed:
        raise _unexpected(db)
    async with state.arrivals.step:
        _arrival(state, db, identifier, accepted=False)
        sharded = args.get("sharded", ())
        for collection in list(state.member.engine.collections(db)):
            if collection.ns not in sharded:
                dropping = state.member.engine.drop_collection(collection, "migration")
                await state.member.catalog.change(dropping)
                _arrival(state, db, identifier, accepted=False)
        arrival.accepted = True


def _arrival(state: ShardingState, db: str, identifier: Any, *, accepted: bool = True) -> Arrival:
    """Return the move under way; 117 when it is another one, or none."""
    arrival = state.arrivals.latest.get(db)
    if arrival is None or arrival.identifier != bytes(identifier):
        raise _unexpected(db)
    if accepted and not arrival.accepted:
        raise _unexpected(db)
    return arrival


def _unexpected(db: str) -> MongoError:
    return MongoError(
        Code.CONFLICTING_OPERATION_IN_PROGRESS, f"this move of database {db} is not under way"
    )


def expect_no_more(state: ShardingState, args: Document) -> None:
    """Take no more copies of a move: all have come."""
    arrival = state.arrivals.latest.get(args["database"])
    if arrival is not None and arrival.identifier == bytes(args["id"]):
        arrival.accepted = False


async def forget_copies(state: ShardingState, args: Document) -> None:
    """Drop what a move has brought that was fenced, unless another one has begun."""
    db, identifier = args["database"], bytes(args["id"])
    async with state.arrivals.step:
        arrival = state.arrivals.latest.get(db)
        if arrival is None or arrival.identifier != identifier:
            return
        arrival.accepted = False
        engine = state.member.engine
        for ns in sorted(arrival.made):
            collection = engine.collection(db, ns.partition(".")[2])
            if collection is not None and state.arrivals.latest.get(db) is arrival:
                await state.member.catalog.change(engine.drop_collection(collection, "migration"))
        arrival.made.clear()


async def make_copy(state: ShardingState, args: Document) -> None:
    """Make a collection of a database that moves here."""
    ns = args["ns"]
    async with state.arrivals.step:
        arrival = _arrival(state, ns.partition(".")[0], args["id"])
        if ns not in arrival.made:
            await make_collection(state, ns, args["uuid"], args["options"], args["indexes"])
            arrival.made.add(ns)


async def take(state: ShardingState, args: Document) -> None:
    """Take copies of a collection that moves here as a whole, and what sessions have done."""
    db, _, name = args["ns"].partition(".")

    def check() -> None:
        _arrival(state, db, args["id"])

    check()
    for row in args.get("sessions", ()):
        note_session(state, row)
    if "documents" not in args:
        return
    collection = state.member.engine.collection(db, name)
    if collection is None:
        raise MongoError(Code.NAMESPACE_NOT_FOUND, f"{args['ns']} was dropped")
    await put_copies(state, collection, bytes(args["documents"]), check)
