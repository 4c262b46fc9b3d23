"""First and subsequent batches of the cursors that live on the router."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from typing import Any

from bson.timestamp import Timestamp

from psdb_base.errors import Code, MongoError
from psdb_router.reads.merged_cursors import MergedSource
from psdb_server.arguments.numbers import at_least
from psdb_server.dispatch import replies
from psdb_server.dispatch.command import RawReply, Request
from psdb_server.dispatch.operations import Operation
from psdb_server.sessions.cursors import Cursor, Cursors, Source


async def first_batch(
    cursors: Cursors,
    request: Request,
    source: Any,
    ns: str,
    size: int,
    *,
    single: bool = False,
    interrupt: Callable[[], Awaitable[None]] | None = None,
) -> RawReply:
    """Return a source's first batch, and register a cursor if documents remain.

    `interrupt` is called when the cursor is killed, to end a fetch that is waiting.
    """
    op = request.op
    cursor = Cursor(0, ns, source, op.lsid)
    try:
        batch = await cursor.batch(op, size) if size else []
    except BaseException:
        await source.close()
        raise
    cursor_id = 0
    if single or (size and cursor.exhausted):
        await source.close()
    else:
        opened = cursors.register(ns, source, op.lsid)
        opened.pending, opened.returned = cursor.pending, cursor.returned
        opened.command = request.body
        opened.snapshot = op.snapshot
        opened.interrupt = interrupt
        opened.no_timeout = bool(request.body.get("noCursorTimeout", False))
        opened.seconds_left = op.remaining_seconds()
        cursor_id = opened.id
    return RawReply(
        replies.cursor_elements(
            cursor_id, ns, batch, b"firstBatch", partial=_is_partial(source), at=snapshot_time(op)
        )
    )


def snapshot_time(op: Operation) -> Timestamp | None:
    """Return the `atClusterTime` of a snapshot read, or None for any other read."""
    return None if op.snapshot is None else op.snapshot.time


def _is_partial(source: Source) -> bool:
    """Return whether a cursor has skipped unreachable shards."""
    return isinstance(source, MergedSource) and source.missing


async def next_batch(cursors: Cursors, request: Request) -> RawReply:
    """Answer a getMore on a merged cursor."""
    body, op = request.body, request.op
    op.ns = ns = f"{request.db}.{body.get('collection')}"
    size = at_least(0, body.get("batchSize") or 0, "getMore.batchSize")
    cursor = cursors.checkout(int(body["getMore"]), ns, op.lsid, op)
    op.snapshot = cursor.snapshot
    try:
        if body.get("maxTimeMS"):
            raise MongoError(
                Code.BAD_VALUE, "cannot set maxTimeMS on getMore command for a non-awaitData cursor"
            )
        if cursor.seconds_left is not None:
            op.limit_seconds(cursor.seconds_left)
        batch = await cursor.batch(op, int(size))
        op.check()
        cursor.seconds_left = op.remaining_seconds()
    except BaseException:
        await cursors.end(cursor)
        raise
    cursors.checkin(cursor)
    cursor_id = cursor.id
    if cursor.exhausted:
        await cursors.end(cursor)
        cursor_id = 0
    return RawReply(
        replies.cursor_elements(
            cursor_id,
            ns,
            batch,
            b"nextBatch",
            partial=_is_partial(cursor.source),
            at=snapshot_time(op),
        )
    )
