"""Opening a cursor, for every command that replies with one."""

from __future__ import annotations

import weakref

from psdb_base.encoding.document_arrays import joined
from psdb_base.scheduling.large_requests import retained
from psdb_base.scheduling.pausing import pace, pausable
from psdb_server.dispatch.command import Request
from psdb_server.dispatch.replies import cursor_elements
from psdb_server.sessions.cursors import Cursor, CursorSource, ListSource


async def open_cursor(
    request: Request,
    ns: str,
    source: CursorSource,
    size: int,
    *,
    is_last: bool = False,
    is_stream: bool = False,
) -> tuple[Cursor, list[bytes]]:
    """Return a cursor over a source, and its first `size` documents.

    The cursor is closed and has the id 0 if that batch `is_last` or exhausts the source.
    Otherwise it inherits the request's session, snapshot and time limit. The cursor of a change
    stream always opens, because its reply decides when it ends.
    """
    op, cursor = request.op, Cursor(ns, source, request.generic.lsid)
    try:
        batch = await cursor.batch(op, size) if size else []
    except BaseException:
        await source.close()
        raise
    if is_last or (size and cursor.exhausted and not is_stream):
        await source.close()
        return cursor, batch
    cursor.command, cursor.operands = request.body, retained()
    cursor.txn_number, cursor.committed = request.generic.transaction, op.committed
    cursor.no_timeout = bool(request.body.get("noCursorTimeout"))
    cursor.execution = None if op.execution is None else weakref.ref(op.execution)
    cursor.acquisition = op.acquisition
    cursor.memory = request.node.cursors.memory
    try:
        if size:  # otherwise the query has not started
            await cursor.memory.settle(cursor, op)
    except BaseException:
        await cursor.close()
        raise
    cursor.snapshot, cursor.seconds_left = op.snapshot, op.remaining_seconds()
    if op.snapshot is not None:
        op.snapshot.pin()
    request.node.cursors.register(cursor)
    op.cursor_id = cursor.id
    return cursor, batch


@pausable
async def listing(request: Request, ns: str, rows: list[bytes], size: int) -> bytes:
    """Return the `cursor` element of a reply whose documents are all known."""
    cursor, batch = await open_cursor(request, ns, ListSource(rows), size)
    pace(len(batch))
    return joined(cursor_elements(cursor.id, ns, batch, b"firstBatch"))
