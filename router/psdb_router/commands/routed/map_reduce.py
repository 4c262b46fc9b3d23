"""`mapReduce` across shards: the router reads the input, then maps and reduces it."""

from __future__ import annotations

from psdb_base.collection_definitions import STORED_FUNCTIONS
from psdb_base.documents.values import Document
from psdb_base.errors import Code, MongoError
from psdb_router.catalog.chunk_map import ChunkMap
from psdb_router.catalog.routing_table import ShardTarget
from psdb_router.passthrough import Passthrough, own_arguments
from psdb_router.pipelines.execution import run_pipeline
from psdb_router.reads.collection_options import with_default_collation
from psdb_router.server import Router
from psdb_server.arguments.generic import GENERIC_FIELDS
from psdb_server.auth.grants import Access
from psdb_server.dispatch.command import Request
from psdb_server.execution.map_reduce import (
    Job,
    Output,
    parse_output,
    pipeline_of,
    pruning,
    write_results,
)


async def map_reduce(request: Request[Router], placement: ChunkMap | ShardTarget) -> Document:
    router, body, db, name = request.node, request.body, request.db, request.target
    args = own_arguments(request)
    output = parse_output(args["out"], db)
    if output.kind != "inline":
        _check_target(output, await router.routing.find_latest(output.database, output.collection))
    source: Document = {
        "aggregate": name,
        "pipeline": pipeline_of(args),
        "$db": db,
        **{option: value for option, value in body.items() if option in GENERIC_FIELDS},
    } | {
        option: args[option]
        for option in ("bypassDocumentValidation", "collation")
        if args.get(option)
    }
    source = await with_default_collation(source, placement)
    ports = router.pipeline_ports(Passthrough.of(request.rewritten(source)))
    scripts = router.scripts()
    if scripts is None:
        raise MongoError(
            31264, "Cannot run server-side javascript without the javascript engine enabled"
        )
    context, env = ports.query.open(source.get("collation"))
    if request.op.grants is not None:
        request.op.grants.imply(db, STORED_FUNCTIONS, Access.READ)
    stored = run_pipeline(ports, {"aggregate": STORED_FUNCTIONS, "pipeline": [], "$db": db})
    scripts.load_stored([document async for batch in stored for document in batch])
    job = Job(scripts, request.op, args, context.collation)
    source = source | {"pipeline": source["pipeline"] + pruning(args, scripts, request.op)}
    await job.take_all(run_pipeline(ports, source))
    if output.kind == "inline":
        return {"results": [document async for batch in job.results() for document in batch]}
    return await write_results(job, output, ports, env)


def _check_target(output: Output, placement: ChunkMap | ShardTarget) -> None:
    """Reject a sharded target, unless results are merged into it and `_id` is its shard key."""
    if not isinstance(placement, ChunkMap):
        output.check_unsharded()
        return
    if list(placement.pattern.names) != ["_id"]:
        raise MongoError(
            31313,
            "The mapReduce target collection must either be unsharded or sharded by {_id: 1} or "
            "{_id: 'hashed'}",
        )
    if output.kind == "replace":
        raise MongoError(
            Code.ILLEGAL_OPERATION, f"cannot rename to sharded collection '{placement.ns}'"
        )
