"""The `getMore` and `killCursors` commands."""

from __future__ import annotations

import weakref
from typing import cast

from bson.int64 import Int64

from psdb_base.errors import Code, MongoError
from psdb_server.arguments.namespaces import check_collection_name
from psdb_server.dispatch.command import RawReply, Reply, Request, bind
from psdb_server.dispatch.replies import cursor_elements
from psdb_server.sessions.cursors import AwaitSource, Cursor
from psdb_shardsvr.change_streams.stream import ChangeStreamSource
from psdb_shardsvr.commands.queries.change_stream import stream_error, stream_reply
from psdb_shardsvr.member import Member
from psdb_shardsvr.reads.tailing import AWAIT_MS_DEFAULT
from psdb_shardsvr.transactions.snapshot_reads import time_of


async def get_more(request: Request[Member]) -> Reply:
    """Return the next batch of a cursor."""
    node = request.node
    name = check_collection_name(request.db, request.args["collection"])
    request.op.ns = f"{request.db}.{name}"
    cursor = node.cursors.checkout(
        int(request.target),
        request.op.ns,
        request.generic.lsid,
        request.op,
        request.generic.txn_number,
        is_routed=node.identity.is_shard,
    )
    if request.body.get("maxTimeMS") is not None and not cursor.await_data:
        node.cursors.checkin(cursor)
        raise MongoError(
            Code.BAD_VALUE, "cannot set maxTimeMS on getMore command for a non-awaitData cursor"
        )
    request.op.committed = cursor.committed
    request.op.snapshot = cursor.snapshot
    request.op.origin = cursor.command
    execution = None if cursor.execution is None else cursor.execution()
    if execution is not None:
        request.op.resume(execution)
    at = time_of(request.op)
    streams = isinstance(cursor.source, ChangeStreamSource)
    try:
        if node.fail_points.active:
            node.fail_points.on_get_more(
                request.connection, request.op.ns, has_time_limit=cursor.seconds_left is not None
            )
        if execution is not None and "find" in cursor.command:
            execution.node.check_indexes(execution.query)
        request.op.acquisition, request.op.has_effect = cursor.acquisition, True
        batch = await _next_batch(request, cursor)
        request.op.check()  # do not return results if the operation was killed meanwhile
    except MongoError as error:
        await node.cursors.end(cursor)
        if streams:
            raise stream_error(error, "Executor error during getMore") from error
        raise
    except BaseException:
        await node.cursors.end(cursor)
        raise
    node.cursors.checkin(cursor)
    request.op.cursor_id = cursor.id
    if (cursor.command.get("readConcern") or {}).get("level") == "linearizable":
        await request.node.read_concern.linearize()
    request.op.returned = len(batch)
    if request.op.execution is not None:  # the plan may have started in this batch
        cursor.execution = weakref.ref(request.op.execution)
    if isinstance(cursor.source, ChangeStreamSource):
        size = request.args.get("batchSize") or 0
        return await stream_reply(node, cursor, batch, b"nextBatch", size)
    if cursor.exhausted:
        await node.cursors.end(cursor)
        return RawReply(cursor_elements(0, cursor.ns, batch, b"nextBatch", at=at))
    return RawReply(cursor_elements(cursor.id, cursor.ns, batch, b"nextBatch", at=at))


async def _next_batch(request: Request[Member], cursor: Cursor) -> list[bytes]:
    """Fetch a batch. An `awaitData` cursor at its end waits for new documents."""
    op, size = request.op, request.args.get("batchSize", 0)
    if not cursor.await_data:
        if cursor.seconds_left is not None:
            op.limit_seconds(cursor.seconds_left)
        batch = await cursor.batch(op, size)
        cursor.seconds_left = op.remaining_seconds()
        return batch
    op.deadline = None  # here `maxTimeMS` limits the wait, not the work
    left = request.generic.max_time_ms or AWAIT_MS_DEFAULT
    end = op.elapsed_ms() + left
    source = cast("AwaitSource", cursor.source)
    batch = await cursor.batch(op, size)
    while not batch and await op.idle(source.wait(op, end - op.elapsed_ms())):
        batch = await cursor.batch(op, size)
    return batch


async def kill_cursors(request: Request[Member]) -> Reply:
    """Close cursors."""
    check_collection_name(request.db, request.target)
    killed: list[Int64] = []
    not_found: list[Int64] = []
    for value in request.args["cursors"]:
        found = await request.node.cursors.kill(int(value))
        (killed if found else not_found).append(Int64(value))
    return {
        "cursorsKilled": killed,
        "cursorsNotFound": not_found,
        "cursorsAlive": [],
        "cursorsUnknown": [],
    }


COMMANDS = (bind("getMore", get_more), bind("killCursors", kill_cursors))
