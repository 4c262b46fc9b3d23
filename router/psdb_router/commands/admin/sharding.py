"""Sharding administration commands (`sh.*`), most of which the config server runs."""

from __future__ import annotations

from typing import Any

from psdb_base.documents.values import Document
from psdb_base.errors import Code, MongoError
from psdb_base.former_behavior import Restriction
from psdb_base.sharding.shard_map import shard_map_reply
from psdb_router.catalog.chunk_map import ChunkMap
from psdb_router.passthrough import Passthrough
from psdb_router.server import Router
from psdb_router.write_block import check_writable, check_write_block
from psdb_server.arguments.namespaces import BUCKETS, split_namespace, without_buckets
from psdb_server.arguments.numbers import shortest
from psdb_server.dispatch.command import Reply, Request, bind
from psdb_server.peers.joining_settings import align_settings
from psdb_server.peers.messages import without_times


async def on_config(request: Request[Router]) -> Document:
    """Run a command on the config server, then invalidate the placements it may have changed."""
    router = request.node
    passthrough = Passthrough.of(request)
    command = passthrough.command_fields() | passthrough.for_internal("writeConcern")
    config = config_address(router)
    if f".{BUCKETS}" in str(request.target):
        command = await _without_buckets(router, command)
    if "configdb" in request.command.field_set.by_name and config is not None:
        command["configdb"] = config
    try:
        reply = await router.run_ddl(command)
    finally:
        target = request.target
        if type(target) is str:
            router.routing.forget_collection(target)
            router.routing.forget(target)
    await router.routing.refresh_shards()
    if request.command.name == "addShard" and reply["shardAdded"] not in router.routing.engines:
        routing, shard = router.routing, await router.routing.shard(reply["shardAdded"])
        await align_settings(routing.config.channel, shard, is_first=False)
    return without_times(reply)


async def _without_buckets(router: Router, command: Document) -> Document:
    """Translate a chunk command on `system.buckets` into one on the time-series collection."""
    verb = next(iter(command))
    ns = without_buckets(command[verb])
    placement = await router.routing.find_latest(*split_namespace(ns))
    if not isinstance(placement, ChunkMap) or "timeseriesFields" not in placement.row:
        return command

    def field(path: str) -> str:
        if path.partition(".")[0] == "meta":
            return (
                f"{placement.row['timeseriesFields'].get('metaField')}{path.removeprefix('meta')}"
            )
        return path.removeprefix("control.min.")

    def bound(value: Any) -> Any:
        if type(value) is list:
            return [bound(item) for item in value]
        return {field(path): item for path, item in value.items()} if type(value) is dict else value

    named = [name for name in ("bounds", "find", "max", "middle", "min") if name in command]
    return {**command, verb: ns, **{name: bound(command[name]) for name in named}}


def config_address(router: Router) -> str | None:
    """Return the router's `configDB` setting, or None in a single-process cluster."""
    return router.options.get("sharding", {}).get("configDB")  # type: ignore[no-any-return]


async def flush(request: Request[Router]) -> Reply:
    """`flushRouterConfig`: invalidate one collection, one database, or the whole cache."""
    routing = request.node.routing
    target = request.target
    if type(target) is str and "." in target:
        routing.forget_collection(target)
    elif type(target) is str:
        routing.forget(target)
    else:
        routing.forget_all()
    return {"flushed": True}


async def shard_map(request: Request[Router]) -> Reply:
    """`getShardMap`: return the hosts of each shard and the shard of each host."""
    router = request.node
    shards = await router.routing.shards()
    hosts = {name: router.routing.host_of(name) for name, _ in shards}
    return shard_map_reply(router.config_host, hosts)


async def shard_version(request: Request[Router]) -> Reply:
    """`getShardVersion`: return the version of a database or collection in this router's cache."""
    if "." not in request.target:
        return await _database_version(request.node, request.target)
    db, name = split_namespace(str(request.target))
    found = await request.node.routing.find(db, name)
    placement = found if isinstance(found, ChunkMap) else found.moved
    if placement is None:
        raise MongoError(
            Code.NAMESPACE_NOT_FOUND, f"Collection {request.target} does not have a routing table."
        )
    reply: Document = {
        "version": placement.version,
        "versionEpoch": placement.row["lastmodEpoch"],
        "versionTimestamp": placement.row["timestamp"],
    }
    if request.args.get("fullMetadata"):
        reply["chunks"] = [[chunk["min"], chunk["max"]] for chunk in placement.chunks]
    return reply


async def _database_version(router: Router, db: str) -> Document:
    target = await router.routing.primary_target(db, create=False)
    if not target.exists:
        raise MongoError(Code.NAMESPACE_NOT_FOUND, f"database {db} not found")
    if target.routed is None:  # an internal database never moves, so it has no version
        return {"primaryShard": target.shard}
    return {"primaryShard": target.shard, "version": target.routed.database}


async def data_distribution(router: Router) -> list[Document]:
    """Return the rows of `$shardedDataDistribution`."""
    rows: dict[str, Document] = {}
    for shard, reply in await router.routing.broadcast("admin", {"_shardsvrOrphans": 1}):
        for part in reply["collections"]:
            ns = part["ns"]
            owned, orphaned = part["numOwnedDocuments"], part["numOrphanedDocs"]
            row = rows.setdefault(ns, {"ns": ns, "shards": []})
            row["shards"].append(
                {
                    "shardName": shard,
                    "numOrphanedDocs": shortest(orphaned),
                    "numOwnedDocuments": shortest(owned),
                    "ownedSizeBytes": shortest(part["ownedSizeBytes"]),
                    "orphanedSizeBytes": shortest(part["orphanedSizeBytes"]),
                }
            )
    return [row for _, row in sorted(rows.items())]


async def _unless_blocked(request: Request[Router]) -> Document:
    """Run a command of the config server that a user write block refuses."""
    await check_write_block(request)
    return await on_config(request)


async def _recover_stranded(request: Request[Router]) -> Document:
    db = str(request.target).partition(".")[0]
    await check_writable(request.node.routing.config.from_primary, request.op.grants, [db])
    return await on_config(request)


async def _reshard(request: Request[Router]) -> Document:
    router, restriction = request.node, Restriction.RESHARDED_TIME_SERIES
    if restriction.applies(version := router.parameters.version):
        ns = without_buckets(str(request.target))
        placement = await router.routing.find_latest(*split_namespace(ns))
        if isinstance(placement, ChunkMap) and "timeseriesFields" in placement.row:
            raise restriction.error(Code.NOT_IMPLEMENTED, version)
    return await _unless_blocked(request)


COMMANDS = (
    bind("abortMoveCollection", on_config),
    bind("abortReshardCollection", on_config),
    bind("abortRewriteCollection", on_config),
    bind("abortUnshardCollection", on_config),
    bind("addShard", on_config),
    bind("addShardToZone", on_config),
    bind("balancerCollectionStatus", on_config),
    bind("balancerStart", on_config),
    bind("balancerStatus", on_config),
    bind("balancerStop", on_config),
    bind("cleanupReshardCollection", on_config),
    bind("clearJumboFlag", on_config),
    bind("commitReshardCollection", on_config),
    bind("commitShardRemoval", on_config),
    bind("configureCollectionBalancing", on_config),
    bind("enableSharding", _unless_blocked),
    bind("flushRouterConfig", flush),
    bind("getShardMap", shard_map),
    bind("getShardVersion", shard_version),
    bind("mergeAllChunksOnShard", on_config),
    bind("mergeChunks", on_config),
    bind("moveChunk", on_config),
    bind("moveCollection", _unless_blocked),
    bind("movePrimary", on_config),
    bind("moveRange", on_config),
    bind("psdbBalancerStatus", on_config),
    bind("psdbRecoverStranded", _recover_stranded),
    bind("refineCollectionShardKey", _unless_blocked),
    bind("removeShard", on_config),
    bind("removeShardFromZone", on_config),
    bind("reshardCollection", _reshard),
    bind("rewriteCollection", _unless_blocked),
    bind("setAllowMigrations", on_config),
    bind("shardCollection", _unless_blocked),
    bind("shardDrainingStatus", on_config),
    bind("split", on_config),
    bind("startShardDraining", on_config),
    bind("stopShardDraining", on_config),
    bind("transitionFromDedicatedConfigServer", on_config),
    bind("transitionToDedicatedConfigServer", on_config),
    bind("unshardCollection", _unless_blocked),
    bind("updateZoneKeyRange", on_config),
)
