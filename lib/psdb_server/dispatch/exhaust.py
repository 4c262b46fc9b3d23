"""Exhaust cursors: a single `getMore` that streams all remaining batches.

A client that sets the exhaustAllowed flag receives further batches without requesting them (the
drivers' OP_MSG specification). The server produces each batch by running an ordinary `getMore`.
"""

from __future__ import annotations

import struct
from collections.abc import AsyncIterator, Awaitable, Callable
from typing import Final

from msgspec.structs import replace

from psdb_server.dispatch.replies import cursor_id_of
from psdb_wire.connection import Connection
from psdb_wire.frames import EXHAUST_ALLOWED, MORE_TO_COME, Message

_FLAGS_AT: Final = 16
_UINT32: Final = struct.Struct("<I")


def single(message: Message) -> Message:
    """Return a copy of the message without the exhaustAllowed flag."""
    flags = message.flags & ~EXHAUST_ALLOWED
    raw = message.raw
    raw = raw[:_FLAGS_AT] + _UINT32.pack(flags) + raw[_FLAGS_AT + 4 :]
    return replace(message, flags=flags, raw=raw)


def _with_more_to_come(reply: bytes) -> bytes:
    flags = _UINT32.unpack_from(reply, _FLAGS_AT)[0] | MORE_TO_COME
    return b"".join((reply[:_FLAGS_AT], _UINT32.pack(flags), reply[_FLAGS_AT + 4 :]))


async def batches(
    connection: Connection,
    next_batch: Callable[[], Awaitable[bytes]],
    close_cursor: Callable[[int], Awaitable[None]],
) -> AsyncIterator[bytes]:
    """Yield replies until the cursor is exhausted, setting moreToCome on all but the last.

    Args:
        connection: The client's connection. The cursor is closed if the client disconnects.
        next_batch: Runs one `getMore` and returns its reply.
        close_cursor: Closes a cursor, given its id.
    """
    open_id = 0
    try:
        while True:
            reply = await next_batch()
            if not reply:  # the connection was closed
                return
            open_id = cursor_id_of(reply) or 0
            if open_id and connection.closed:
                return
            pending = [_with_more_to_come(reply) if open_id else reply]
            del reply  # a slow client suspends this frame for long
            yield pending.pop()
            if not open_id:
                return
    finally:
        if open_id:
            await close_cursor(open_id)
