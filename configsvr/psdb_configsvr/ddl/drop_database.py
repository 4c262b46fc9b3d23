"""The coordinator that drops a database on all shards.

The shards hold back the database's writes from the start (`psdb_configsvr.shards.barriers`). Those
writes later find that the database is gone, and create it again.

Each sharded collection is dropped with its own coordinator. Every shard then drops the rest of the
database. The primary shard goes last, and only that step also blocks reads. One log entry commits
the drop: it removes the database's document, its zones and the coordinator, and records the outcome
of both the drop and the attempt that holds the critical section.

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
from psdb_configsvr.shards.barriers import prepare_drop
from psdb_configsvr.shards.participants import (
    block,
    check_not_fenced,
    command_on,
    shard_row,
    unblock,
)
from psdb_server.arguments.namespaces import split_namespace
from psdb_shardsvr.coordination.coordinator import Coordinator, Kind, Phase, own_lock
from psdb_shardsvr.sharding import critical_sections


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
    rows = cluster.store.unordered("collections")
    await prepare_drop(change, [row for row in rows if split_namespace(row["_id"])[0] == db])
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
        identifier = await _close(change, primary)
        if primary is not None:
            await command_on(cluster, primary, part)
        await _commit(change, identifier)
        await unblock(change)
    await cluster.store.note("dropDatabase", db, {})


async def _close(change: Coordinator[ClusterContext], primary: str | None) -> Binary:
    """Block the reads on the primary shard too, and return the id of its critical section."""
    cluster, shards = change.context, [] if primary is None else [primary]
    identifier: Binary | None = change.document.get("attempt")
    if identifier is None or cluster.store.find(routing.OUTCOMES, identifier) is not None:
        return await block(change, shards)  # the state document of 0.8.0 has no barrier
    for shard in shards:
        await command_on(cluster, shard, {"_shardsvrBlock": 1, "id": identifier, "ns": change.ns})
    return identifier


async def _drop_sharded(change: Coordinator[ClusterContext]) -> None:
    """Drop the sharded collections, including those whose drop is already in progress."""
    cluster = change.context
    names = [row["_id"] for row in cluster.store.documents("collections")]
    names += [row["_id"] for row in cluster.store.documents(COORDINATORS) if DROP.has(row)]
    for ns in names:
        if split_namespace(ns)[0] == change.ns:
            await cluster.coordinators.execute(DROP, cluster, {"_id": ns})
            change.note_progress()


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
    (Phase("drop", _drop),),
    begin=_begin,
    locks=own_lock,
    late="is dropped, but not on all shards yet",
    barrier=critical_sections.DROP,
    destroys=True,
)
