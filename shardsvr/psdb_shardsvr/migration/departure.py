"""The departure of a shard that has been removed from its cluster.

Its sharded collections contain only orphans, but a cursor that predates their migration may still
return those. The removal does not wait for an idle cursor. The shard instead marks its identity as
`leaving`, and drops the collections, the metadata and the identity after its last reader.
Reuse of the set completes the departure at once, because new documents would mix with the orphans.
"""

from __future__ import annotations

from typing import Any, Final

from psdb_base.collection_definitions import INTERNAL_DATABASES
from psdb_base.scheduling.pausing import yield_point
from psdb_server.auth.targets import targets_of, written_namespaces
from psdb_server.dispatch.command import Request
from psdb_shardsvr.core.shard_identity import LEAVING, SHARD_IDENTITY, VERSION_COLLECTION
from psdb_shardsvr.migration import stranded
from psdb_shardsvr.migration.context import Migrations
from psdb_shardsvr.sharding import documents
from psdb_store.engine import Engine
from psdb_store.write_unit import WriteUnit

IDENTITY_LOCK: Final = "$identity"
"""Orders a departure and the shard's next addition."""


async def begin(migrations: Migrations, *, awaits_readers: bool) -> None:
    await migrations.catalog.for_write("admin", VERSION_COLLECTION)
    migrations.identity.update({LEAVING: True})
    await finish(migrations, awaits_readers=awaits_readers)


async def finish(migrations: Migrations, *, awaits_readers: bool = True) -> None:
    """Complete a departure that has begun, unless it must wait."""
    async with migrations.coordinators.lock(IDENTITY_LOCK):
        if migrations.identity.is_leaving and not (awaits_readers and _has_readers(migrations)):
            await _drop_parts(migrations)
            collection = await migrations.catalog.for_write("admin", VERSION_COLLECTION)
            with migrations.storage.engine.unit() as unit:
                unit.remove(collection, SHARD_IDENTITY)
                delete_metadata(migrations.storage.engine, unit)
                unit.commit()


async def finish_before_use(migrations: Migrations, request: Request) -> None:
    """Complete the departure before a client stores anything in the set.

    Any statement of a transaction counts, because a later drop would wait for that transaction.
    """
    in_transaction = request.generic.autocommit is not None
    used = targets_of(request) if in_transaction else written_namespaces(request)
    if any(each[0] not in INTERNAL_DATABASES for each in used):
        async with migrations.storage.fsync_lock.passage(request.op):
            await finish(migrations, awaits_readers=False)


def _has_readers(migrations: Migrations) -> bool:
    readers: list[Any] = [*migrations.coordinators.operations.running.values()]
    readers += [cursor for cursor in migrations.cursors.open.values() if cursor.failure is None]
    return any(each.acquisition is not None for each in readers)


async def _drop_parts(migrations: Migrations) -> None:
    """Keep a part with stranded documents: an unreachable shard was removed without that check."""
    engine, sharding = migrations.storage.engine, migrations.sharding
    for row in sharding.records.all(documents.COLLECTIONS):
        db, _, name = row["_id"].partition(".")
        part, own = engine.collection(db, name), sharding.ownership(row["_id"])
        if part is not None and own is not None and not own.ranges:
            if not await stranded.has_stranded(migrations, part.ns, yield_point):
                await migrations.catalog.change(engine.drop_collection(part, "migration"))


def delete_metadata(engine: Engine, unit: WriteUnit) -> None:
    for name in (*documents.ALL, *documents.OPTIONAL):
        collection = engine.collection("config", name)
        if collection is not None:
            for record in collection.scan(None, collection.count):
                unit.delete(collection, record)
