"""The resharding recipient, which fills a temporary collection that replaces the original.

The collection's UUID is the attempt id. The mapping from donor records to copies is kept only in
memory, so after a failover the attempt is unknown and the coordinator starts a new one.
"""

from __future__ import annotations

from typing import Final

from bson.binary import Binary

from psdb_base.documents.values import Document
from psdb_shardsvr.coordination.coordinator import AttemptAbortedError
from psdb_shardsvr.migration.context import Migrations, ReshardingTarget
from psdb_shardsvr.migration.copies import Copies
from psdb_shardsvr.migration.definitions import make_collection

PREFIX: Final = "system.resharding."


def temporary_ns(ns: str, identifier: Binary) -> str:
    """Return the namespace of an attempt's temporary collection."""
    return f"{ns.partition('.')[0]}.{PREFIX}{identifier.as_uuid()}"


async def begin(migrations: Migrations, args: Document) -> None:
    """Create the temporary collection, unless the attempt has already ended."""
    identifier = args["id"]
    ns = temporary_ns(args["ns"], identifier)
    async with migrations.coordinators.lock(ns):
        if bytes(identifier) in migrations.successors:
            return
        reply = await migrations.sharding.fetch_outcome(ns, identifier)
        if (
            reply["outcome"] is not None
            or bytes(identifier) in migrations.storage.engine.catalog.by_uuid
        ):
            raise AttemptAbortedError
        made = await make_collection(migrations, ns, identifier, args["options"], args["indexes"])
        migrations.successors[bytes(identifier)] = ReshardingTarget(made)


def _successor(migrations: Migrations, args: Document) -> ReshardingTarget:
    found = migrations.successors.get(bytes(args["id"]))
    if found is None:
        raise AttemptAbortedError
    return found


async def take(migrations: Migrations, args: Document) -> None:
    """Apply a donor's batch, ignoring a duplicate."""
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
    """Insert the deferred copies, after all batches have arrived."""
    for copies in _successor(migrations, args).copies.values():
        copies.finish()


async def discard(migrations: Migrations, args: Document) -> None:
    """Drop the temporary collection of an aborted attempt."""
    ns = temporary_ns(args["ns"], args["id"])
    async with migrations.coordinators.lock(ns):
        migrations.successors.pop(bytes(args["id"]), None)
        collection = migrations.storage.engine.collection(*ns.split(".", 1))
        if collection is not None:
            await migrations.catalog.change(
                migrations.storage.engine.drop_collection(collection, "migration")
            )
