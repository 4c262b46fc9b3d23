"""The recipient side of `movePrimary`, which makes this shard a database's primary shard.

The shard accepts data only for the most recently announced move, and only after the config server
has confirmed that the move is undecided. The donor ends the transfer before the commit, so a late
or duplicate message cannot modify a database that has already moved.
"""

from __future__ import annotations

from typing import Any

from psdb_base.documents.values import Document
from psdb_base.errors import Code, MongoError
from psdb_shardsvr.migration import leftovers
from psdb_shardsvr.migration.context import IncomingDatabase, Migrations
from psdb_shardsvr.migration.definitions import make_collection
from psdb_shardsvr.migration.recipient import put_copies, store_session


async def expect_database(migrations: Migrations, args: Document) -> None:
    """Prepare to receive a database, dropping the copies of an earlier move.

    Raises ConflictingOperationInProgress (117) if the move was aborted or superseded.
    """
    db, identifier = args["database"], args["id"]
    known = migrations.arrivals.latest.get(db)
    if known is not None and known.identifier == bytes(identifier) and known.accepted:
        return  # the command was sent twice
    migrations.arrivals.latest[db] = arrival = IncomingDatabase(bytes(identifier))
    reply = await migrations.sharding.fetch_outcome(db, identifier)
    sections = migrations.sharding.sections
    if reply.get("outcome") is not None or db in (*sections.closed, *sections.barriers.values()):
        raise _unexpected(db)
    async with migrations.arrivals.step:
        _arrival(migrations, db, identifier, accepted=False)
        await leftovers.settle(migrations, superseded=db)
        _arrival(migrations, db, identifier, accepted=False)
        arrival.accepted = True


def _arrival(
    migrations: Migrations, db: str, identifier: Any, *, accepted: bool = True
) -> IncomingDatabase:
    """Return the current move. Raises ConflictingOperationInProgress (117) if the id differs."""
    arrival = migrations.arrivals.latest.get(db)
    if arrival is None or arrival.identifier != bytes(identifier):
        raise _unexpected(db)
    if accepted and not arrival.accepted:
        raise _unexpected(db)
    return arrival


def _unexpected(db: str) -> MongoError:
    return MongoError(
        Code.CONFLICTING_OPERATION_IN_PROGRESS, f"this move of database {db} is not in progress"
    )


async def settle_copies(migrations: Migrations) -> None:
    """Drop the collections of aborted moves, and forget those of committed ones."""
    async with migrations.arrivals.step:
        await leftovers.settle(migrations)


async def clear_way(migrations: Migrations, ns: str, uuid: Any) -> None:
    """Drop what an aborted move has left of a collection that this shard is to have a part of."""
    async with migrations.arrivals.step:
        await leftovers.settle(migrations)
        await leftovers.clear_way(migrations, ns, uuid, keeps_empty=True)


async def make_copy(migrations: Migrations, args: Document) -> None:
    """Create a collection of the incoming database."""
    ns = args["ns"]
    async with migrations.arrivals.step:
        arrival = _arrival(migrations, ns.partition(".")[0], args["id"])
        if ns not in arrival.made:
            await leftovers.clear_way(migrations, ns, args["uuid"], keeps_empty=False)
            await leftovers.record(migrations, args["id"], ns, args["uuid"])
            definition = args["uuid"], args["options"], args["indexes"]
            await make_collection(migrations, ns, *definition, taken=Code.NAMESPACE_EXISTS)
            arrival.made.add(ns)


async def take(migrations: Migrations, args: Document) -> None:
    """Apply a batch of documents or retryable-write records of the incoming database."""
    db, _, name = args["ns"].partition(".")

    def check() -> None:
        _arrival(migrations, db, args["id"])

    check()
    for row in args.get("sessions", ()):
        await migrations.storage.engine.throttle()
        store_session(migrations.storage, row)
    if "documents" not in args:
        return
    collection = migrations.storage.engine.collection(db, name)
    if collection is None:
        raise MongoError(Code.NAMESPACE_NOT_FOUND, f"{args['ns']} was dropped")
    await put_copies(
        migrations.sharding, migrations.storage, collection, bytes(args["documents"]), check
    )
