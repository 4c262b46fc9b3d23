"""An outgoing connection to another server, carrying one request at a time."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import Final, cast

from psdb_base.codes import Code
from psdb_base.documents.values import Document
from psdb_base.errors import MongoError
from psdb_base.identifiers.addresses import split_address
from psdb_base.limits import MESSAGE_INTERNAL_BYTES_MAX
from psdb_wire.admission import REPLIES, SMALL_BYTES_MAX
from psdb_wire.budget import Budget, Flow, Ticket
from psdb_wire.connection import CANCELLATION
from psdb_wire.frames import MORE_TO_COME, FrameReader
from psdb_wire.handshake import Handshake
from psdb_wire.identity import WrongServerError
from psdb_world.network.happy_eyeballs import ATTEMPT_DELAY_SECONDS
from psdb_world.network.keepalive import SILENT_SECONDS_MAX, without_timeout
from psdb_world.ports import Network

CONNECT_SECONDS: Final = 10.0
_WITHDRAW_SECONDS: Final = 0.1
_FLAGS_OFFSET: Final = 16


class ClientConnection(asyncio.Protocol):
    """One socket to a server. Calls of `request` must not overlap.

    Attributes:
        replies: Bounds the large replies that the connections of a pool receive at the same time.
            The others wait in their sender's spool.
    """

    def __init__(self, address: str, lost: Callable[[ClientConnection], None]) -> None:
        self.address = address
        self.remote_ip = ""
        self.idle_since = 0.0
        self.generation = 0
        self.command: Document | None = None
        self.closed = False
        self.replies: Budget | None = None
        self._ticket: Ticket | None = None
        self._lost = lost
        self._reader = FrameReader(MESSAGE_INTERNAL_BYTES_MAX)
        self._transport: asyncio.Transport = cast("asyncio.Transport", None)
        self._reply: asyncio.Future[bytes] | None = None

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast("asyncio.Transport", transport)
        self.remote_ip = (transport.get_extra_info("peername") or ("",))[0]

    def data_received(self, data: bytes) -> None:
        """Deliver a complete reply to the waiting request."""
        try:
            messages = self._reader.feed(data)
        except MongoError as error:
            self._fail(error)
            return
        if self._reader.buffered or self._ticket is not None:
            self._control_reading()
        for message in messages:
            waiting, self._reply = self._reply, None
            if waiting is None or waiting.done():
                self.abort()  # unsolicited reply: later ones could not be matched to requests
                return
            waiting.set_result(message)

    def _control_reading(self) -> None:
        size = self._reader.expected
        if size <= SMALL_BYTES_MAX:
            self._release_ticket()
        elif self._ticket is None and self.replies is not None:
            self._ticket = self.replies.request(Flow.of(REPLIES, size), size)
            if not self._ticket.granted.done():
                self._transport.pause_reading()
                self._ticket.granted.add_done_callback(self._resume_reading)

    def _resume_reading(self, _granted: object) -> None:
        if not self.closed:
            self._transport.resume_reading()

    def _release_ticket(self) -> None:
        ticket, self._ticket = self._ticket, None
        if ticket is not None:
            ticket.release()
            ticket.granted.cancel()

    def eof_received(self) -> None:
        """Abort the connection when the server closes its side.

        No reply can arrive now, and unsent data would keep the connection half open.
        """
        self.abort()

    def connection_lost(self, exc: Exception | None) -> None:
        """Fail the request in flight."""
        self.closed = True
        self._release_ticket()
        reason = f": {exc}" if exc else ""
        self._fail(
            MongoError(Code.HOST_UNREACHABLE, f"connection to {self.address} closed{reason}")
        )
        self._lost(self)

    def _fail(self, error: MongoError) -> None:
        waiting, self._reply = self._reply, None
        if waiting is not None and not waiting.done():
            waiting.set_exception(error)
        self.abort()

    def abort(self) -> None:
        """Close immediately, discarding unsent data."""
        self.closed = True
        self._transport.abort()

    def _withdraw(self) -> None:
        if self.closed or self._transport.is_closing() or self.backlog_bytes():
            self.abort()  # an incomplete request never starts
            return
        self.closed = True
        self._transport.write(CANCELLATION)
        self._transport.close()
        # A TLS transport would wait for a silent server to confirm the close.
        asyncio.get_running_loop().call_later(_WITHDRAW_SECONDS, self._transport.abort)

    def push(self, message: bytes) -> None:
        """Send a whole message that expects no reply."""
        self._transport.write(message)

    def backlog_bytes(self) -> int:
        """Return the number of bytes still in the write buffer."""
        return self._transport.get_write_buffer_size()

    async def request(self, message: bytes) -> bytes:
        """Send a whole message and return the whole reply, or b"" if none is expected.

        Canceling the request closes the connection, and interrupts the command on the server.
        """
        if self.closed:
            raise MongoError(Code.HOST_UNREACHABLE, f"connection to {self.address} is closed")
        self._transport.write(message)
        if message[_FLAGS_OFFSET] & MORE_TO_COME:
            return b""
        waiting: asyncio.Future[bytes] = asyncio.get_running_loop().create_future()
        self._reply = waiting
        try:
            if len(message) <= SMALL_BYTES_MAX:
                reply = await waiting
            else:
                with without_timeout(self._transport.get_extra_info("socket")):
                    reply = await waiting
        except asyncio.CancelledError:
            self._withdraw()
            raise
        finally:
            del waiting  # break the cycle future -> exception -> traceback -> frame
        if reply[8:12] != message[4:8]:
            self.abort()
            raise MongoError(
                Code.PROTOCOL_ERROR, f"reply from {self.address} answers another request"
            )
        return reply


async def open_connection(
    network: Network,
    address: str,
    greeting: Handshake,
    lost: Callable[[ClientConnection], None],
    *,
    seconds: float = CONNECT_SECONDS,
    silent_seconds: float = SILENT_SECONDS_MAX,
) -> ClientConnection:
    """Resolve a name, connect and perform the handshake. All links and pools use this function.

    Args:
        address: `host:port`.
        greeting: The handshake to perform.
        lost: Called when the connection is closed.
        seconds: The time limit for each address. The lookup has a limit of its own.
        silent_seconds: The connection fails if sent data stays unacknowledged for this long.

    Raises:
        OSError: The name does not resolve, or the server is unreachable or late.
        MongoError: The connection broke, or either side rejected the handshake.
    """
    host, port = split_address(address)
    others = len(await network.resolver.resolve(host)) - 1
    connection = ClientConnection(address, lost)
    async with asyncio.timeout(seconds + others * ATTEMPT_DELAY_SECONDS):
        await network.connect(host, port, lambda: connection, silent_seconds=silent_seconds)
        try:
            await _greet(connection, greeting)
        except WrongServerError:
            network.resolver.rank(host, connection.remote_ip, first=False)
            raise
    return connection


async def _greet(connection: ClientConnection, greeting: Handshake) -> None:
    exchange = greeting()
    try:
        message = next(exchange)
        while True:
            message = exchange.send(await connection.request(message))
    except StopIteration:
        return
    except BaseException:
        connection.abort()
        raise
