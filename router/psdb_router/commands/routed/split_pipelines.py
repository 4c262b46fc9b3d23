"""`aggregate` and its `explain` for pipelines that are split between the shards and the router."""

from __future__ import annotations

from typing import Any

from msgspec.structs import replace

from psdb_base.documents.values import Document
from psdb_base.errors import Code, MongoError
from psdb_query.pipeline_compiler import compile_pipeline
from psdb_query.pipeline_split import split_pipeline
from psdb_query.query_shapes import ORIGINAL_SHAPE_HASH, hash_of, shape_of_command
from psdb_query.search.synonyms import uses_synonyms
from psdb_query.stages.output import check_output_read_concern
from psdb_router.catalog.chunk_map import ChunkMap
from psdb_router.catalog.routing_table import Target
from psdb_router.passthrough import Passthrough
from psdb_router.pipelines.execution import (
    RoutedSource,
    check_view_collations,
    compile_request,
    open_pipeline,
    target_shards,
)
from psdb_router.reads.batches import first_batch
from psdb_router.reads.collations import with_default_collation
from psdb_router.reads.explain import server_info, shared_fields
from psdb_router.server import Router
from psdb_server.dispatch.command import Request
from psdb_server.execution.scripting import Scripts
from psdb_server.peers.messages import without_times
from psdb_server.sessions.cursors import batch_size_of


async def aggregate(request: Request[Router], placement: ChunkMap | Target) -> Any:
    """Run a pipeline on a sharded collection, or one that uses collections on other shards."""
    router, body = request.node, await with_default_collation(request.body, placement)
    pipeline = body["pipeline"]
    context, env = router.contexts.for_command(body, request.op)
    name = body["aggregate"]
    ns = f"{request.db}.{name if type(name) is str else '$cmd.aggregate'}"
    compiled = compile_request(router.contexts, router.routing, context, body)
    shards = target_shards(router.contexts, placement, compiled, body)
    is_local = len(shards) == 1 and not compiled.foreign and not uses_synonyms(pipeline)
    if isinstance(placement, ChunkMap) and is_local:
        return await router.forwarder.forward_to(request, shards[0], placement, opens_cursor=True)
    passthrough = Passthrough.of(replace(request, body=body))
    if body.get("explain"):
        return await explain(router, passthrough, placement, "queryPlanner")
    if "cursor" not in body:
        raise MongoError(
            Code.FAILED_TO_PARSE,
            "The 'cursor' option is required, except for aggregate with the explain argument",
        )
    size = batch_size_of(body.get("cursor", {}))
    ports = router.pipeline_ports(passthrough)
    if body.get("collation"):
        await check_view_collations(ports, compiled)
    split = split_pipeline(compiled)
    scripts = context.javascript
    if isinstance(scripts, Scripts) and scripts.used and _calls_scripts(split.merger.spec):
        ports.scripts = scripts
    shape_hash = hash_of(shape_of_command(body, body["$db"]))
    batches = await open_pipeline(ports, body, placement, shards, split, env, shape_hash)
    source = RoutedSource(ports, batches)
    if compiled.writes is not None:
        check_output_read_concern(request.generic.read_concern.get("level"), compiled.writes.name)
        size = max(size, 1)
    return await first_batch(router.cursors, request, source, ns, size)


def _calls_scripts(spec: Any) -> bool:
    """Return whether the given stages may call JavaScript."""
    text = repr(spec)
    return any(name in text for name in ("$accumulator", "$function", "$where"))


async def explain(
    router: Router, passthrough: Passthrough, placement: ChunkMap | Target, verbosity: str
) -> Document:
    """Explain a split pipeline: where it is split, and the plan of each shard."""
    body = passthrough.body
    context, _env = router.contexts.for_command(body)
    compiled = compile_pipeline(
        body["pipeline"], context, database=body["$db"], collection=body["aggregate"]
    )
    split = split_pipeline(compiled)
    shards = target_shards(router.contexts, placement, compiled, body)
    inner: Document = {
        "aggregate": body["aggregate"],
        "pipeline": split.shard_pipeline,
        "cursor": {},
        "fromRouter": True,
        ORIGINAL_SHAPE_HASH: hash_of(shape_of_command(body, body["$db"])),
    } | {name: body[name] for name in ("collation", "let", "hint") if name in body}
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
    return {
        "mergeType": "router",
        "splitPipeline": split.explain(),
        "shards": parts,
        "serverInfo": server_info(router.host),
        **shared_fields(parts),
        "command": {name: value for name, value in body.items() if name != "lsid"},
    }
