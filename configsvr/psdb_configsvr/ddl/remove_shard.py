"""Shard removal: start draining, report progress, and unregister the shard once it is empty."""

from __future__ import annotations

from typing import Final

from bson.int64 import Int64

from psdb_base.documents.values import Document
from psdb_base.errors import Code, MongoError
from psdb_base.identifiers import resume_tokens
from psdb_configsvr.catalog.chunks import ChunkMap, is_sharded
from psdb_configsvr.catalog.context import ClusterContext
from psdb_configsvr.catalog.store import CatalogStore
from psdb_configsvr.shards.participants import shard_row
from psdb_server.auth.client_login import LOGINS
from psdb_shardsvr.core.peers import ClusterPeers
from psdb_shardsvr.migration import stranded
from psdb_world.hybrid_clock import timestamp_to_int

TOPOLOGY: Final = "$shards"
"""The lock under which a shard is added or removed."""


async def drain(cluster: ClusterContext, name: str) -> Document:
    """Advance the removal of a shard by one step, and return the reply of `removeShard`."""
    await cluster.store.ready("shards")
    row = shard_row(cluster.store, name, any_engine=True)
    if not row.get("draining"):
        await _start(cluster.store, row, "remove")
        return _progress(cluster.store, "draining started successfully", "started", row["_id"])
    if not await _is_drained(cluster, row) or not await _remove(cluster, row):
        return _ongoing(cluster.store, row["_id"])
    return {"msg": "removeshard completed successfully", "state": "completed", "shard": row["_id"]}


async def start_draining(cluster: ClusterContext, name: str) -> Document:
    """Have the balancer move the chunks off a shard."""
    await cluster.store.ready("shards")
    row = shard_row(cluster.store, name, any_engine=True)
    if not row.get("draining"):
        await _start(cluster.store, row, "drain")
    return {}


async def stop_draining(cluster: ClusterContext, name: str) -> Document:
    """Let a shard receive chunks again."""
    await cluster.store.ready("shards")
    row = shard_row(cluster.store, name, any_engine=True)
    if row.get("draining"):
        cluster.store.write([("shards", {key: row[key] for key in row if key != "draining"})])
        await cluster.store.note("removeShard.stopShardDraining", "", {"shard": row["_id"]})
    return {}


async def draining_status(cluster: ClusterContext, name: str) -> Document:
    """Report what remains on a shard. Raises IllegalOperation (20) if it is not draining."""
    row = shard_row(cluster.store, name, any_engine=True)
    if not row.get("draining"):
        raise MongoError(Code.ILLEGAL_OPERATION, f"The shard {name} isn't draining")
    if await _is_drained(cluster, row):
        return {"state": "drainingComplete", "msg": "draining completed successfully"}
    return {
        key: value for key, value in _ongoing(cluster.store, row["_id"]).items() if key != "shard"
    }


async def commit_removal(cluster: ClusterContext, name: str) -> Document:
    """Unregister a drained shard. An unknown shard counts as removed, so that a retry succeeds."""
    try:
        row = shard_row(cluster.store, name, any_engine=True)
    except MongoError:
        return {}
    if not row.get("draining"):
        raise MongoError(
            Code.CONFLICTING_OPERATION_IN_PROGRESS, f"Shard {name} is not currently draining"
        )
    if not await _is_drained(cluster, row) or not await _remove(cluster, row):
        raise MongoError(
            Code.ILLEGAL_OPERATION,
            f"The shard {name} isn't completely drained. Please use the shardDrainingStatus "
            "command to check the draining status.",
        )
    return {}


async def _start(store: CatalogStore, row: Document, verb: str) -> None:
    if all(other["_id"] == row["_id"] or other.get("draining") for other in store.shards()):
        raise MongoError(
            Code.ILLEGAL_OPERATION, f"Operation not allowed because it would {verb} the last shard"
        )
    _check_zones(store, row)
    store.write([("shards", {**row, "draining": True})])
    await store.note("removeShard.start", "", {"shard": row["_id"]})


async def _is_drained(cluster: ClusterContext, row: Document) -> bool:
    if any(_remaining(cluster.store, row["_id"]).values()):
        return False
    return "engine" in row or await _may_leave(cluster.peers, row)


async def _remove(cluster: ClusterContext, row: Document) -> bool:
    """Unregister a shard, unless it has received data or stopped draining in the meantime."""
    async with cluster.coordinators.lock(TOPOLOGY):
        current = cluster.store.find("shards", row["_id"])
        return current is None or await _unregister(cluster, current)


async def _unregister(cluster: ClusterContext, row: Document) -> bool:
    is_native = "engine" not in row
    last = await _last_event(cluster, row["host"]) if is_native else ""
    await cluster.store.ready("removedShards", "shards")
    is_draining = (cluster.store.find("shards", row["_id"]) or row).get("draining")
    if not is_draining or any(_remaining(cluster.store, row["_id"]).values()):
        return False
    removed = {"_id": row["_id"], "host": row["host"], "lastEvent": last}
    first = cluster.store.find("removedShards", row["_id"]) or row
    if "topologyTime" in first:  # change streams must know which shard was the cluster's first
        removed["topologyTime"] = first["topologyTime"]
    cluster.store.write(
        [("removedShards", removed)], [("shards", row["_id"]), (LOGINS, row["host"])]
    )
    await cluster.store.settled()
    await cluster.store.note("removeShard", "", {"shard": row["_id"]})
    if is_native:
        await clear_identity(cluster, row["host"])
    return True


async def clear_identity(cluster: ClusterContext, host: str) -> None:
    """Have an unregistered shard forget this cluster. If it is unreachable, `addShard` does."""
    try:
        await cluster.peers.peer(host).command("admin", {"_shardsvrClearIdentity": "afterReaders"})
    except MongoError as error:
        cluster.log.warning(
            21923, "Failed to clear the identity of a removed shard", error=str(error)
        )


def _remaining(store: CatalogStore, shard: str) -> Document:
    chunks = [
        chunk
        for row in store.unordered("collections")
        if is_sharded(row)
        for chunk in ChunkMap(store, row).of_shard(shard)
    ]
    return {
        "chunks": Int64(len(chunks)),
        "collectionsToMove": Int64(len(_moved_to(store, shard))),
        "dbs": Int64(len(_databases_of(store, shard))),
        "jumboChunks": Int64(sum(bool(chunk.get("jumbo")) for chunk in chunks)),
    }


def _moved_to(store: CatalogStore, shard: str) -> list[str]:
    return [
        row["_id"]
        for row in store.documents("collections")
        if not is_sharded(row) and ChunkMap(store, row).of_shard(shard)
    ]


def _databases_of(store: CatalogStore, shard: str) -> list[str]:
    return [row["_id"] for row in store.documents("databases") if row["primary"] == shard]


async def _may_leave(peers: ClusterPeers, row: Document) -> bool:
    """Return whether a drained shard has finished its migrations, or is unreachable."""
    try:
        reply = await peers.peer(row["host"]).command("admin", {"_shardsvrMayLeave": 1})
    except MongoError:
        return True
    if "stranded" in reply:
        raise stranded.refusal(reply["stranded"], row["_id"])
    return bool(reply["mayLeave"])


async def _last_event(cluster: ClusterContext, host: str) -> str:
    """Return the resume token of a shard's last event. Change streams cannot start before it."""
    try:
        reply = await cluster.peers.peer(host).command("admin", {"_shardsvrLastEvent": 1})
    except MongoError:  # an unreachable shard may have had events up to now
        return resume_tokens.high_water_mark(timestamp_to_int(cluster.store.clock.tick()))
    return str(reply["token"])


def _check_zones(store: CatalogStore, row: Document) -> None:
    used = {tag["tag"] for tag in store.unordered("tags")}
    for zone in row.get("tags", []):
        if zone in used and not any(
            other["_id"] != row["_id"]
            and zone in other.get("tags", [])
            and not other.get("draining")
            for other in store.documents("shards")
        ):
            raise MongoError(
                Code.ZONE_STILL_IN_USE,
                f"the shard is the only one of zone {zone}, to which ranges are assigned",
            )


def _progress(store: CatalogStore, msg: str, state: str, shard: str) -> Document:
    return {
        "msg": msg,
        "state": state,
        "shard": shard,
        "note": "you need to call moveCollection for collectionsToMove and afterwards movePrimary "
        "for the dbsToMove",
        "dbsToMove": _databases_of(store, shard),
        "collectionsToMove": _moved_to(store, shard),
    }


def _ongoing(store: CatalogStore, shard: str) -> Document:
    reply = _progress(store, "draining ongoing", "ongoing", shard)
    return {**reply, "remaining": _remaining(store, shard)}
