"""`find`, `count` and `distinct` on views, each rewritten as an equivalent pipeline."""

from __future__ import annotations

from typing import Any, Final

from psdb_base.errors import Code, MongoError
from psdb_base.values import Document
from psdb_query.filters import compile_filter
from psdb_query.projections.parse import parse_projection
from psdb_query.stages.ports import Batch
from psdb_server.arguments.numbers import count_limit
from psdb_server.dispatch.command import Request
from psdb_shardsvr.commands.queries.aggregation import Aggregation, PipelineSource
from psdb_shardsvr.member import Member
from psdb_store.records.collection import Collection

_NOT_ON_VIEWS: Final = (
    "allowPartialResults",
    "awaitData",
    "max",
    "min",
    "noCursorTimeout",
    "returnKey",
    "showRecordId",
    "tailable",
)


def _check_options(args: Document) -> None:
    """Raise InvalidPipelineOperator (168) for `find` options that a pipeline cannot express."""
    for name in _NOT_ON_VIEWS:
        if args.get(name):
            raise MongoError(
                Code.INVALID_PIPELINE_OPERATOR, f"Option {name} not supported in aggregation."
            )
    if "$natural" in args.get("sort", {}):
        raise MongoError(
            Code.INVALID_PIPELINE_OPERATOR, "Sort option $natural not supported in aggregation."
        )
    if args.get("singleBatch") and args.get("limit") != 1:
        raise MongoError(
            Code.INVALID_PIPELINE_OPERATOR, "Option singleBatch not supported in aggregation."
        )


def open_find(request: Request[Member], view: Collection) -> PipelineSource:
    """Open the source of a find on a view."""
    args = request.args
    _check_options(args)
    if "collation" in args:
        # A mistake in the query is reported before a collation that the view rejects.
        context = request.node.contexts.context(None, args.get("let"), scripts=True)
        compile_filter(args.get("filter", {}), context)
        if args.get("projection"):
            parse_projection(args["projection"], context, find=True, has_filter=True)
    spec: list[Any] = []
    if args.get("filter"):
        spec.append({"$match": args["filter"]})
    if args.get("sort"):
        spec.append({"$sort": args["sort"]})
    if args.get("skip"):
        spec.append({"$skip": args["skip"]})
    if args.get("limit"):
        spec.append({"$limit": args["limit"]})
    if args.get("projection"):
        spec.append({"$project": args["projection"]})
    options: Document = {key: args[key] for key in ("collation", "let", "hint") if key in args}
    aggregation = Aggregation(request, view.name, spec, options)
    return PipelineSource(aggregation)


async def count(request: Request[Member], view: Collection) -> int:
    """Count the documents of a view that a query matches, within skip and limit."""
    args = request.args
    limit = count_limit(args)
    spec: list[Any] = [{"$match": args.get("query", {})}]
    if args.get("skip"):
        spec.append({"$skip": args["skip"]})
    if limit:
        spec.append({"$limit": limit})
    rows = await _documents(request, view, [*spec, {"$count": "n"}])
    total: int = rows[0]["n"] if rows else 0
    return total


async def matching(request: Request[Member], view: Collection) -> Batch:
    """Return the documents of a view that a `query` matches."""
    return await _documents(request, view, [{"$match": request.args.get("query", {})}])


async def _documents(request: Request[Member], view: Collection, spec: list[Any]) -> Batch:
    args = request.args
    options: Document = {key: args[key] for key in ("collation", "hint") if key in args}
    aggregation = Aggregation(request, view.name, spec, options)
    documents: Batch = []
    async for batch in aggregation.run():
        documents += batch
    return documents
