"""`mapReduce` across shards: the router reads the input, then maps and reduces it."""

from __future__ import annotations

from typing import Final

from psdb_base.documents.values import Document
from psdb_base.errors import MongoError
from psdb_router.catalog.chunk_map import ChunkMap
from psdb_router.catalog.routing_table import Target
from psdb_router.passthrough import Passthrough
from psdb_router.pipelines.execution import run_pipeline
from psdb_router.server import Router
from psdb_server.arguments.generic import GENERIC_FIELDS
from psdb_server.dispatch.command import Request
from psdb_server.execution.map_reduce import Job, parse_output, pipeline_of, write_results

_OTHERS: Final = GENERIC_FIELDS | {"mapReduce"}


async def map_reduce(request: Request[Router], placement: ChunkMap | Target) -> Document:
    router, body, db, name = request.node, request.body, request.db, request.target
    args = request.command.field_set.parse(body, _OTHERS)
    output = parse_output(args["out"], db)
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
    if isinstance(placement, ChunkMap) and placement.collation:
        source.setdefault("collation", placement.collation)
    ports = router.pipeline_ports(Passthrough(request.connection, source, request.op))
    scripts = router.scripts()
    if scripts is None:
        raise MongoError(
            31264, "Cannot run server-side javascript without the javascript engine enabled"
        )
    context, env = router.contexts.for_command(source)
    job = Job(scripts, request.op, args, context.collation)
    await job.take_all(run_pipeline(ports, source))
    if output.kind == "inline":
        return {"results": [document async for batch in job.results() for document in batch]}
    return await write_results(job, output, ports, env)
