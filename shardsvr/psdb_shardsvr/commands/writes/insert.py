"""The `insert` command."""

from __future__ import annotations

from psdb_server.arguments.writes import check_batch_size, raw_documents
from psdb_server.dispatch.command import Reply, Request, bind
from psdb_shardsvr.commands.targets import name_of
from psdb_shardsvr.member import Member
from psdb_shardsvr.reads import buckets
from psdb_shardsvr.writes.inserts import InsertRun, insert_reply
from psdb_store.records.collection import Collection


async def insert(request: Request[Member]) -> Reply:
    """Insert documents. An ordered batch stops at its first error."""
    measurements = buckets.time_series_of(request.node.collections, request)
    if measurements is not None:
        return await _insert_buckets(request, measurements)
    name = name_of(request)
    args = request.args
    raws = raw_documents(request.message, "documents")
    check_batch_size(len(raws))
    writer = request.node.writers.for_request(request)
    run = InsertRun(request.node.inserts, request, name, writer, args.get("ordered", True))
    await run.run(raws)
    request.node.operations.counters.attempted("insert", run.done)
    request.node.operations.counters.inserted(run.count)
    return insert_reply(run.count, run.errors) | run.writer.retried()


async def _insert_buckets(request: Request[Member], collection: Collection) -> Reply:
    """Insert the measurements of buckets; the reply counts buckets."""
    raws = raw_documents(request.message, "documents")
    check_batch_size(len(raws))
    options = collection.options["timeseries"]
    rows = [row for raw in raws for row in buckets.unpacked(raw, options)]
    writer = request.node.writers.for_request(request)
    run = InsertRun(request.node.inserts, request, collection.name, writer, ordered=True)
    await run.run(rows)
    request.node.operations.counters.attempted("insert", run.done)
    request.node.operations.counters.inserted(run.count)
    if run.errors:
        return insert_reply(0, [(0, run.errors[0][1])])
    return {"n": len(raws)}


COMMANDS = (bind("insert", insert),)
