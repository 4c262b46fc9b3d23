"""`find`, `count` and `distinct` on views, each rewritten as an equivalent pipeline."""

from __future__ import annotations

from psdb_base.documents.values import Document
from psdb_query.filters import compile_filter
from psdb_query.projections.parse import parse_projection
from psdb_server.dispatch.command import Request
from psdb_server.execution.view_reads import as_aggregate, reply_from
from psdb_shardsvr.commands.queries.aggregation import Aggregation, PipelineSource
from psdb_shardsvr.member import Member
from psdb_store.records.collection import Collection


def open_find(request: Request[Member], view: Collection) -> PipelineSource:
    """Open the source of a find on a view."""
    args, translated = request.args, as_aggregate("find", request.args, view.ns)
    if "collation" in args:
        # A mistake in the query is reported before a collation that the view rejects.
        context = request.node.contexts.of(request).compiling(None)
        compile_filter(args.get("filter", {}), context)
        if args.get("projection"):
            parse_projection(args["projection"], context, find=True, has_filter=True)
    return PipelineSource(Aggregation(request, view.name, translated["pipeline"], translated))


async def answer(request: Request[Member], view: Collection) -> Document:
    """Return the reply to a `count` or a `distinct` on a view."""
    name = request.command.name
    translated = as_aggregate(name, request.args, view.ns)
    aggregation = Aggregation(request, view.name, translated["pipeline"], translated)
    return reply_from(name, [row async for batch in aggregation.run() for row in batch])
