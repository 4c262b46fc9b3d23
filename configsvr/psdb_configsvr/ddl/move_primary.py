"""The `movePrimary` coordinator, which moves a database's unsharded collections to another shard.

The donor holds a write barrier while the collections are copied, and then also blocks reads. One
log entry commits the move by changing the database's primary shard. An aborted move's copies are
dropped.
"""

from __future__ import annotations

from bson.binary import Binary

from psdb_base.errors import Code, MongoError
from psdb_configsvr.catalog import chunks, routing
from psdb_configsvr.catalog.context import ClusterContext
from psdb_configsvr.catalog.store import COORDINATORS
from psdb_configsvr.shards.barriers import raise_barrier
from psdb_configsvr.shards.participants import (
    check_not_fenced,
    check_registered,
    command_on,
    enter_critical_sections,
    refresh,
    shard_row,
    unblock,
)
from psdb_configsvr.shards.source import Source
from psdb_shardsvr.coordination.coordinator import Coordinator, Kind, Phase, own_lock
from psdb_shardsvr.sharding.critical_sections import MOVE


async def _needs_move(change: Coordinator[ClusterContext]) -> bool:
    row = routing.database_row(change.context.store, change.ns)
    if row["primary"] == change.document["to"]:
        return False
    if "version" not in row:  # only a direct update of config.databases can have removed it
        raise MongoError(
            Code.INTERNAL_ERROR, f"the entry of {change.ns} in config.databases has no version"
        )
    await change.context.store.note(
        "movePrimary.start", change.ns, {"from": row["primary"], "to": change.document["to"]}
    )
    return True


async def _clone(change: Coordinator[ClusterContext]) -> None:
    """Copy the collections and commit."""
    cluster, db = change.context, change.ns
    row = routing.database_row(cluster.store, db)
    old, target = row["primary"], shard_row(cluster.store, change.document["to"])
    await _create_sharded_collections(cluster, db, target["_id"])
    identifier = await change.new_attempt(blocked=[old])
    await raise_barrier(change, old)
    await command_on(
        cluster,
        old,
        {
            "_shardsvrCloneDatabase": 1,
            "id": identifier,
            "database": db,
            "toHost": target["host"],
            "sharded": [collection["_id"] for collection in cluster.store.documents("collections")],
        },
    )
    await enter_critical_sections(change, identifier, db)
    await cluster.store.ready("databases", routing.OUTCOMES)
    check_not_fenced(cluster.store, identifier)
    check_registered(cluster.store, [target["_id"]])
    change.end_phase(routing.moved_database(cluster.store, db, target["_id"], identifier))


async def _create_sharded_collections(cluster: ClusterContext, db: str, shard: str) -> None:
    """Create the sharded collections on the new primary shard, which lists them and their views."""
    for row in cluster.store.documents("collections"):
        ns = row["_id"]
        if not ns.startswith(f"{db}."):
            continue
        async with cluster.coordinators.lock(ns):
            if cluster.store.find("collections", ns) is None:
                continue
            if not chunks.ChunkMap(cluster.store, row).of_shard(shard, limit=1):
                await (await Source.look_up(cluster, ns)).make_part(shard)
                await command_on(cluster, shard, {"_shardsvrRefresh": 1, "namespaces": [ns]})


async def _rollback(change: Coordinator[ClusterContext]) -> None:
    """Release the critical section and drop the copies of an aborted move."""
    await unblock(change)
    identifier = change.document.get("attempt")
    if (
        identifier is not None
        and await routing.fence(change.context.store, identifier) == "aborted"
    ):
        await _drop_copies(change.context, change.document["to"], identifier, change.ns)


async def _drop_copies(cluster: ClusterContext, shard: str, identifier: Binary, db: str) -> None:
    """Drop the copies that an aborted move left on its recipient.

    An unreachable recipient learns the outcome later, and drops them itself.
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
            "Failed to drop the copies of an aborted movePrimary",
            shard=shard,
            database=db,
            error=str(error),
        )


async def _release(change: Coordinator[ClusterContext]) -> None:
    """Release the critical section, so that the donor drops its data, and refresh the recipient."""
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
    begin=_needs_move,
    locks=own_lock,
    barrier=MOVE,
)
