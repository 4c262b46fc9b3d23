"""The `count` and `distinct` commands."""

from __future__ import annotations

from contextlib import aclosing
from typing import Any

from bson.int64 import Int64

from psdb_base.documents import order, paths
from psdb_base.encoding import bson_codec
from psdb_base.errors import MongoError
from psdb_base.limits import DOCUMENT_BYTES_MAX
from psdb_base.scheduling.paced_sort import paced_sorted
from psdb_base.scheduling.pausing import BYTES_PER_STEP, pace, paced, pausable
from psdb_query import columnar
from psdb_query.filters import compile_filter
from psdb_query.filters.restricted import reject_near
from psdb_query.stages.model import NOTHING
from psdb_query.stages.series.packing import COUNT_MAX
from psdb_server.arguments.natural_order import natural_direction
from psdb_server.arguments.numbers import count_limit
from psdb_server.dispatch.command import RawReply, Reply, Request, bind
from psdb_server.dispatch.operations import Operation
from psdb_server.dispatch.replies import document_elements
from psdb_shardsvr.catalog.collections import check_no_text
from psdb_shardsvr.catalog.query_settings import apply_query_settings
from psdb_shardsvr.commands.queries import views
from psdb_shardsvr.commands.queries.sources import source_of
from psdb_shardsvr.commands.targets import find_collection
from psdb_shardsvr.member import Member
from psdb_shardsvr.pipelines.column_source import ColumnSource
from psdb_shardsvr.planning.distinct_values import values_at
from psdb_shardsvr.planning.nodes import reads_index_keys
from psdb_shardsvr.reads import buckets, oplog
from psdb_shardsvr.reads.access_rules import plan_read
from psdb_shardsvr.reads.read import Read
from psdb_shardsvr.reads.read_plan import ReadPlan
from psdb_shardsvr.replication.oplog.local_collections import is_log
from psdb_shardsvr.transactions.snapshot_reads import time_of
from psdb_store.records.collection import Collection
from psdb_store.records.record import documents_of


@pausable
def query_plan(request: Request[Member], collection: Collection) -> ReadPlan:
    """Plan the `query` of a count or distinct."""
    args, member = request.args, request.node
    collation = args.get("collation") or collection.options.get("collation")
    context, env = member.contexts.of(request).open(collation)
    if collection.is_timeseries:
        reject_near(args.get("query"))
    else:  # MongoDB provides these variables only on views and time series
        env.pop("USER_ROLES", None)
        env.pop("CLUSTER_TIME", None)
        if request.command.name == "distinct":
            env.pop("NOW", None)
    read = Read(context, env, args.get("query", {}), hint=args.get("hint"))
    if request.command.name == "distinct":
        read.options["distinct"] = args["key"]
        # The keys of an index have a null for a missing field, and the documents do not.
        indexes = collection.indexes.values()
        read.is_unordered = all(args["key"] not in index.key_pattern for index in indexes)
    else:
        read.is_unordered = not args.get("limit")
        read.options["count"], read.needed = True, NOTHING
    return plan_read(source_of(request, collection), read)


@pausable
async def count(request: Request[Member]) -> Reply:
    """Count the documents a query matches, within skip and limit."""
    args = request.args
    measurements = buckets.time_series_of(request.node.collections, request)
    if measurements is not None:  # an estimate, which assumes that every bucket is full
        total = request.node.collections.state_of(request.op, measurements).count
        return {"n": -(-total // COUNT_MAX)}
    collection = find_collection(request)
    natural_direction(args.get("hint"))  # reject an invalid hint even if no plan is made
    limit, skip = count_limit(args), args.get("skip", 0)
    if collection is None:
        compile_filter(args.get("query", {}), request.node.contexts.of(request).compiling(None))
        return {"n": 0}
    is_whole_log = is_log(collection) and not any(map(args.get, ("collation", "hint", "query")))
    if is_whole_log and not limit and request.op.optimizations.attempts("oplogShortcuts"):
        member = request.node
        total = await oplog.count_documents(member.engine, member.parameters.version, request.op)
    elif collection.is_view or is_log(collection):
        return await _on_view(request, collection)
    else:
        plan = query_plan(request, collection).open()
        total = await _count_matching(plan, limit and skip + limit)
    total = max(0, total - skip)
    if limit:
        total = min(total, limit)
    return {"n": total if total < 2**31 else Int64(total)}


@pausable
async def _count_matching(plan: ReadPlan, enough: int) -> int:
    if plan.access is None:
        return len(plan.found)
    total, columns, op = 0, ColumnSource(plan), plan.source.op
    if not enough and columns.is_cached:
        return sum([len(batch) async for batch in columns.batches(lambda: op)])
    async with aclosing(plan.batches(lambda: op)) as batches:
        async for records in batches:
            if (total := total + len(records)) >= enough > 0:
                break
    return total


@pausable
async def distinct(request: Request[Member]) -> Reply:
    """Return the distinct values of a field, in order."""
    args = request.args
    key = args["key"]
    if "\x00" in key:
        raise MongoError(31032, "Key field cannot contain an embedded null byte")
    apply_query_settings(request.node.settings, request)
    collection = find_collection(request)
    if collection is None:
        context = request.node.contexts.of(request).compiling(None)
        check_no_text(compile_filter(args.get("query", {}), context), request.op.ns)
        return {"values": []}
    if collection.is_view or is_log(collection):
        return await _on_view(request, collection)
    found = await _distinct_values(query_plan(request, collection).open(), key)
    raw = bson_codec.encode({"values": [found[each] for each in paced(paced_sorted(found))]})
    pace(len(raw) // BYTES_PER_STEP)
    if len(raw) > DOCUMENT_BYTES_MAX:
        raise MongoError(17217, "distinct too big, 16mb cap")
    at = time_of(request.op)
    return RawReply(raw[4:-1] + (b"" if at is None else document_elements({"atClusterTime": at})))


@pausable
async def _distinct_values(plan: ReadPlan, key: str) -> dict[bytes, Any]:
    """Return the distinct values by their keys."""
    found, op, collation = dict[bytes, Any](), plan.source.op, plan.read.context.collation
    as_keys = plan.access is not None and reads_index_keys(plan.access.winner)
    if plan.access and not as_keys and await (columns := ColumnSource(plan)).is_large(op):
        await _collect_columns(found, columns, key, collation, op)
    async for records in plan.batches(lambda: op):
        _collect(found, documents_of(records), key, collation, as_keys=as_keys)
    return found


@pausable
async def _collect_columns(
    found: dict[bytes, Any], source: ColumnSource, key: str, collation: Any, op: Operation
) -> None:
    parts = paths.split(key)
    async for batch in source.batches(lambda: op):
        values = columnar.fallback.attempt(columnar.distinct.values_in, batch, parts, collation)
        if values is None:
            _collect(found, batch.values(frozenset(parts[:1])), key, collation)
        for value in paced(values or ()):
            found.setdefault(order.key(value, collation), value)


async def _on_view(request: Request[Member], view: Collection) -> Reply:
    """Run the command as a pipeline. For a view, `ok` is an integer, as in MongoDB."""
    reply = await views.answer(request, view)
    return RawReply(document_elements({**reply, "ok": 1}), has_ok=True) if view.is_view else reply


@pausable
def _collect(
    found: dict[bytes, Any], documents: Any, key: str, collation: Any, *, as_keys: bool = False
) -> None:
    """Add the documents' values at `key`, unwinding arrays by one level.

    Of one document's values that are equal under a collation, the lowest without it is kept.
    """
    parts = paths.split(key)
    for document in documents:
        values = values_at(document, parts, as_keys=as_keys)
        if len(values) > 1 and collation is not None:
            values = paced_sorted(values, order.key)
        for item in paced(values):
            found.setdefault(order.key(item, collation), item)


COMMANDS = (bind("count", count), bind("distinct", distinct))
