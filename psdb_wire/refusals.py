"""Refused connections, which stay open just long enough to give another server the reason.

A client sees only that its connection closes, as with MongoDB. That is also what the proxy of a
lost member does. Before a forced reconfiguration, a member must distinguish the two, because a
server at its limit still has writes to lose.
"""

from __future__ import annotations

import asyncio
from contextlib import suppress
from typing import Final

from psdb_base.encoding.bson_codec import decode, encode
from psdb_base.errors import Code, MongoError
from psdb_wire.frames import FrameReader, build_op_msg, parse

REASON: Final = "connection closed by a server that is at its limit of connections"
_REPLY: Final = encode({"ok": 0.0, "errmsg": REASON, "code": int(Code.HOST_UNREACHABLE)})
_HELD_MAX: Final = 8
_HELD_SECONDS: Final = 0.5
_GREETING_BYTES_MAX: Final = 4096


class Refusals:
    """The latest refused connections whose greeting has not arrived, oldest first."""

    def __init__(self) -> None:
        self._held: dict[asyncio.Transport, FrameReader] = {}
        self._is_closed = False

    def add(self, transport: asyncio.Transport) -> None:
        if self._is_closed:
            transport.close()
            return
        if len(self._held) == _HELD_MAX:
            self._close(next(iter(self._held)))
        self._held[transport] = FrameReader(_GREETING_BYTES_MAX)
        asyncio.get_running_loop().call_later(_HELD_SECONDS, self._close, transport)

    def feed(self, transport: asyncio.Transport, data: bytes) -> None:
        """Close a held connection at its first message, after a reply if a server has sent it."""
        if (reader := self._held.get(transport)) is None:
            return
        with suppress(MongoError):
            if not (messages := reader.feed(data)):
                return
            greeting = parse(messages[0])
            if "internalClient" in decode(greeting.body):
                transport.write(build_op_msg(0, greeting.request_id, _REPLY))
        self._close(transport)

    def close(self) -> None:
        self._is_closed = True
        for transport in list(self._held):
            self._close(transport)

    def _close(self, transport: asyncio.Transport) -> None:
        if self._held.pop(transport, None) is not None:
            transport.close()
