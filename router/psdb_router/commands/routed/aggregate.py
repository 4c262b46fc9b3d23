"""Decides whether `aggregate` and `mapReduce` run on one shard or partly on the router.

The modules that run pipelines on the router are imported on first use, to keep startup fast.
"""

from __future__ import annotations

from typing import Any

from psdb_base.errors import Code, MongoError
from psdb_base.mongodb_versions import LATEST
from psdb_base.scheduling.pausing import pausable
from psdb_query.search.synonyms import uses_synonyms
from psdb_query.stages.events.change_stream import is_change_stream
from psdb_query.stages.namespaces import foreign_names
from psdb_query.stages.table import row_of
from psdb_query.stages.transactions import check_in_transaction
from psdb_router.catalog.chunk_map import ChunkMap
from psdb_router.catalog.routing_table import RoutingTable, ShardTarget, on_primary_shard
from psdb_router.commands import routed
from psdb_router.commands.admin.cluster import aggregate_on_shards, reports_on_cluster
from psdb_router.commands.admin.sharding import config_address
from psdb_router.commands.routed.older_versions import check_placements
from psdb_router.passthrough import own_arguments
from psdb_router.server import Router
from psdb_server.dispatch.command import Request


async def aggregate(request: Request[Router]) -> Any:
    """Choose where a pipeline runs; create the databases that `$out` or `$merge` needs."""
    router, body, db = request.node, request.body, request.db
    pipeline = body.get("pipeline")
    if type(pipeline) is not list or not pipeline or type(pipeline[-1]) is not dict:
        return NotImplemented
    if request.generic.autocommit is not None:
        check_in_transaction(pipeline)
    if router.parameters.version < LATEST:
        await check_placements(request, pipeline)
    if is_change_stream(pipeline):
        return await routed.change_streams.open_stream(request)
    if reports_on_cluster(pipeline, request):
        own_arguments(request)
        return await aggregate_on_shards(request)
    if row_of(pipeline[-1]).writes:
        merges = "$merge" in pipeline[-1]
        for target, _name in foreign_names(pipeline[-1:], db):
            await _provide_database(router, target, merges=merges)
        # A pipeline that reads no collection needs only the database of its output.
        await _provide_database(router, db, merges=merges and type(body["aggregate"]) is str)

    name = body["aggregate"]
    placement = await router.routing.find(db, name if type(name) is str else "")
    if not isinstance(placement, ShardTarget):
        return NotImplemented
    # An empty first batch defers the output, which a member would write at once.
    is_deferred = body.get("cursor") == {"batchSize": 0} and row_of(pipeline[-1]).writes
    if (is_deferred and not placement.is_foreign) or await needs_router(
        router.routing, db, pipeline, placement
    ):
        return await routed.split_pipelines.aggregate(request, placement)
    return NotImplemented


async def _provide_database(router: Router, db: str, *, merges: bool) -> None:
    """Create a database for a command that stores its results.

    Unlike mongod, mongos creates none for a merge, and fails with NamespaceNotFound (26). The
    router of a single-process deployment does create it, because it takes the place of a mongod.
    """
    creates = not merges or config_address(router) is None
    if not (await router.routing.primary_target(db, create=creates)).exists:
        raise MongoError(Code.NAMESPACE_NOT_FOUND, f"database {db} not found")


@pausable
async def needs_router(routing: RoutingTable, db: str, pipeline: Any, source: ShardTarget) -> bool:
    """Return whether a pipeline on an unsharded collection uses data outside its shard."""
    if not source.is_foreign and uses_synonyms(pipeline):
        return True
    names = foreign_names(pipeline, db)
    if not names:
        return False
    for other_db, name in names:
        if f"{other_db}.{name}" in routing.sharded_views:
            return True
        target = await routing.find(other_db, name)
        if (
            source.moved
            or not on_primary_shard(target)
            or (target.exists and target.shard != source.shard)
        ):
            return True
        if source.is_foreign and other_db != db:  # a lease covers only one database
            return True
    return False


async def map_reduce(request: Request[Router]) -> Any:
    """Run `mapReduce` on the router unless its input and output are on a single shard."""
    router, body, db = request.node, request.body, request.db
    name, out = body["mapReduce"], body.get("out")
    placement = await router.routing.find(db, name if type(name) is str else "", create=True)
    target = out.get("db", db) if type(out) is dict else db
    into = next(iter(out.values()), None) if type(out) is dict else out
    on_router = isinstance(placement, ChunkMap)
    named = type(target) is str and target not in ("admin", "config", "local")
    if named and type(out) is dict and ("merge" in out or "reduce" in out):
        await _provide_database(router, target, merges=True)
    if not isinstance(placement, ChunkMap) and named:
        output = await router.routing.find_latest(
            target, into if type(into) is str else "", create=True
        )
        on_router = not on_primary_shard(output) or output.channel is not placement.channel
    if not on_router:
        return NotImplemented
    return await routed.map_reduce.map_reduce(request, placement)


async def aggregate_sharded(request: Request[Router], chunk_map: ChunkMap) -> Any:
    """Run a pipeline over a sharded collection."""
    if type(request.body.get("pipeline")) is not list:  # a shard reports the error
        return await request.node.forwarder.forward_to(request, chunk_map.any_owner(), chunk_map)
    return await routed.split_pipelines.aggregate(request, chunk_map)
