"""`movePrimary`: give a database's unsharded collections to another shard.

They are copied while the database's section is closed on the shard that has them. The commit is one
entry: the database's row names the other shard. A copy of a move that was given up is dropped.
"""

from __future__ import annotations

from bson.binary import Binary

from psdb_base.errors import MongoError
from psdb_configsvr.catalog import chunks, routing
from psdb_configsvr.catalog.context import ClusterContext
from psdb_configsvr.catalog.store import COORDINATORS
from psdb_configsvr.shards.participants import (
    block,
    check_not_fenced,
    check_there,
    command_on,
    refresh,
    shard_row,
    unblock,
)
from psdb_configsvr.shards.source import Source
from psdb_shardsvr.coordination.coordinator import Coordinator, Kind, Phase


async def _is_elsewhere(change: Coordinator[ClusterContext]) -> bool:
    row = routing.database_row(change.context.store, change.ns)
    if row["primary"] == change.document["to"]:
        return False
    await change.context.store.note(
        "movePrimary.start", change.ns, {"from": row["primary"], "to": change.document["to"]}
    )
    return True


async def _clone(change: Coordinator[ClusterContext]) -> None:
    """Copy the collections and commit."""
    cluster, db = change.context, change.ns
    row = routing.database_row(cluster.store, db)
    old, target = row["primary"], shard_row(cluster.store, change.document["to"])
    await _introduce(cluster, db, target["_id"])
    identifier = await block(change, [old])
    await command_on(
        cluster,
        old,
        {
            "_shardsvrCloneDatabase": 1,
            "id": identifier,
            "database": db,
            "toHost": target["host"],
            "sharded": [one["_id"] for one in cluster.store.documents("collections")],
        },
    )
    await cluster.store.ready("databases", routing.OUTCOMES)
    check_not_fenced(cluster.store, identifier)
    check_there(cluster.store, [target["_id"]])
    change.end_phase(routing.moved_database(cluster.store, db, target["_id"], identifier))


async def _introduce(cluster: ClusterContext, db: str, shard: str) -> None:
    """Have the next primary shard know the sharded collections: it lists them, and their views."""
    for row in cluster.store.documents("collections"):
        ns = row["_id"]
        if not ns.startswith(f"{db}."):
            continue
        async with cluster.coordinators.lock(ns):
            if cluster.store.find("collections", ns) is None:
                continue
            if not chunks.Map(cluster.store, row).of_shard(shard, limit=1):
                await (await Source.look_up(cluster, ns)).make_part(shard)
                await command_on(cluster, shard, {"_shardsvrRefresh": 1, "namespaces": [ns]})


async def _rollback(change: Coordinator[ClusterContext]) -> None:
    """Open the section; have the copies dropped."""
    await unblock(change)
    identifier = change.document.get("attempt")
    if (
        identifier is not None
        and await routing.fence(change.context.store, identifier) == "aborted"
    ):
        await _forget_copies(change.context, change.document["to"], identifier, change.ns)


async def _forget_copies(cluster: ClusterContext, shard: str, identifier: Binary, db: str) -> None:
    """Have a shard drop what a move brought that was given up.

    One that does not hear it drops it when the database moves there once more.
    """
    try:
        await command_on(
            cluster,
            shard,
            {"_shardsvrArrive": 1, "id": identifier, "database": db, "step": "forget"},
        )
    except MongoError as error:
        cluster.log.warning(
            22065,
            "A shard keeps copies of a move that was given up",
            shard=shard,
            database=db,
            error=str(error),
        )


async def _release(change: Coordinator[ClusterContext]) -> None:
    """Open the section: the shard drops what has left it. The other one learns what it has."""
    db, target = change.ns, change.document["to"]
    await unblock(change)
    await refresh(change.context, [target], f"{db}.")
    await change.context.store.note(
        "movePrimary.commit", db, {"from": change.document["blocked"][0], "to": target}
    )


MOVE_PRIMARY = Kind(
    "movePrimary",
    "MovePrimaryCoordinator",
    COORDINATORS,
    (Phase("clone", _clone, undo=_rollback, attempts=4), Phase("release", _release)),
    begin=_is_elsewhere,
    locks=lambda document: (document["_id"],),
)
