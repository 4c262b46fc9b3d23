"""Sharding administration commands (`sh.*`), most of which the config server runs."""

from __future__ import annotations

from typing import Any

from msgspec.structs import replace

from psdb_base.documents.values import Document
from psdb_base.errors import Code, MongoError
from psdb_router.catalog.chunk_map import ChunkMap
from psdb_router.commands.admin.settings import copy_settings_to
from psdb_router.commands.write_block import check_write_block
from psdb_router.passthrough import Passthrough
from psdb_router.server import Router
from psdb_server.arguments.fields import Field
from psdb_server.arguments.namespaces import BUCKETS, split_namespace
from psdb_server.arguments.numbers import shortest
from psdb_server.dispatch.command import Command, Reply, Request
from psdb_server.peers.messages import without_times


async def on_config(request: Request[Router]) -> Document:
    """Run a command on the config server, then invalidate the placements it may have changed."""
    router = request.node
    passthrough = Passthrough.of(request)
    command = passthrough.command_fields() | passthrough.for_internal("writeConcern")
    config = config_address(router)
    if f".{BUCKETS}" in str(request.target):
        command = await _without_buckets(router, command)
    adds = request.command.name in ("addShard", "transitionFromDedicatedConfigServer")
    if adds and config is not None:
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
        await copy_settings_to(router, await router.routing.shard(reply["shardAdded"]))
    return without_times(reply)


async def _without_buckets(router: Router, command: Document) -> Document:
    """Translate a chunk command on `system.buckets` into one on the time-series collection."""
    verb = next(iter(command))
    ns = command[verb].replace(f".{BUCKETS}", ".", 1)
    placement = await router.routing.find(*split_namespace(ns))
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
    hosts = {"config": router.config_host} | {
        name: router.routing.host_of(name) for name, _ in shards
    }
    by_host: dict[str, str] = {}
    for name, host in hosts.items():
        for item in host.rpartition("/")[2].split(","):
            by_host[item] = name
    return {"map": hosts, "hosts": by_host, "connStrings": {h: n for n, h in hosts.items()}}


async def shard_version(request: Request[Router]) -> Reply:
    """`getShardVersion`: return the version of a collection in this router's cache."""
    db, name = split_namespace(str(request.target))
    placement = await request.node.routing.find(db, name)
    if not isinstance(placement, ChunkMap):
        raise MongoError(Code.NAMESPACE_NOT_SHARDED, f"Collection {request.target} is not sharded.")
    reply: Document = {
        "version": placement.version,
        "versionEpoch": placement.row["lastmodEpoch"],
        "versionTimestamp": placement.row["timestamp"],
    }
    if request.args.get("fullMetadata"):
        reply["chunks"] = [[chunk["min"], chunk["max"]] for chunk in placement.chunks]
    return reply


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


def _config(name: str, text: str, target: str = "string") -> Command:
    # Not strict, because the config server runs the same command and checks its fields.
    return Command(
        name, on_config, target=target, admin_only=True, strict=False, write_concern=True, help=text
    )


def _ddl(name: str, text: str) -> Command:
    """Declare a command of the config server that a user write block refuses."""

    async def run(request: Request[Router]) -> Document:
        await check_write_block(request, str(request.target).partition(".")[0])
        return await on_config(request)

    return replace(_config(name, text), run=run)


COMMANDS = (
    _config("abortMoveCollection", "Abort a moveCollection."),
    _config("abortReshardCollection", "Abort a reshardCollection."),
    _config("abortRewriteCollection", "Abort a rewriteCollection."),
    _config("abortUnshardCollection", "Abort an unshardCollection."),
    _config("addShard", "Register a shard."),
    _config("addShardToZone", "Add a shard to a zone."),
    _config("balancerCollectionStatus", "Report whether a collection is balanced."),
    _config("balancerStart", "Enable the balancer.", "any"),
    _config("balancerStatus", "Report the state of the balancer.", "any"),
    _config("balancerStop", "Disable the balancer.", "any"),
    _config("cleanupReshardCollection", "Clean up after a failed resharding."),
    _config("clearJumboFlag", "Clear the jumbo flag of a chunk."),
    _config("commitReshardCollection", "Block writes and finish a resharding."),
    _config("commitShardRemoval", "Remove a drained shard."),
    _config("configureCollectionBalancing", "Configure the balancer for a collection."),
    _ddl("enableSharding", "Create a database."),
    Command(
        "flushRouterConfig",
        flush,
        target="any",
        admin_only=True,
        help="Clear this router's routing cache.",
    ),
    Command(
        "getShardMap",
        shard_map,
        target="any",
        admin_only=True,
        help="List the hosts of each shard.",
    ),
    Command(
        "getShardVersion",
        shard_version,
        (Field("fullMetadata", "safe bool"),),
        target="string",
        admin_only=True,
        help="Return the shard version of a collection.",
    ),
    _config("mergeAllChunksOnShard", "Merge a shard's chunks."),
    _config("mergeChunks", "Merge adjacent chunks."),
    _config("moveChunk", "Move a chunk to another shard."),
    _ddl("moveCollection", "Move an unsharded collection."),
    _config("movePrimary", "Move a database's primary shard."),
    _config("moveRange", "Move a range to another shard."),
    _config("psdbRecoverStranded", "Move stranded documents to the shards that own them."),
    _ddl("refineCollectionShardKey", "Add fields to a shard key."),
    _config("removeShard", "Drain and remove a shard."),
    _config("removeShardFromZone", "Remove a shard from a zone."),
    _ddl("reshardCollection", "Change the shard key of a collection."),
    _ddl("rewriteCollection", "Copy a sharded collection, keeping its shard key."),
    _config("setAllowMigrations", "Allow or forbid migrations of a collection."),
    _ddl("shardCollection", "Shard a collection."),
    _config("shardDrainingStatus", "Report what a shard still has."),
    _config("split", "Split a chunk."),
    _config("startShardDraining", "Start to drain a shard."),
    _config("stopShardDraining", "Stop draining a shard."),
    _config("transitionFromDedicatedConfigServer", "Make the config servers a shard.", "any"),
    _config("transitionToDedicatedConfigServer", "Move user data off the config servers.", "any"),
    _ddl("unshardCollection", "Move a sharded collection onto one shard."),
    _config("updateZoneKeyRange", "Assign a range of keys to a zone."),
)
