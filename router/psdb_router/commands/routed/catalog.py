"""DDL, statistics and `explain` commands on collections and databases."""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import Callable
from functools import partial
from typing import Any, Final

from bson.int64 import Int64

from psdb_base.documents.values import Document
from psdb_base.errors import Code, MongoError
from psdb_base.former_behavior import Former
from psdb_base.scheduling.pausing import pausable
from psdb_base.sharding.shard_versions import CONFIG_SHARD, RoutingMetadata
from psdb_query.stages.events.change_stream import is_change_stream
from psdb_router.catalog.chunk_map import ChunkMap
from psdb_router.catalog.collections import rename_tracked
from psdb_router.catalog.routing_table import CONFIG_DATABASES, ShardTarget, on_primary_shard
from psdb_router.catalog.stale_retry import stale_placement
from psdb_router.catalog.targeting import shards_for
from psdb_router.commands import routed
from psdb_router.commands.admin.cluster import aggregate_on_shards, reports_on_cluster
from psdb_router.commands.admin.sharding import config_address
from psdb_router.commands.routed.aggregate import needs_router
from psdb_router.passthrough import Passthrough, own_arguments
from psdb_router.reads.explain import for_shards, merged, server_info, single_shard_explain
from psdb_router.server import Router
from psdb_router.write_block import check_write_block
from psdb_server.arguments.namespaces import split_namespace, without_buckets
from psdb_server.arguments.numbers import shortest
from psdb_server.auth.targets import placed_as
from psdb_server.dispatch.command import Request
from psdb_server.execution.explain_size import within_size_limit
from psdb_server.peers.messages import STATEMENT_FIELDS, without_times


async def run_on_shards(
    request: Request[Router],
    chunk_map: ChunkMap,
    command: Document | None = None,
    shards: list[str] | None = None,
    primary: ShardTarget | None = None,
) -> dict[str, Document]:
    """Run a command on the shards of a collection; return the replies by shard.

    Args:
        command: The command without generic arguments; by default the client's.
        shards: The shards to run it on; by default all that own chunks.
        primary: The database's primary shard, if the command depends on that role. It then also
            checks the database version, because `movePrimary` changes no shard version.
    """
    router, passthrough = request.node, Passthrough.of(request)
    names = chunk_map.owners if shards is None else shards
    fields = passthrough.command_fields() if command is None else command
    generic = passthrough.for_write() if request.command.write_concern else passthrough.for_read()
    channels = [await router.routing.shard(name) for name in names]
    versions = {name: chunk_map.routed(name) for name in names}
    if type(request.target) is str and without_buckets(request.target) == chunk_map.ns:
        versions = {
            name: RoutingMetadata.of_sources({chunk_map.ns: versions[name]}) for name in names
        }
    if primary is not None and primary.routed is not None:
        shard_version = versions[primary.shard].shard
        versions[primary.shard] = RoutingMetadata(shard_version, primary.routed.database)
    replies = await asyncio.gather(
        *(
            passthrough.run(channel, request.db, fields | generic, versions[name])
            for name, channel in zip(names, channels, strict=True)
        ),
        return_exceptions=True,
    )  # wait for every shard before raising an error
    for reply in replies:
        if isinstance(reply, BaseException):
            raise reply
    return {
        name: without_times(reply)
        for name, reply in zip(names, replies, strict=True)
        if not isinstance(reply, BaseException)
    }


async def on_all(
    request: Request[Router], chunk_map: ChunkMap, command: Document | None = None
) -> Document:
    """Run a command on the owners, and on the primary shard, which has every collection.

    Returns the first reply, plus `raw`.
    """
    primary = await request.node.routing.primary_target(request.db, create=False)
    shards = sorted({*chunk_map.owners, primary.shard} if primary.routed else chunk_map.owners)
    parts = await run_on_shards(request, chunk_map, command, shards, primary=primary)
    return combined(request.node, parts)


def combined(router: Router, parts: dict[str, Document]) -> Document:
    """Return the first of the shards' replies to a DDL command, with all of them in `raw`."""
    raw = {router.routing.host_of(name): part for name, part in parts.items()}
    first = next(iter(parts.values()))
    if Former.ONLY_RAW_RESULTS.applies(router.parameters.version):
        first = {name: value for name, value in first.items() if name == "writeConcernError"}
    return {**first, "raw": _as_replies(raw)}


async def on_any_shard(request: Request[Router], chunk_map: ChunkMap) -> Any:
    """Forward a command to one shard. In case they differ, that of the first chunk is preferred."""
    first = chunk_map.shard_of(chunk_map.pattern.bound_key(chunk_map.pattern.lowest))
    shard = await request.node.routing.reachable([first, *chunk_map.owners])
    return await request.node.forwarder.forward_to(request, shard, chunk_map, opens_cursor=True)


async def convert_to_capped(_request: Request[Router], _chunk_map: ChunkMap) -> Any:
    raise MongoError(28769, "Can't convert a sharded collection to a capped collection")


async def drop_sharded(_request: Request[Router], chunk_map: ChunkMap) -> Any:
    """Start again, because the config server has just found no such collection to `drop`."""
    raise stale_placement(chunk_map.ns)


_STAGED_ACCOUNTS: Final = ("temproles", "tempusers")
"""`mongorestore` and `psdb sync` stage accounts here, and must not leave credentials behind."""


async def drop(request: Request[Router]) -> Any:
    """Drop a collection through the config server.

    The config server removes the collection's zones, and drops the collection itself if it is
    tracked. Otherwise the command is forwarded to the primary shard.
    """
    router, name, db = request.node, request.target, request.db
    is_admin = db == "admin" and config_address(router) and name not in _STAGED_ACCOUNTS
    if db == "config" or is_admin:
        raise MongoError(
            Code.ILLEGAL_OPERATION, f"Cannot drop collection in '{db}' database in sharded cluster"
        )
    if type(name) is not str or not name or db in CONFIG_DATABASES:
        return NotImplemented
    if (uuid := own_arguments(request).get("collectionUUID")) is not None:
        # The primary shard has every collection of its database, and reports a mismatch.
        router.routing.forget(db)
        primary = await router.routing.primary_target(db, create=False)
        probe = {"find": name, "collectionUUID": uuid, "batchSize": 0, "singleBatch": True}
        await primary.channel.command(db, probe)
    ns = f"{db}.{name}"
    await check_write_block(request)
    command: Document = {"_configsvrDropCollection": 1, "ns": ns}
    reply = await router.run_ddl(command if uuid is None else {**command, "uuid": uuid})
    if not reply["dropped"]:
        return NotImplemented
    router.routing.forget_dropped(ns)
    return {"ns": ns}


async def drop_database(request: Request[Router]) -> Any:
    """Drop a database on all shards."""
    router, db = request.node, request.db
    if request.target not in (1, 1.0) or db in ("admin", "config", "local"):
        return NotImplemented
    own_arguments(request)
    await check_write_block(request)
    try:
        await router.run_ddl({"_configsvrDropDatabase": 1, "database": db})
    finally:
        router.routing.forget_dropped(db)
    return {}


async def rename_collection(request: Request[Router]) -> Any:
    """Rename a collection; the target database must have the same primary shard."""
    router, source, target = request.node, request.target, request.body.get("to")
    if request.db != "admin" or type(source) is not str or type(target) is not str:
        return NotImplemented
    if not {"$", "\0"}.isdisjoint(source + target):
        return NotImplemented  # a shard reports the invalid name
    source_db, source_name = split_namespace(source)
    target_db, target_name = split_namespace(target)
    if source_db == "admin":
        raise MongoError(Code.ILLEGAL_OPERATION, "Can't rename a collection in the admin database")
    placement = await router.routing.find(source_db, source_name)
    if not on_primary_shard(placement) or not on_primary_shard(
        await router.routing.find(target_db, target_name)
    ):
        await check_write_block(request)
        fields = Passthrough.of(request).command_fields(request.command.name)
        await rename_tracked(router.routing, router.world.random, source, fields)
        return {}
    if target_db != source_db and placement.exists:
        await router.routing.config.from_primary(
            "admin",
            {
                "_configsvrGetDatabase": 1,
                "database": target_db,
                "create": True,
                "primaryShard": placement.shard,
            },
        )
    destination = placement  # a second lookup could see the same database after a move
    if target_db != source_db:
        destination = await router.routing.primary_target(target_db, create=False)
    if destination.channel is not placement.channel:
        raise MongoError(
            Code.COMMAND_FAILED, "Source and destination collections must be on same shard"
        )
    versions = {  # the command runs on `admin`, so it names the databases that must not move
        ns: RoutingMetadata(database=one.routed.database)
        for ns, one in ((source, placement), (target, destination))
        if one.routed is not None and one.routed.database is not None
    }
    routed = RoutingMetadata.of_sources(versions) if versions else None
    try:
        return await router.forwarder.forward(request, placement.channel, routed)
    finally:
        router.routing.forget_dropped(source)


async def plan_cache(request: Request[Router]) -> Any:
    """Run a plan cache command on an unsharded collection."""
    return await rewritten(request, lambda shard, part: part | _as_replies({shard: part}))


async def plan_cache_sharded(request: Request[Router], chunk_map: ChunkMap) -> Any:
    """Run a plan cache command on each shard. The reply has a field for each of them."""
    parts = await run_on_shards(request, chunk_map)
    return next(iter(parts.values())) | _as_replies(parts)


async def validate(request: Request[Router]) -> Any:
    """Validate an unsharded collection."""
    return await rewritten(request, lambda shard, part: part | {"raw": _as_replies({shard: part})})


async def validate_sharded(request: Request[Router], chunk_map: ChunkMap) -> Any:
    """Validate a collection on each of its shards and combine the results."""
    parts = await run_on_shards(request, chunk_map)
    return {
        "ns": chunk_map.ns,
        "valid": all(part.get("valid") for part in parts.values()),
        "nrecords": sum(int(part.get("nrecords", 0)) for part in parts.values()),
        "errors": [error for part in parts.values() for error in part.get("errors", ())],
        "warnings": [text for part in parts.values() for text in part.get("warnings", ())],
        "raw": _as_replies(parts),
    }


# -- statistics ------------------------------------------------------------------------------------


async def coll_stats(request: Request[Router]) -> Any:
    """Return the statistics of an unsharded collection, with the name of its shard."""
    return await rewritten(
        request,
        lambda shard, part: {
            "sharded": False,
            "primary": shard,
            "maxSize": Int64(0),
            **part,
            "nchunks": 1,
            "shards": _as_replies({shard: part}),
        },
    )


def _as_replies(parts: dict[str, Document]) -> dict[str, Document]:
    """Return the shards' results as a reply lists them, each with its `ok`."""
    return {shard: {**part, "ok": 1.0} for shard, part in parts.items()}


async def rewritten(request: Request[Router], rewrite: Callable[[str, Document], Document]) -> Any:
    """Forward a command on an unsharded collection, and pass the shard and its reply to `rewrite`.

    This is a route's `custom` handler, so it returns NotImplemented for a sharded collection.
    """
    name = request.target
    placement = await request.node.routing.find(
        request.db, placed_as(request.command, name) if type(name) is str else ""
    )
    if isinstance(placement, ChunkMap):
        return NotImplemented
    return await request.node.forwarder.forward_and_rewrite(
        request, placement, partial(rewrite, placement.shard)
    )


_SUMMED: Final = (
    "size",
    "count",
    "numOrphanDocs",
    "storageSize",
    "freeStorageSize",
    "totalIndexSize",
    "totalSize",
)
_SIZES: Final = frozenset(_SUMMED) - {"count", "numOrphanDocs"}


async def coll_stats_sharded(request: Request[Router], chunk_map: ChunkMap) -> Any:
    """Sum the statistics of a collection's shards."""
    parts = await run_on_shards(request, chunk_map)
    first = next(iter(parts.values()))
    exact, scale = parts, first.get("scaleFactor", 1)
    if scale != 1:  # the shards' rounding errors would add up
        exact = await run_on_shards(request, chunk_map, {"collStats": request.target})
    sums: Document = {
        name: shortest(
            int(sum(part.get(name, 0) for part in exact.values()))
            // (scale if name in _SIZES else 1)
        )
        for name in _SUMMED
        if name in first
    }
    indexes: Counter[str] = Counter()
    for part in exact.values():
        indexes.update(part.get("indexSizes", {}))
    result: Document = {
        "sharded": True,
        "capped": False,
        "ns": chunk_map.ns,
        **sums,
        "maxSize": Int64(0),
        "nindexes": first.get("nindexes", 0),
        "indexSizes": {name: int(size) // scale for name, size in indexes.items()},
        "scaleFactor": scale,
        "nchunks": len(chunk_map.chunks),
        "shards": _as_replies(parts),
    }
    if sums.get("count"):
        # The shards' sizes are scaled and rounded, but their averages are not.
        size = sum(part.get("avgObjSize", 0) * part.get("count", 0) for part in parts.values())
        result["avgObjSize"] = size / int(sums["count"])
    return result


async def db_stats(request: Request[Router]) -> Any:
    """Sum a database's statistics over the shards, and list each shard's under `raw`."""
    router, passthrough, db = request.node, Passthrough.of(request), request.db
    targets = {CONFIG_SHARD: router.routing.config.channel}
    if db not in CONFIG_DATABASES:
        targets = dict(await router.routing.shards()) or targets
        if db in router.routing.foreign_databases:
            primary = await router.routing.primary_target(db, create=False)
            targets = {primary.shard: primary.channel}
    command = passthrough.command_fields() | passthrough.for_read()
    replies = await asyncio.gather(
        *(passthrough.run(channel, db, command) for channel in targets.values())
    )
    parts = {name: without_times(reply) for name, reply in zip(targets, replies, strict=True)}
    raw = {router.routing.host_of(name): part for name, part in parts.items()}
    result: Document = {"raw": _as_replies(raw if config_address(router) else parts), "db": db}
    for part in parts.values():
        for name, value in part.items():
            if name in ("db", "scaleFactor", "avgObjSize"):
                result.setdefault(name, shortest(value) if type(value) is Int64 else value)
            elif type(value) in (int, float, Int64):
                total = result.get(name, 0) + value
                result[name] = shortest(total) if type(value) is Int64 else total
    if result.get("objects"):
        scale = int(result.get("scaleFactor", 1))
        result["avgObjSize"] = result["dataSize"] * scale / int(result["objects"])
    return result


async def _forward_by_namespace(request: Request[Router], placement: ShardTarget) -> Any:
    """Forward a command whose first field is a whole namespace, with that one's versions."""
    routed = None
    if placement.routed is not None and not placement.is_foreign:
        routed = RoutingMetadata.of_sources({without_buckets(request.target): placement.routed})
    return await request.node.forwarder.forward(request, placement.channel, routed)


async def data_size(request: Request[Router]) -> Any:
    """Sum `dataSize` over the shards of a collection."""
    router, body = request.node, request.body
    if type(request.target) is not str:
        return NotImplemented
    ns_db, name = split_namespace(without_buckets(request.target))
    placement = await router.routing.find(ns_db, name)
    if not isinstance(placement, ChunkMap):
        return await _forward_by_namespace(request, placement)
    pattern = body.get("keyPattern")
    if pattern is not None and pattern != placement.pattern.spec:
        raise MongoError(Code.BAD_VALUE, "keyPattern must equal shard key")
    parts = await run_on_shards(request, placement)
    return {
        "size": Int64(sum(int(part["size"]) for part in parts.values())),
        "numObjects": Int64(sum(int(part["numObjects"]) for part in parts.values())),
        "millis": Int64(max(int(part["millis"]) for part in parts.values())),
        "estimate": bool(body.get("estimate", False)),
    }


async def split_vector(request: Request[Router]) -> Any:
    """Forward `splitVector` to the one shard that owns its range."""
    router, body = request.node, request.body
    if type(request.target) is not str:
        return NotImplemented
    db, name = split_namespace(request.target)
    if db != request.db:
        raise MongoError(
            Code.ILLEGAL_OPERATION, "Performing splitVector across dbs isn't supported via mongos"
        )
    placement = await router.routing.find(db, name)
    if not isinstance(placement, ChunkMap):
        return await _forward_by_namespace(request, placement)
    pattern, shards, bounds = (
        placement.pattern,
        placement.owners,
        (body.get("min"), body.get("max")),
    )
    if all(type(bound) is dict and list(bound) == list(pattern.names) for bound in bounds):
        shards = placement.shards_of(
            [(pattern.bound_key(body["min"]), pattern.bound_key(body["max"]))]
        )
    if len(shards) != 1:
        raise MongoError(
            Code.INVALID_OPTIONS,
            f"The range for the namespace {request.target} is required to be owned by one shard",
        )
    routed = RoutingMetadata.of_sources({placement.ns: placement.routed(shards[0])})
    return await router.forwarder.forward(request, await router.routing.shard(shards[0]), routed)


# -- explain ---------------------------------------------------------------------------------------


@pausable
async def explain(request: Request[Router]) -> Any:
    """Explain a command in the format of mongos; a single-shard pipeline's is not rewritten."""
    router, body, db, inner = request.node, request.body, request.db, request.target
    name = next(iter(inner.values()), None) if type(inner) is dict else None
    placement = await router.routing.find(db, name if type(name) is str else "")
    verbosity = body.get("verbosity", "allPlansExecution")
    if name and "aggregate" in inner and type(stages := inner.get("pipeline")) is list:
        explained = request.rewritten({**body, **inner, "explain": inner, "$db": db})
        if reports_on_cluster(stages, request):
            return await aggregate_on_shards(explained)
        if isinstance(placement, ChunkMap) and is_change_stream(stages):  # it is never split
            parts = await run_on_shards(request, placement)
            return {"shards": parts, "serverInfo": server_info(router.host), "command": inner}
        if isinstance(placement, ChunkMap) or await needs_router(
            router.routing, db, stages, placement
        ):
            return await routed.split_pipelines.explain(explained, placement, verbosity)
    if isinstance(placement, ChunkMap) and type(inner) is dict:
        kind = next(iter(inner))
        if placement.collation and not inner.get("collation") and kind not in STATEMENT_FIELDS:
            inner = {**inner, "collation": placement.collation}
        query = router.contexts.of(request.rewritten(request.target))
        shards = shards_for(query, placement, _filter_of(inner), body | inner)
        command = Passthrough.of(request).command_fields()
        command["explain"] = for_shards(inner) if len(shards) > 1 else inner
        parts = await run_on_shards(request, placement, command, shards)
        hosts = {shard: router.routing.host_of(shard) for shard in shards}
        return within_size_limit(merged(parts, hosts, router.host, inner))
    assert not isinstance(placement, ChunkMap)
    if placement.is_foreign or (type(inner) is dict and next(iter(inner), None) == "aggregate"):
        return await router.forwarder.forward(request, placement.channel, placement.routed)
    return await router.forwarder.forward_and_rewrite(
        request, placement, lambda part: single_shard_explain(part, placement.shard, router.host)
    )


def _filter_of(inner: Document) -> Any:
    for name in ("filter", "query"):
        if name in inner:
            return inner[name]
    for name in ("updates", "deletes"):
        if type(inner.get(name)) is list and inner[name] and type(inner[name][0]) is dict:
            return inner[name][0].get("q", {})
    return {}
