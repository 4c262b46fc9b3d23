"""Internal commands with which routers and shards read routing metadata and commit migrations."""

from __future__ import annotations

import asyncio
from functools import partial

from psdb_base.documents.values import Document
from psdb_base.errors import Code, MongoError
from psdb_configsvr.catalog import chunks, engines
from psdb_configsvr.catalog.routing import (
    OUTCOMES,
    database_for_shards,
    fence,
    outcome_row,
    replacement,
    wait_for_drop,
)
from psdb_configsvr.ddl.drop_collection import has_dropped_part
from psdb_configsvr.foreign.leases import LEASE_SECONDS, WAIT_SECONDS
from psdb_configsvr.member import ConfigMember
from psdb_configsvr.shards import barriers
from psdb_server.dispatch.command import Reply, Request, bind
from psdb_shardsvr.catalog.settings import WRITE_BLOCK
from psdb_shardsvr.commands.settings.cluster_settings import set_user_write_block_mode


async def get_routing(request: Request[ConfigMember]) -> Reply:
    """Return the metadata of a database and collection, with all or only the changed chunks."""
    cluster, ns = request.node.cluster, request.args["ns"]
    reply: Document = {"database": cluster.store.find("databases", ns.partition(".")[0])}
    row = cluster.store.find("collections", ns)
    reply["collection"] = row
    if row is None:
        return reply
    chunk_map = chunks.ChunkMap(cluster.store, row)
    since = request.args.get("since")
    if request.args.get("timestamp") != row["timestamp"]:
        since = None
    reply["full"] = since is None
    reply["chunks"] = [
        {
            "min": chunk["min"],
            "max": chunk["max"],
            "shard": chunk["shard"],
            "lastmod": chunk["lastmod"],
        }
        for chunk in (chunk_map.chunks if since is None else chunk_map.since(since))
    ]
    return reply


async def get_ownership(request: Request[ConfigMember]) -> Reply:
    """Return a shard's owned ranges, the database's metadata, and the outcome of change `id`."""
    cluster, args = request.node.cluster, request.args
    ns = args["ns"]
    await wait_for_drop(cluster.store, ns, partial(has_dropped_part, cluster, ns, args["shard"]))
    row = cluster.store.find("collections", ns)
    outcome = cluster.store.find(OUTCOMES, args["id"]) if "id" in args else None
    return {
        "outcome": None if outcome is None else outcome["outcome"],
        "database": database_for_shards(cluster.store, ns.partition(".")[0]),
        "ownership": None if row is None else _ownership(chunks.ChunkMap(cluster.store, row), args),
    } | replacement(cluster.store, ns)


def _ownership(chunk_map: chunks.ChunkMap, args: Document) -> Document:
    """Return a shard's ownership, as a delta if the shard has an earlier version of this epoch."""
    if "since" in args and args.get("timestamp") == chunk_map.row["timestamp"]:
        return chunk_map.ownership_since(args["shard"], args["since"])
    return chunk_map.ownership(args["shard"])


async def commit_migration(request: Request[ConfigMember]) -> Reply:
    """Reassign a range to its recipient, unless the migration was fenced or conflicts."""
    cluster, args = request.node.cluster, request.args
    await cluster.store.ready("chunks", OUTCOMES)
    outcome = cluster.store.find(OUTCOMES, args["id"])
    if outcome is not None:
        if outcome["outcome"] == "committed":
            return {}
        raise MongoError(Code.CONFLICTING_OPERATION_IN_PROGRESS, "the migration was fenced")
    chunk_map = chunks.map_of(cluster.store, args["ns"])
    if chunk_map.row["uuid"] != args["uuid"]:
        raise MongoError(
            Code.CONFLICTING_OPERATION_IN_PROGRESS,
            f"{chunk_map.ns} was replaced during the migration",
        )
    if barriers.is_being_dropped(cluster, chunk_map.ns):  # the recipient may have no barrier
        raise MongoError(Code.CONFLICTING_OPERATION_IN_PROGRESS, f"{chunk_map.ns} is being dropped")
    chunks.check_may_migrate(chunk_map.row)
    if cluster.store.find("shards", args["toShard"]) is None:
        raise MongoError(Code.SHARD_NOT_FOUND, f"Shard {args['toShard']} does not exist")
    chunks.reassign(
        cluster.store,
        chunk_map,
        args["range"],
        args["fromShard"],
        args["toShard"],
        [(OUTCOMES, outcome_row(cluster.store, args["id"], "committed", chunk_map.ns))],
        cluster.oldest_snapshot(),
    )
    return {}


async def fence_migration(request: Request[ConfigMember]) -> Reply:
    """Return a migration's outcome, aborting the migration if it has not committed."""
    return {"outcome": await fence(request.node.cluster.store, request.args["id"])}


async def lease(request: Request[ConfigMember]) -> Reply:
    """Grant a router a lease on a database's placement. A lease of 0 seconds means wait."""
    cluster, db = request.node.cluster, str(request.target)
    await cluster.linearize()  # a deposed primary must not grant leases
    row = cluster.store.find("databases", db)
    if row is None or row["version"] != request.args["version"]:
        raise MongoError(
            Code.STALE_DB_VERSION, f"version mismatch for database {db}", extra={"db": db}
        )
    seals, now = cluster.seals, cluster.store.world.clock.monotonic()
    if db in seals:
        if not request.args["begun"] or now >= seals[db]:
            return {"seconds": 0.0}
        seals[db] = now + WAIT_SECONDS
    elif barriers.is_being_dropped(cluster, db) and not request.args["begun"]:
        return {"seconds": 0.0}
    return {"seconds": LEASE_SECONDS, "writesBlocked": bool(request.node.settings.get(WRITE_BLOCK))}


async def set_write_block(request: Request[ConfigMember]) -> Reply:
    """Routers enforce the block on external shards, and learn of it with their next lease."""
    reply = await set_user_write_block_mode(request)
    if request.args["global"] and engines.for_routers(request.node.cluster.store)["away"]:
        await asyncio.sleep(WAIT_SECONDS)
    return reply


COMMANDS = (
    bind("_configsvrCommitMigration", commit_migration),
    bind("_configsvrFenceMigration", fence_migration),
    bind("_configsvrGetOwnership", get_ownership),
    bind("_configsvrGetRouting", get_routing),
    bind("_configsvrReadRouting", get_routing),
    bind("_configsvrLease", lease),
    bind("setUserWriteBlockMode", set_write_block),
)
