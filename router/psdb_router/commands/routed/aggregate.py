"""Decides where `aggregate` and `mapReduce` run: on one shard, or split with the router.

The modules that run pipelines on the router are imported on first use, to keep startup fast.
"""

from __future__ import annotations

from typing import Any, Final

from psdb_query.stages.change_stream import is_change_stream
from psdb_query.stages.touched import foreign_names
from psdb_router.catalog.chunk_map import ChunkMap
from psdb_router.catalog.routing_table import RoutingTable, Target, at_home
from psdb_router.server import Router
from psdb_server.dispatch.command import Request


async def aggregate(request: Request[Router]) -> Any:
    """Send a pipeline to its shard, or run it over several; one that writes creates databases."""
    router, body, db = request.node, request.body, request.db
    pipeline = body.get("pipeline")
    if type(pipeline) is not list or not pipeline or type(pipeline[-1]) is not dict:
        return NotImplemented
    if is_change_stream(pipeline):
        from psdb_router.commands.routed.change_streams import open_stream

        return await open_stream(request)
    first = next(iter(pipeline[0]), "") if type(pipeline[0]) is dict else ""
    # None of these stages is in the Stable API: the shard's refusal will do for a strict client.
    local = first in _OF_THE_CLUSTER or (first in _SHARD_LOCAL and db in ("admin", "config"))
    if local and not body.get("apiStrict"):
        from psdb_router.commands.admin.cluster import aggregate_on_shards

        return await aggregate_on_shards(request)
    last = next(iter(pipeline[-1]), "")
    if last in ("$out", "$merge"):
        await router.routing.primary_target(db, create=True)
        for target, _name in foreign_names(pipeline[-1:], db):
            await router.routing.primary_target(target, create=True)

    name = body["aggregate"]
    found = await router.routing.find(db, name if type(name) is str else "")
    if isinstance(found, Target) and await _needs_router(router.routing, db, pipeline, found):
        from psdb_router.commands.routed import split_pipelines

        return await split_pipelines.aggregate(request, found)
    return NotImplemented


async def _needs_router(routing: RoutingTable, db: str, pipeline: Any, home: Target) -> bool:
    """Tell whether a pipeline over an unsharded collection touches what is not on its shard."""
    names = foreign_names(pipeline, db)
    if not names:
        return False
    for other_db, name in names:
        if f"{other_db}.{name}" in routing.spread_views:
            return True
        target = await routing.find(other_db, name)
        if home.moved or not at_home(target) or (target.exists and target.shard != home.shard):
            return True
        if home.is_foreign and other_db != db:  # a lease is for one database
            return True
    return False


async def map_reduce(request: Request[Router]) -> Any:
    """Send it to its shard, or run it here when input or output are not there as a whole."""
    router, body, db = request.node, request.body, request.db
    name, out = body["mapReduce"], body.get("out")
    found = await router.routing.find(db, name if type(name) is str else "", create=True)
    target = out.get("db", db) if type(out) is dict else db
    into = next(iter(out.values()), None) if type(out) is dict else out
    spread = isinstance(found, ChunkMap)
    named = type(target) is str and target not in ("admin", "config", "local")
    if not isinstance(found, ChunkMap) and named:
        there = await router.routing.find(target, into if type(into) is str else "", create=True)
        spread = not at_home(there) or there.channel is not found.channel
    if not spread:
        return NotImplemented
    from psdb_router.commands.routed import map_reduce as gathered

    return await gathered.map_reduce(request, found)


async def aggregate_sharded(request: Request[Router], found: ChunkMap) -> Any:
    """Run a pipeline over a sharded collection."""
    if type(request.body.get("pipeline")) is not list:  # which a shard refuses
        return await request.node.forwarder.forward_to(request, found.owners[0], found)
    from psdb_router.commands.routed import split_pipelines

    return await split_pipelines.aggregate(request, found)


_OF_THE_CLUSTER: Final = frozenset({"$listClusterCatalog", "$querySettings"})
_SHARD_LOCAL: Final = frozenset(
    {"$currentOp", "$listLocalSessions", "$listSampledQueries", "$shardedDataDistribution"}
)
