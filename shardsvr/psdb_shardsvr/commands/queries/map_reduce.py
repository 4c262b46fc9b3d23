"""The `mapReduce` command, which runs JavaScript map and reduce functions over a collection."""

from __future__ import annotations

from functools import partial

from psdb_base.documents.values import Document
from psdb_base.errors import MongoError
from psdb_server.arguments.namespaces import check_collection_name
from psdb_server.dispatch.command import Reply, Request, bind
from psdb_server.execution.map_reduce import (
    Job,
    Output,
    parse_output,
    pipeline_of,
    pruning,
    write_results,
)
from psdb_shardsvr.catalog.collections import not_on_view
from psdb_shardsvr.commands.queries.aggregation import Aggregation
from psdb_shardsvr.member import Member


async def map_reduce(request: Request[Member]) -> Reply:
    """Run the functions and return or write the results."""
    args, member = request.args, request.node
    name = check_collection_name(request.db, request.target)
    output = parse_output(args["out"], request.db)
    output.check_unsharded()
    scripts = member.scripts()
    if scripts is None:
        raise MongoError(
            31264, "Cannot run server-side javascript without the javascript engine enabled"
        )
    collection = member.collections.latest(request.op, request.db, name)
    if collection is not None and collection.is_view:
        raise not_on_view(collection)
    options: Document = {
        name: args[name] for name in ("bypassDocumentValidation", "collation") if args.get(name)
    }
    scripts.load_stored(member.catalog.stored_functions(request.db))
    stages = pipeline_of(args) + pruning(args, scripts, request.op)
    source = Aggregation(request, name, stages, options)
    collation = source.pipeline.context.expressions.collation
    job = Job(scripts, request.op, args, collation)
    if output.kind == "inline":
        await job.take_all(source.run())
        return {"results": [result async for batch in job.results() for result in batch]}
    member.write_admission.check_primary()
    return await member.write_layers.write_through(
        request, partial(_write, source, job, output), replaces=output.kind == "replace"
    )


async def _write(source: Aggregation, job: Job, output: Output) -> Reply:
    """Run the job, write its results and return their location."""
    await job.take_all(source.run())
    return await write_results(job, output, source.ports, source.env)


COMMANDS = (bind("mapReduce", map_reduce),)
