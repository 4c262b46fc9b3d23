"""`mapReduce` of what is on several shards: gathered, mapped and reduced by the router."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from psdb_base.errors import MongoError
from psdb_base.values import Document
from psdb_router.catalog.chunk_map import ChunkMap
from psdb_router.reads import queries
from psdb_router.reads.aggregation import RouterPorts, run_pipeline
from psdb_router.servers.passthrough import Passthrough
from psdb_router.servers.requests import router_of
from psdb_server.arguments.fields import FieldSet
from psdb_server.arguments.generic import GENERIC_FIELDS
from psdb_server.execution.map_reduce import (
    FIELDS,
    Job,
    Output,
    parse_output,
    pipeline_of,
    write_results,
)

if TYPE_CHECKING:
    from psdb_router.catalog.routing_table import Target
    from psdb_server.dispatch.command import Request
    from psdb_server.dispatch.operations import Operation

_FIELDS: Final = FieldSet("mapReduce", FIELDS)
_OTHERS: Final = GENERIC_FIELDS | {"mapReduce"}


async def map_reduce(request: Request, found: ChunkMap | Target) -> Document:
    """Run the functions and return or write the results."""
    router, body, db, name = router_of(request), request.body, request.db, request.target
    args = _FIELDS.parse(body, _OTHERS)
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
    if isinstance(found, ChunkMap) and "defaultCollation" in found.row:
        source.setdefault("collation", found.row["defaultCollation"])
    ports = RouterPorts(router, Passthrough(request.connection, source, request.op))
    return await _run(ports, source, args, output, request.op)


async def _run(
    ports: RouterPorts, source: Document, args: Document, output: Output, op: Operation
) -> Document:
    scripts = ports.router.scripts()
    if scripts is None:
        raise MongoError(
            31264, "Cannot run server-side javascript without the javascript engine enabled"
        )
    context, env = queries.context_of(ports.router, source)
    job = Job(scripts, op, args, context.collation)
    await job.take_all(run_pipeline(ports, source))
    if output.kind == "inline":
        return {"results": [one async for batch in job.results() for one in batch]}
    return await write_results(job, output, ports, env)
