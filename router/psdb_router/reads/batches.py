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
from psdb_server.dispatch.first_batch import open_cursor
from psdb_server.dispatch.operations import Operation
from psdb_server.sessions.cursors import Cursor, Cursors


async def first_batch(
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
    cursor, batch = await open_cursor(request, ns, source, size, is_last=single)
    cursor.interrupt = interrupt
    return _reply(request.op, cursor, batch, b"firstBatch")


def _reply(op: Operation, cursor: Cursor, batch: list[bytes], name: bytes) -> RawReply:
    """Return a batch, which is partial if the cursor has skipped unreachable shards."""
    partial, at = (
        isinstance(cursor.source, MergedSource) and cursor.source.missing,
        snapshot_time(op),
    )
    return RawReply(
        replies.cursor_elements(cursor.id, cursor.ns, batch, name, partial=partial, at=at)
    )


def snapshot_time(op: Operation) -> Timestamp | None:
    """Return the `atClusterTime` of a snapshot read, or None for any other read."""
    return None if op.snapshot is None else op.snapshot.time


async def next_batch(cursors: Cursors, request: Request) -> RawReply:
    """Answer a getMore on a merged cursor."""
    body, op = request.body, request.op
    op.ns = ns = f"{request.db}.{body.get('collection')}"
    size = at_least(0, body.get("batchSize") or 0, "getMore.batchSize")
    cursor = cursors.checkout(int(body["getMore"]), ns, op.lsid, op, request.generic.transaction)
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
    if cursor.exhausted:
        await cursors.end(cursor)
        cursor.id = 0
    return _reply(op, cursor, batch, b"nextBatch")
