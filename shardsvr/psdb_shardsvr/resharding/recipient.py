"""The collection that is filled beside the old one, and takes its place at the commit.

Its uuid is the id of the attempt. Which record is a copy of which is known in memory only: a new
primary knows of no such attempt, and the coordinator begins another one.
"""

from __future__ import annotations

from typing import Final

from bson.binary import Binary

from psdb_base.values import Document
from psdb_shardsvr.coordination.coordinator import GivenUpError
from psdb_shardsvr.migration.context import Migrations, Successor
from psdb_shardsvr.migration.copies import Copies
from psdb_shardsvr.migration.recipient import make_collection

PREFIX: Final = "system.resharding."


def temporary_ns(ns: str, identifier: Binary) -> str:
    """Return the name under which an attempt fills a collection's successor."""
    return f"{ns.partition('.')[0]}.{PREFIX}{identifier.as_uuid()}"


async def begin(migrations: Migrations, args: Document) -> None:
    """Make the collection, unless the attempt is over."""
    identifier = args["id"]
    ns = temporary_ns(args["ns"], identifier)
    async with migrations.coordinators.lock(ns):
        if bytes(identifier) in migrations.successors:
            return
        reply = await migrations.peers.config.command(
            "admin",
            {
                "_configsvrGetOwnership": 1,
                "ns": ns,
                "shard": migrations.identity.shard_name,
                "id": identifier,
            },
        )
        if (
            reply["outcome"] is not None
            or bytes(identifier) in migrations.storage.engine.catalog.by_uuid
        ):
            raise GivenUpError
        made = await make_collection(
            migrations.storage, migrations.catalog, ns, identifier, args["options"], args["indexes"]
        )
        migrations.successors[bytes(identifier)] = Successor(made)


def _successor(migrations: Migrations, args: Document) -> Successor:
    found = migrations.successors.get(bytes(args["id"]))
    if found is None:
        raise GivenUpError
    return found


async def take(migrations: Migrations, args: Document) -> None:
    """Take a donor's batch."""
    found = _successor(migrations, args)
    async with migrations.coordinators.lock(found.collection.ns):
        if args["number"] <= found.taken:
            return
        copies = found.copies.setdefault(
            args["donor"], Copies(migrations.storage.engine, found.collection)
        )
        await copies.take(args, lambda: _successor(migrations, args))
        found.taken = args["number"]


async def finish(migrations: Migrations, args: Document) -> None:
    """Make the collection whole: all batches have come."""
    for copies in _successor(migrations, args).copies.values():
        copies.finish()


async def discard(migrations: Migrations, args: Document) -> None:
    """Drop the collection of an attempt that is fenced."""
    ns = temporary_ns(args["ns"], args["id"])
    async with migrations.coordinators.lock(ns):
        migrations.successors.pop(bytes(args["id"]), None)
        collection = migrations.storage.engine.collection(*ns.split(".", 1))
        if collection is not None:
            await migrations.catalog.change(
                migrations.storage.engine.drop_collection(collection, "migration")
            )
