"""Client-side helpers for running commands, and a channel to a server in the same process.

`LocalChannel` has the interface of `ConnectionPool`: it takes whole OP_MSG messages and returns
whole replies. Transport failures raise HostUnreachable (6) or NetworkTimeout (89). After either,
the request may or may not have taken effect.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from typing import Any, Final

from bson.objectid import ObjectId

from psdb_base.codes import Code
from psdb_base.documents.values import Document
from psdb_base.encoding.bson_codec import decode, encode
from psdb_base.errors import MongoError
from psdb_wire.connection import Connection, Handler
from psdb_wire.frames import MORE_TO_COME, build_op_msg, parse
from psdb_wire.states import PeerKind

_FLAGS_OFFSET: Final = 16
_ERROR_FIELDS: Final = frozenset(
    {"$clusterTime", "code", "codeName", "errmsg", "errorLabels", "ok", "operationTime"}
)
"""Reply fields omitted from `MongoError.extra`: standard error fields and per-hop timestamps."""


def check_reply(reply: Document) -> Document:
    """Return a successful reply, or raise the MongoError that a failed one describes."""
    if reply.get("ok") == 1:
        return reply
    raise error_of(reply)


def error_of(reply: Document) -> MongoError:
    """Convert an error reply to a MongoError."""
    code = reply.get("code", Code.UNKNOWN_ERROR)
    extra = {name: value for name, value in reply.items() if name not in _ERROR_FIELDS}
    return MongoError(
        code if isinstance(code, int) else Code.UNKNOWN_ERROR,
        str(reply.get("errmsg", "")),
        labels=tuple(reply.get("errorLabels", ())),
        extra=extra,
    )


async def run_command(
    request: Callable[[bytes], Awaitable[bytes]], request_id: int, db: str, command: Document
) -> Document:
    """Send a command as OP_MSG through `request`; return its reply or raise its error."""
    body = encode({**command, "$db": db})
    reply = await request(build_op_msg(request_id, 0, body))
    return check_reply(decode(parse(reply).body))


class LocalChannel:
    """Passes requests directly to the handler of a server in this process.

    The handler runs in the caller's task, so canceling that task cancels the command, and an
    unhandled exception in the handler propagates from `request`.

    As with a socket pool, each concurrent request has its own connection, and idle connections are
    reused. `next_id` allocates their ids.

    Attributes:
        cluster_id: The sender's cluster, which a connection over a socket names in its handshake.
    """

    cluster_id: ObjectId | None = None

    def __init__(self, handler: Handler, next_id: Callable[[], int]) -> None:
        self._handler = handler
        self._next_id = next_id
        self._idle: list[LocalConnection] = []
        self._busy: dict[int, LocalConnection] = {}
        self._closed = False
        self._last_request_id = 0

    async def request(self, message: bytes, *, timeout_seconds: float | None = None) -> bytes:
        """Pass a whole OP_MSG to the handler; see `ConnectionPool.request`."""
        if self._closed:
            raise MongoError(Code.HOST_UNREACHABLE, "the node in this process was stopped")
        connection = self._idle.pop() if self._idle else LocalConnection(self._next_id())
        self._busy[connection.id] = connection
        connection.cluster_id = self.cluster_id
        try:
            reply = self._handler(connection, parse(message))
            if type(reply) is not bytes and isinstance(reply, Awaitable):
                if timeout_seconds is None:
                    reply = await reply
                else:
                    reply = await _within(reply, timeout_seconds)
        finally:
            if self._busy.pop(connection.id, None) is not None:
                self._idle.append(connection)
        if message[_FLAGS_OFFSET] & MORE_TO_COME:
            return b""
        if type(reply) is bytes:
            return reply
        raise MongoError(Code.PROTOCOL_ERROR, "a single reply was expected")

    async def command(
        self, db: str, command: Document, *, timeout_seconds: float | None = None
    ) -> Document:
        """Run a command; see `ConnectionPool.command`."""
        self._last_request_id = (self._last_request_id + 1) & 0x7FFFFFFF

        def send(message: bytes) -> Awaitable[bytes]:
            return self.request(message, timeout_seconds=timeout_seconds)

        return await run_command(send, self._last_request_id, db, command)

    async def close(self) -> None:
        """Reject further requests. The server sees its connections as lost."""
        self._closed = True
        connections = [*self._idle, *self._busy.values()]
        self._idle.clear()
        self._busy.clear()
        for connection in connections:
            connection.close()


class LocalConnection(Connection):
    """An in-process connection, which has no socket and needs no handshake."""

    def __init__(self, connection_id: int) -> None:
        super().__init__(connection_id)
        self.set_peer_kind(PeerKind.SERVER)


async def _within(reply: Awaitable[Any], seconds: float) -> Any:
    try:
        async with asyncio.timeout(seconds):
            return await reply
    except TimeoutError as error:
        raise MongoError(
            Code.NETWORK_TIMEOUT, f"no reply within {seconds} s from a node in this process"
        ) from error
