"""The coordinator that drops a database on all shards.

It first drops each sharded collection with its own coordinator. Every shard then drops the rest of
the database. The primary shard goes last, inside the database's critical section, so concurrent
writes wait and then find that the database is gone.

One log entry commits the drop: it removes the database's document, its zones and the coordinator,
and records the outcome of both the drop and the attempt that holds the critical section. If the
shard has timed out and fenced that attempt, the step on the primary shard is repeated.

A shard drops only the collections that it had when the config server confirmed that the drop was in
progress, so a delayed command never affects a recreated database.
"""

from __future__ import annotations

from typing import Any

from bson.binary import Binary

from psdb_base.documents.values import Document
from psdb_configsvr.catalog import engines, routing
from psdb_configsvr.catalog.context import ClusterContext
from psdb_configsvr.catalog.store import COORDINATORS, CatalogStore
from psdb_configsvr.ddl.drop_collection import DROP
from psdb_configsvr.foreign import leases
from psdb_configsvr.shards.participants import (
    block,
    check_not_fenced,
    command_on,
    shard_row,
    unblock,
)
from psdb_server.arguments.namespaces import split_namespace
from psdb_shardsvr.coordination.coordinator import Coordinator, Kind, Phase, own_lock


async def _begin(change: Coordinator[ClusterContext]) -> bool:
    """Persist the start of the drop. Returns False if the database does not exist."""
    cluster, db = change.context, change.ns
    await cluster.store.ready("tags", COORDINATORS)
    if cluster.store.find("databases", db) is None:
        zones = _zones_of(cluster.store, db)
        if zones:
            cluster.store.write([], zones)
            await cluster.store.settled()
        change.respond({"existed": False})
        return False
    change.begin_with(id=Binary(cluster.store.world.random.uuid(), 4))
    await cluster.store.settled()
    await cluster.store.note("dropDatabase.start", db, {})
    return True


def _zones_of(store: CatalogStore, db: str) -> list[tuple[str, Any]]:
    return [
        ("tags", tag["_id"])
        for tag in store.unordered("tags")
        if split_namespace(tag["ns"])[0] == db
    ]


async def _drop(change: Coordinator[ClusterContext]) -> None:
    cluster, db = change.context, change.ns
    await _drop_sharded(change)
    database = cluster.store.find("databases", db)
    primary = None if database is None else database["primary"]
    part: Document = {"_shardsvrDropDatabasePart": 1, "database": db, "id": change.document["id"]}
    for shard in cluster.store.shards():
        if shard["_id"] != primary:
            await command_on(cluster, shard["_id"], part)
    if primary is not None and engines.is_foreign(cluster.store, primary):
        async with leases.sealed(cluster, db):
            identifier = await change.new_attempt()
            peer = engines.shard_peer(cluster, shard_row(cluster.store, primary, any_engine=True))
            await peer.command(db, {"dropDatabase": 1})
            await _commit(change, identifier)
    else:
        identifier = await block(change, [] if primary is None else [primary])
        if primary is not None:
            await command_on(cluster, primary, part)
        await _commit(change, identifier)
        await unblock(change)
    await cluster.store.note("dropDatabase", db, {})


async def _drop_sharded(change: Coordinator[ClusterContext]) -> None:
    """Drop the sharded collections, including those whose drop is already in progress."""
    cluster = change.context
    names = [row["_id"] for row in cluster.store.documents("collections")]
    names += [row["_id"] for row in cluster.store.documents(COORDINATORS) if DROP.has(row)]
    for ns in names:
        if split_namespace(ns)[0] == change.ns:
            await cluster.coordinators.execute(DROP, cluster, {"_id": ns})


async def _commit(change: Coordinator[ClusterContext], identifier: Binary) -> None:
    """Commit the drop in one log entry."""
    cluster, db = change.context, change.ns
    await cluster.store.ready("databases", "tags", routing.OUTCOMES)
    check_not_fenced(cluster.store, identifier)
    change.end_phase(
        [
            (routing.OUTCOMES, routing.outcome_row(cluster.store, outcome_id, "committed", db))
            for outcome_id in (change.document["id"], identifier, db)  # see `droppedAt`
        ],
        [("databases", db), *_zones_of(cluster.store, db)],
    )
    await cluster.store.settled()


DROP_DATABASE = Kind(
    "dropDatabase",
    "DropDatabaseCoordinator",
    COORDINATORS,
    (Phase("drop", _drop, undo=unblock),),
    begin=_begin,
    locks=own_lock,
    late="is dropped, but not on all shards yet",
)
