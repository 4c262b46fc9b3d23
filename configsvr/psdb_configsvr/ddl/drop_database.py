"""Dropping a database on all shards.

The sharded collections go first, each as by a drop of its own. Then every shard drops
what it has of the database, its primary shard last and with the database's section closed: what
is written to it meanwhile waits, and finds at the section's opening that the database is gone.
The end is one entry that removes the database's row, its zones and the coordinator, and
decides both the drop and its hold on the section: a shard that did not wait any longer has
fenced that, and the primary shard's part is done once more.

A shard drops only what it had when it heard from the config server that the drop was going on. So a
command that comes late never touches a database that was created after it.
"""

from __future__ import annotations

from typing import Any

from bson.binary import Binary

from psdb_base.values import Document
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
from psdb_shardsvr.coordination.coordinator import Coordinator, Kind, Phase


async def _begin(change: Coordinator[ClusterContext]) -> bool:
    """Write down that a database is to go; False when it is not there."""
    cluster, db = change.context, change.ns
    await cluster.store.ready("tags", COORDINATORS)
    if cluster.store.find("databases", db) is None:
        zones = _zones_of(cluster.store, db)
        if zones:
            cluster.store.write([], zones)
            await cluster.store.settled()
        change.tell({"existed": False})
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
    known = cluster.store.find("databases", db)
    primary = None if known is None else known["primary"]
    part: Document = {"_shardsvrDropDatabasePart": 1, "database": db, "id": change.document["id"]}
    for shard in cluster.store.shards():
        if shard["_id"] != primary:
            await command_on(cluster, shard["_id"], part)
    if primary is not None and engines.is_foreign(cluster.store, primary):
        async with leases.sealed(cluster, db):
            identifier = await change.new_attempt()
            way = engines.way_to(cluster, shard_row(cluster.store, primary, any_engine=True))
            await way.command(db, {"dropDatabase": 1})
            await _commit(change, identifier)
    else:
        identifier = await block(change, [] if primary is None else [primary])
        if primary is not None:
            await command_on(cluster, primary, part)
        await _commit(change, identifier)
        await unblock(change)
    await cluster.store.note("dropDatabase", db, {})


async def _drop_sharded(change: Coordinator[ClusterContext]) -> None:
    """Drop the sharded collections, those too whose drop has begun before."""
    cluster = change.context
    names = [row["_id"] for row in cluster.store.documents("collections")]
    names += [row["_id"] for row in cluster.store.documents(COORDINATORS) if DROP.has(row)]
    for ns in names:
        if split_namespace(ns)[0] == change.ns:
            await cluster.coordinators.carry_out(DROP, cluster, {"_id": ns})


async def _commit(change: Coordinator[ClusterContext], identifier: Binary) -> None:
    """End the drop in one entry."""
    cluster, db = change.context, change.ns
    await cluster.store.ready("databases", "tags", routing.OUTCOMES)
    check_not_fenced(cluster.store, identifier)
    change.end_phase(
        [
            (routing.OUTCOMES, routing.outcome_row(cluster.store, one, "committed", db))
            for one in (change.document["id"], identifier)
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
    locks=lambda document: (document["_id"],),
    late="is dropped, but not on all shards yet",
)
