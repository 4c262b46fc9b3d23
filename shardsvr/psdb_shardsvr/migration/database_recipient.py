"""A database that moves to here, its new primary shard.

This shard takes copies of the move it was told of last only, and after the config server has said
that this one is still open. It is told that all has come before the commit, so nothing that is late
or repeated can touch a database that has arrived.
"""

from __future__ import annotations

from typing import Any

from psdb_base.errors import Code, MongoError
from psdb_base.values import Document
from psdb_shardsvr.migration.context import Arrival, Migrations
from psdb_shardsvr.migration.recipient import make_collection, note_session, put_copies


async def expect_database(migrations: Migrations, args: Document) -> None:
    """Begin to take a database, with nothing left of what an earlier move brought.

    Raises:
        MongoError: 117 when the move was given up, or a later one has begun.

    """
    db, identifier = args["database"], args["id"]
    known = migrations.arrivals.latest.get(db)
    if known is not None and known.identifier == bytes(identifier) and known.accepted:
        return  # the command was sent twice
    migrations.arrivals.latest[db] = arrival = Arrival(bytes(identifier))
    reply = await migrations.peers.config.command(
        "admin",
        {
            "_configsvrGetOwnership": 1,
            "ns": db,
            "shard": migrations.identity.shard_name,
            "id": identifier,
        },
    )
    if reply.get("outcome") is not None or db in migrations.sharding.sections.closed:
        raise _unexpected(db)
    async with migrations.arrivals.step:
        _arrival(migrations, db, identifier, accepted=False)
        sharded = args.get("sharded", ())
        for collection in list(migrations.storage.engine.collections(db)):
            if collection.ns not in sharded:
                dropping = migrations.storage.engine.drop_collection(collection, "migration")
                await migrations.catalog.change(dropping)
                _arrival(migrations, db, identifier, accepted=False)
        arrival.accepted = True


def _arrival(migrations: Migrations, db: str, identifier: Any, *, accepted: bool = True) -> Arrival:
    """Return the move under way; 117 when it is another one, or none."""
    arrival = migrations.arrivals.latest.get(db)
    if arrival is None or arrival.identifier != bytes(identifier):
        raise _unexpected(db)
    if accepted and not arrival.accepted:
        raise _unexpected(db)
    return arrival


def _unexpected(db: str) -> MongoError:
    return MongoError(
        Code.CONFLICTING_OPERATION_IN_PROGRESS, f"this move of database {db} is not under way"
    )


def expect_no_more(migrations: Migrations, args: Document) -> None:
    """Take no more copies of a move: all have come."""
    arrival = migrations.arrivals.latest.get(args["database"])
    if arrival is not None and arrival.identifier == bytes(args["id"]):
        arrival.accepted = False


async def forget_copies(migrations: Migrations, args: Document) -> None:
    """Drop what a move has brought that was fenced, unless another one has begun."""
    db, identifier = args["database"], bytes(args["id"])
    async with migrations.arrivals.step:
        arrival = migrations.arrivals.latest.get(db)
        if arrival is None or arrival.identifier != identifier:
            return
        arrival.accepted = False
        engine = migrations.storage.engine
        for ns in sorted(arrival.made):
            collection = engine.collection(db, ns.partition(".")[2])
            if collection is not None and migrations.arrivals.latest.get(db) is arrival:
                await migrations.catalog.change(engine.drop_collection(collection, "migration"))
        arrival.made.clear()


async def make_copy(migrations: Migrations, args: Document) -> None:
    """Make a collection of a database that moves here."""
    ns = args["ns"]
    async with migrations.arrivals.step:
        arrival = _arrival(migrations, ns.partition(".")[0], args["id"])
        if ns not in arrival.made:
            await make_collection(
                migrations.storage,
                migrations.catalog,
                ns,
                args["uuid"],
                args["options"],
                args["indexes"],
            )
            arrival.made.add(ns)


async def take(migrations: Migrations, args: Document) -> None:
    """Take copies of a collection that moves here as a whole, and what sessions have done."""
    db, _, name = args["ns"].partition(".")

    def check() -> None:
        _arrival(migrations, db, args["id"])

    check()
    for row in args.get("sessions", ()):
        note_session(migrations.storage, row)
    if "documents" not in args:
        return
    collection = migrations.storage.engine.collection(db, name)
    if collection is None:
        raise MongoError(Code.NAMESPACE_NOT_FOUND, f"{args['ns']} was dropped")
    await put_copies(
        migrations.sharding, migrations.storage, collection, bytes(args["documents"]), check
    )
