"""`aggregate` and its `explain` for pipelines that are split between the shards and the router."""

from __future__ import annotations

from typing import Any

from msgspec.structs import replace

from psdb_base.documents.values import Document
from psdb_base.errors import Code, MongoError
from psdb_query.available_metadata import check_metadata
from psdb_query.query_shapes import hash_of, shape_of_command
from psdb_query.search.synonyms import uses_synonyms
from psdb_query.stages.output import check_output_read_concern
from psdb_query.stages.pipeline import Pipeline
from psdb_query.stages.statistics import Report
from psdb_router.catalog.chunk_map import ChunkMap
from psdb_router.catalog.routing_table import ShardTarget
from psdb_router.passthrough import Passthrough, own_arguments
from psdb_router.pipelines.execution import (
    RoutedSource,
    check_view_collations,
    compile_request,
    open_pipeline,
    shard_command,
    split_for,
    target_shards,
)
from psdb_router.pipelines.shard_joins import ShardJoin
from psdb_router.reads.batches import first_batch
from psdb_router.reads.collection_options import with_default_collation
from psdb_router.reads.explain import server_info, shared_fields
from psdb_router.server import Router
from psdb_server.dispatch.command import Request
from psdb_server.execution.explain_size import within_size_limit
from psdb_server.peers.messages import without_times
from psdb_server.sessions.cursors import batch_size_of


async def aggregate(request: Request[Router], placement: ChunkMap | ShardTarget) -> Any:
    """Run a pipeline on a sharded collection, or one that uses collections on other shards."""
    router, body = request.node, await with_default_collation(request.body, placement)
    request = request.rewritten(body)
    query = router.contexts.of(request)
    context, env = query.open(body.get("collation"))
    name = body["aggregate"]
    ns = f"{request.db}.{name if type(name) is str else '$cmd.aggregate'}"
    compiled = compile_request(router.contexts, router.routing, context, body)
    shards = target_shards(query, placement, compiled, body)
    if (
        isinstance(placement, ChunkMap)
        and _is_whole(shards, compiled, body["pipeline"])
        and body.get("explain") is not True
    ):
        return await router.forwarder.forward_to(request, shards[0], placement, opens_cursor=True)
    own_arguments(request)
    if isinstance(placement, ChunkMap):  # the shards see only their part of the pipeline
        check_metadata(compiled)
    passthrough = Passthrough.of(request)
    if body.get("explain"):
        return await explain(request, placement, "queryPlanner")
    if "cursor" not in body:
        raise MongoError(
            Code.FAILED_TO_PARSE,
            "The 'cursor' option is required, except for aggregate with the explain argument",
        )
    size = batch_size_of(body.get("cursor", {}))
    ports = router.pipeline_ports(passthrough)
    if body.get("collation"):
        await check_view_collations(ports, compiled)
    if compiled.writes is not None:
        check_output_read_concern(request.generic.read_concern.get("level"), compiled.writes.name)
        if not size:  # the first getMore runs it
            await ports.check_output(compiled.writes)
    split = split_for(placement, compiled)
    run = ports.start(split.merger, env)
    shape_hash = hash_of(shape_of_command(body, body["$db"]))
    batches = await open_pipeline(
        ports, body, placement, shards, split, run, shape_hash, encodes=True
    )
    return await first_batch(request, RoutedSource(ports, batches), ns, size)


def _is_whole(shards: list[str], compiled: Pipeline, spec: list[Any]) -> bool:
    """Return whether one shard runs all of a pipeline on a sharded collection."""
    return len(shards) == 1 and not compiled.foreign and not uses_synonyms(spec)


async def explain(
    request: Request[Router], placement: ChunkMap | ShardTarget, verbosity: str
) -> Document:
    """Explain a split pipeline: the plan of each shard, and the work of the router's stages."""
    router, body = request.node, await with_default_collation(request.body, placement)
    passthrough = Passthrough.of(request.rewritten(body))
    query = passthrough.query
    context, env = query.open(body.get("collation"))
    compiled = compile_request(router.contexts, router.routing, context, body)
    split = split_for(placement, compiled)
    shards = target_shards(query, placement, compiled, body)
    shape_hash = hash_of(shape_of_command(body, body["$db"]))
    inner, report = shard_command(body, split, shape_hash), Report(passthrough.op.elapsed_ms)
    if is_whole := isinstance(placement, ChunkMap) and _is_whole(
        shards, compiled, body["pipeline"]
    ):
        inner |= {"pipeline": body["pipeline"], "fromRouter": False}
    parts: Document = {}
    for shard in shards:
        routed = placement.routed(shard) if isinstance(placement, ChunkMap) else placement.routed
        reply = await passthrough.run(
            await router.routing.shard(shard),
            body["$db"],
            {"explain": inner, "verbosity": verbosity},
            routed,
        )
        parts[shard] = {"host": router.routing.host_of(shard), **without_times(reply)}
    explained = {
        "shards": parts,
        "serverInfo": server_info(router.host),
        **shared_fields(parts),
        "command": {name: value for name, value in body.items() if name != "lsid"},
    }
    if is_whole:
        return within_size_limit({"splitPipeline": None, **explained})
    ports = router.pipeline_ports(passthrough)
    key = None if compiled.writes is None else await ports.check_output(compiled.writes)
    join = await ShardJoin.of(ports, body, split)
    if verbosity != "queryPlanner" and split.merger.stages:
        run = replace(ports.start(split.merger, env), report=report)
        async for _ in await open_pipeline(ports, body, placement, shards, split, run, shape_hash):
            pass
    merging = [*map(report.describe, split.merger.stages)] if join is None else join.explain(report)
    if key is not None and len(key.fields) > 1:  # the default depends on the target's shard key
        merging[-1]["$merge"]["on"] = list(key.fields)
    return within_size_limit(
        {"mergeType": "router", "splitPipeline": split.explain(merging), **explained}
    )
