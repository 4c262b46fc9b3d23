"""The TCP server: accepts connections, dispatches their messages in order, applies backpressure.

Each connection handles one message at a time. Messages that arrive meanwhile wait in a bounded
queue, and reading pauses while it is full. If the client does not read its replies, no further
message is started. Large messages also wait for the server's budget; see `psdb_wire.admission`.

The end of a socket is not a cancellation. A message that has wholly arrived runs to its end, unless
`Server.ends_on_disconnect` declares that its only effect is its reply. Until then the connection
stays registered, so that the limits on connections and on memory still cover it.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import AsyncGenerator, Awaitable, Callable
from types import CoroutineType
from typing import Final, cast

from psdb_base.encoding.bson_codec import encode
from psdb_base.errors import MongoError
from psdb_base.identifiers.addresses import PROBE_ADDRESS
from psdb_base.limits import CONNECTIONS_MAX, PRE_LOGIN_MESSAGE_BYTES_MAX
from psdb_base.scheduling.pausing import pausable
from psdb_wire import compression
from psdb_wire.admission import REPLIES, SMALL_BYTES_MAX, AdmissionControl
from psdb_wire.budget import Flow
from psdb_wire.connection import CANCELLATION, SENT, Connection, Handler, Result, Stream
from psdb_wire.eager_task import EagerTask
from psdb_wire.frames import (
    HEADER_BYTES,
    MORE_TO_COME,
    OP_COMPRESSED,
    OP_MSG,
    FrameReader,
    Message,
    build_op_msg,
    parse,
    replace_ids,
)
from psdb_wire.large_request import LargeRequest, RefusedError
from psdb_wire.rate_limit import RateLimiter
from psdb_wire.refusals import Refusals
from psdb_wire.reply_compression import ReplyCompressor, is_slow
from psdb_wire.spool import Buffer
from psdb_wire.states import (
    CLIENT_EOF,
    CLOSE,
    CLOSED,
    CLOSING,
    DISCONNECT,
    DONE,
    DRAINED,
    DRAINING,
    FINISH,
    IDLE,
    MESSAGE_BYTES,
    START,
    STREAM,
    WAITING,
    PeerKind,
)
from psdb_wire.traffic import Traffic
from psdb_world.futures import shield
from psdb_world.network.tls import indicated_name, keep_unread_data, peer_certificate
from psdb_world.ports import Listener, World

QUEUED_MESSAGES_MAX: Final = 16
"""A connection stops reading from its socket when more messages than this are queued."""
_PIECE_BYTES: Final = 256 * 1024
"""A larger reply is written in pieces, because a transport with TLS hides what it has buffered."""
_PROGRESS_SECONDS: Final = 0.1
_COMPRESSED_LOW_BYTE: Final = OP_COMPRESSED & 0xFF
_WITHOUT_FLAGS: Final = Message(b"", 0, 0, OP_MSG, 0, b"")
"""A placeholder for a message that took the fast path and so was never parsed."""
_HTTP_RESPONSE: Final = (
    b"HTTP/1.0 200 OK\r\nConnection: close\r\nContent-Type: text/plain\r\n"
    b"Content-Length: 85\r\n\r\n"
    b"It looks like you are trying to access MongoDB over HTTP on the native driver port.\r\n"
)


def error_body(error: MongoError) -> bytes:
    """Return the encoded reply document for a message that could not be parsed."""
    return encode(
        {"ok": 0.0, "errmsg": error.message, "code": error.code, "codeName": error.code_name}
    )


class ServerConnection(Connection, asyncio.Protocol):
    """A client connection over a socket.

    Attributes:
        log: A logger bound to this connection's id and address.
    """

    def __init__(self, server: Server, connection_id: int) -> None:
        super().__init__(connection_id)
        self.log = server.log
        self._server = server
        self._handler = server.handler
        self._traffic = server.traffic
        self._reader = FrameReader(self._limit())
        self._transport: asyncio.Transport = cast("asyncio.Transport", None)
        self._write: Callable[[bytes | memoryview], None] = _discard
        self._queue: deque[bytes | MongoError] = deque()
        self._runner: EagerTask | None = None
        self._phase = IDLE
        self._answering: Message | None = None
        self._is_lost = False  # the transport has ended
        self._read_paused = False
        self._write_paused = False
        self._pumping = False
        self._drained: asyncio.Future[None] | None = None
        self._admission = server.admission
        self._large: LargeRequest | None = None  # the current message, until it starts
        self._is_exempt = False  # the incomplete message needs no admission
        self._unsent: Buffer | None = None
        self._progress_due = 0.0

    # -- handler interface --------------------------------------------------------------------

    def set_peer_kind(self, kind: PeerKind = PeerKind.CLIENT) -> None:
        """Record the peer's kind, and adjust the message size limit to it."""
        super().set_peer_kind(kind)
        self._reader.limit = self._limit()

    def _limit(self) -> int:
        """Return the current message size limit."""
        if self._server.enforces_auth and self.account is None and self.kind is not PeerKind.SERVER:
            return PRE_LOGIN_MESSAGE_BYTES_MAX
        return MESSAGE_BYTES[self.kind]

    @property
    def is_active(self) -> bool:
        """Whether a message is being handled."""
        return self._answering is not None

    @property
    def transfer_seconds(self) -> float:
        """The age of the large message that the client is sending or reading, or 0."""
        large = self._large
        buffer = large.buffer if large is not None and large.wants_data else self._unsent
        return 0.0 if buffer is None else asyncio.get_running_loop().time() - buffer.since

    async def wait_to_reply(self, size: int) -> None:
        await self._admission.pacer.turn(Flow.of(REPLIES, size), size)

    def close(self) -> None:
        """Close after the buffered data has been sent."""
        self._phase = self._phase.after[CLOSE]
        if self._unsent is None:  # otherwise `resume_writing` calls this again
            self._shut_down(self._transport.close)

    def abort(self) -> None:
        """Close immediately, discarding unsent data."""
        self._phase = self._phase.after[CLOSE]
        self._release_reply()
        self._shut_down(self._transport.abort)

    def _shut_down(self, end_transport: Callable[[], None]) -> None:
        self._write = _discard
        if not self._is_lost:
            end_transport()
        elif not self.closed:
            asyncio.get_running_loop().call_soon(self._end)  # a transport too reports it later

    def finish(self) -> None:
        """Finish the current message, start no other, then close."""
        self._phase = self._phase.after[FINISH]
        self._queue.clear()
        if self._answering is None or self._large is not None:
            self.close()

    # -- asyncio.Protocol callbacks -----------------------------------------------------------

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """Register the connection, or close it if the server is at one of its limits."""
        self._transport = cast("asyncio.Transport", transport)
        address = transport.get_extra_info("peername")
        if isinstance(address, tuple) and len(address) >= 2:
            self.peer = (str(address[0]), int(address[1]))
            self.own_address = str((transport.get_extra_info("sockname") or ("",))[0])
        if self._server.is_encrypted:
            keep_unread_data(transport)
            self.certificate = peer_certificate(transport)
            self.server_name = indicated_name(transport)
        self.log = self._server.log.bind(
            ctx=self.context, remote=self.peer_name, connectionId=self.id
        )
        limiter = self._server.rate_limiter
        delay = 0.0 if limiter is None else limiter.reserve()
        if delay is None or not self._server.admit(self):
            self._phase = CLOSING
            self._server.refusals.add(self._transport)
            return
        self._write = self._transport.write
        if delay:  # `pause_reading` would have no effect here with uvloop
            self._phase = WAITING
            asyncio.get_running_loop().call_later(delay, self._answered, None, None)

    def data_received(self, data: bytes) -> None:
        """Consume bytes from the socket and dispatch the complete messages."""
        if not self._phase.accepts_data:
            self._server.refusals.feed(self._transport, data)
            return
        if self._large is not None and self._large.missing:
            if not (data := self._large.feed(bytes(data))):
                self._control_reading()
                return
        reader = self._reader
        try:
            messages = reader.feed(data)
        except MongoError as error:
            self._queue.append(error)
        else:
            if (
                len(messages) == 1
                and self._phase is IDLE
                and not (self._write_paused or self._queue)
                and len(raw := messages[0]) <= SMALL_BYTES_MAX
                and raw[12] != _COMPRESSED_LOW_BYTE
            ):
                self._start(raw)
            else:
                self._queue.extend(messages)
            if reader.error is not None:
                self._queue.append(reader.error)
        if self._queue or reader.buffered:
            self._pump()
            if self.on_progress is not None:
                if (now := asyncio.get_running_loop().time()) >= self._progress_due:
                    self._progress_due = now + _PROGRESS_SECONDS
                    self.on_progress(self)

    def eof_received(self) -> bool:
        """Keep the socket open for the remaining replies. A TLS transport cannot be half open."""
        return not self._server.is_encrypted and self._drain()

    def connection_lost(self, exc: Exception | None) -> None:  # noqa: ARG002 -- asyncio's signature
        self._is_lost, self._write, self._write_paused = True, _discard, False
        self._release_reply()
        if not self._drain():
            self._end()

    def _drain(self) -> bool:
        """Continue with the messages that outlive their client, and return whether any do."""
        if CLIENT_EOF not in self._phase.after or CANCELLATION in self._queue:
            return False
        if not any(map(self._outlives_client, (self._answering, *self._queue))):
            return False
        self._phase = self._phase.after[CLIENT_EOF]
        self._reader = FrameReader(self._reader.limit)
        self._pump()
        return True

    def _outlives_client(self, item: Message | bytes | MongoError | None) -> bool:
        if item is None or isinstance(item, MongoError):
            return False
        if self._large is not None and item is self._answering:
            return not self._large.missing  # it is checked again before it starts
        if item is _WITHOUT_FLAGS:  # on the fast path, only a write waits
            return True
        try:
            message = item if isinstance(item, Message) else self._parse(item)
            return _wants_no_reply(message) or not self._server.ends_on_disconnect(self, message)
        except MongoError:
            return False

    def _end(self) -> None:
        """Drop the queued messages, cancel the running handler, and unregister."""
        if self.closed:
            return
        self._phase = self._phase.after[DISCONNECT]
        self._settle_request(self._queue[0] if self._queue else None)
        self._queue.clear()
        self.closed = True
        self.templates, self.latest_templates = {}, ()  # break the cycles
        if self._runner is not None:
            self._runner.cancel()
        self._reader = FrameReader(self._reader.limit)
        if self._large is not None:
            self._large.close()
            self._large = None
        self._release()
        self._server.forget(self)
        if self.on_lost is not None:
            self.on_lost()

    def pause_writing(self) -> None:
        """Start no further message until the client has read its replies."""
        self._write_paused = True

    def resume_writing(self) -> None:
        self._write_paused = False
        if self._unsent is not None:
            self._write_pieces(self._unsent)
            if self._phase is CLOSING:
                self.close()
            if self._write_paused:
                return
        if self._drained is not None and not self._drained.done():
            self._drained.set_result(None)
        if self._queue or self._read_paused:
            self._pump()

    # -- dispatch -----------------------------------------------------------------------------

    def _pump(self) -> None:
        """Start as many queued messages as possible, then pause or resume reading."""
        if self._pumping:
            return
        self._pumping = True
        while self._phase.starts_messages and not self._write_paused and self._start_next():
            pass
        self._pumping = False
        if self._phase is DRAINED and not self._queue:
            self.close()
        if self._phase.accepts_data:
            self._control_reading()
        else:
            self._queue.clear()

    def _start_next(self) -> bool:
        """Start the next message, or return False. A large one starts before it is complete."""
        reader = self._reader
        if not self._queue:
            if reader.buffered <= SMALL_BYTES_MAX or self._is_exempt:
                return False
            if (request := self._large_request(reader.peek())) is None:
                self._is_exempt = True
                return False
            self._reader = FrameReader(reader.limit)
        elif isinstance(item := self._queue.popleft(), MongoError):
            self._reject(item, reader.bad_header)
            return False
        elif self._is_exempt or (request := self._large_request(item)) is None:
            self._is_exempt = False
            self._start(item)
            return True
        self._large, self.on_withdrawn = request, None
        self._await(request.opening, self._serve_large(request))
        return True

    def _control_reading(self) -> None:
        has_input = self._phase.accepts_data and self._phase not in (DRAINING, DRAINED)
        if has_input and self._may_read() == self._read_paused:
            self._read_paused = not self._read_paused
            if self._read_paused:
                self._transport.pause_reading()
            else:
                self._transport.resume_reading()

    def _may_read(self) -> bool:
        """Return whether to take more from the socket, which also reveals a disconnect."""
        if self._large is not None and self._large.missing:
            return self._large.wants_data
        queue = self._queue
        if self._reader.buffered > SMALL_BYTES_MAX:
            return self._is_exempt and not queue
        if not queue:
            return True
        if self._read_paused or len(queue) > QUEUED_MESSAGES_MAX:
            return False
        return sum(len(item) for item in queue if type(item) is bytes) <= SMALL_BYTES_MAX

    def _settle_request(self, following: bytes | MongoError | None) -> None:
        """Call or forget `on_withdrawn`, given the message that follows the latest request."""
        callback, self.on_withdrawn = self.on_withdrawn, None
        if callback is not None and following == CANCELLATION:
            callback()

    def _start(self, raw: bytes) -> None:
        """Handle one message, trying the fast path first."""
        if self.on_withdrawn is not None:
            self._settle_request(raw)
        if self.shortcut is not None and self._phase is IDLE:
            try:
                result = self.shortcut(self, raw, self._send)
            except Exception as error:  # noqa: BLE001 -- must not stop the server
                self._handle_exception(error)
                return
            if result is not None:
                traffic = self._traffic
                traffic.requests += 1
                traffic.bytes_in += len(raw)
                if type(result) is not bytes:
                    self._await(_WITHOUT_FLAGS, result)
                elif result is not SENT:
                    self._send(result)
                return
        self._dispatch(raw)

    def _dispatch(self, raw: bytes) -> None:
        """Parse a message and pass it to the handler."""
        try:
            message = self._parse(raw)
        except MongoError as error:
            self._reject(error, raw[:HEADER_BYTES])
            return
        self._count(message, len(raw))
        if self._phase is DRAINED and not self._outlives_client(message):
            return
        try:
            result = self._handler(self, message)
        except Exception as error:  # noqa: BLE001 -- must not stop the server
            self._handle_exception(error)
            return
        if type(result) is bytes:
            result = self._reply(message, result)
        if result is not None:
            self._await(message, result)

    def _await(self, message: Message, result: Result | Awaitable[Result]) -> None:
        self._answering = message
        self._phase = self._phase.after[START]
        self._run(result)  # type: ignore[arg-type]

    def _run(self, result: Stream | Awaitable[Result]) -> None:
        """Run a handler's awaitable or stream. `_answered` receives the outcome."""
        if self._runner is None:
            self._runner = EagerTask(asyncio.get_running_loop(), self._answered)
        if type(result) is CoroutineType:
            self._runner.run(result)
        elif isinstance(result, Awaitable):
            self._runner.run(_awaited(result))
        else:
            self._runner.run(self._stream(result))

    @pausable
    def _parse(self, raw: bytes) -> Message:
        if raw[12] != _COMPRESSED_LOW_BYTE:
            return parse(raw)
        inner, name = compression.decompress(raw, self.compressors, self._reader.limit)
        message = parse(inner)
        message.compressor = name
        return message

    def _count(self, message: Message, wire_bytes: int) -> None:
        traffic = self._traffic
        traffic.requests += 1
        traffic.bytes_in += wire_bytes
        if message.compressor is not None:
            traffic.inflate(message.compressor, wire_bytes, len(message.raw))

    def _answered(self, result: Result, error: BaseException | None) -> None:
        """Process the outcome of an asynchronous handler, then continue with the queue."""
        message = self._answering
        if error is None and message is not None and result is not None:
            if type(result) is bytes:
                if (rest := self._reply(message, result)) is not None:
                    self._run(rest)
                    return
            else:
                self._phase = self._phase.after[STREAM]
                if self._phase is not CLOSING and self._phase is not CLOSED:
                    self._run(cast("Stream", result))
                    return
        self._answering = None
        self._phase = self._phase.after[DONE]
        if self.ticket is not None:
            self._release()
        if error is not None:
            self._handle_exception(error)
        elif self._queue or self._read_paused or self._phase is DRAINED:
            self._pump()
        if self._phase is CLOSING:
            self.close()

    def _reply(self, message: Message, reply: bytes) -> Awaitable[None] | None:
        """Send a reply, or return the work that does so if its compression takes long."""
        if message.flags & MORE_TO_COME and message.opcode == OP_MSG:
            return None  # the client expects no reply
        if (name := message.compressor) is not None and self._write is not _discard:
            if is_slow(name, uncompressed_bytes := len(reply)):
                return self._send_compressed(reply, name)
            reply = compression.compress(reply, name)
            self._traffic.deflate(name, uncompressed_bytes, len(reply))
        self._send(reply)
        return None

    async def _send_compressed(self, reply: bytes, name: str) -> None:
        size, work = len(reply), self._server.compressor.compress(reply, name, self._abandon_reply)
        del reply
        if packed := await work:
            self._traffic.deflate(name, size, len(packed))
            self._send(packed)

    def _send(self, reply: bytes) -> None:
        if (size := len(reply)) <= _PIECE_BYTES:
            self._write(reply)
        elif self._write is not _discard:
            self._unsent = unsent = Buffer(self._admission.spool, self._abandon_reply)
            self._admission.reply_bytes += size
            unsent.append(reply)
            self._write_pieces(unsent)
        self._traffic.bytes_out += size

    def _write_pieces(self, unsent: Buffer) -> None:
        """Continue a large reply, for as long as the transport takes it."""
        while unsent.size and not (self._write_paused or self._transport.is_closing()):
            try:
                piece = unsent.take(_PIECE_BYTES)
            except OSError as error:  # the client would otherwise wait for the rest
                self.log.warning(22989, "Cannot read a spooled reply", error=str(error))
                self.abort()
                return
            self._admission.reply_bytes -= len(piece)
            self._write(piece)
        if not unsent.size or self._transport.is_closing():
            self._release_reply()

    async def _stream(self, stream: Stream) -> None:
        """Send the replies of an exhaust stream, respecting backpressure."""
        message = self._answering
        assert message is not None
        response_to = message.request_id
        try:
            async for reply in stream:
                request_id = self._server.next_request_id()
                rest = self._reply(message, replace_ids(reply, request_id, response_to))
                response_to = request_id
                del reply  # only the spool may hold it during the wait
                if rest is not None:
                    await rest
                if self._write_paused:
                    self._drained = asyncio.get_running_loop().create_future()
                    await self._drained
        finally:
            if isinstance(stream, AsyncGenerator):
                await stream.aclose()

    # -- admission control --------------------------------------------------------------------

    def _large_request(self, head: bytes) -> LargeRequest | None:
        """Return the request for a message or its start, or None if it needs no admission."""
        if compression.expanded_size(head) <= SMALL_BYTES_MAX:
            return None
        if (summary := self._admission.policy.summarize(self, head)) is None:
            return None
        return LargeRequest(self._admission, self, head, summary, self._control_reading)

    async def _serve_large(self, request: LargeRequest) -> Result:
        try:
            self._answering = message = await request.admit(self._parse)
        except MongoError as error:
            self._reject(error, request.header)
            return None
        except RefusedError as refused:
            self._answering, self.queued_seconds = request.opening, 0.0
            if refused.reply is None:
                self.abort()
            return refused.reply
        finally:
            request.close()
            self._large = None
        self._count(message, request.size)
        if self._phase is CLOSING or (
            self._phase is DRAINING and not self._outlives_client(message)
        ):
            return None
        result = self._handler(self, message)
        return await result if isinstance(result, Awaitable) else result

    def _release(self) -> None:
        ticket, self.ticket, self.queued_seconds = self.ticket, None, 0.0
        if ticket is not None:
            ticket.release()

    def _release_reply(self) -> None:
        unsent, self._unsent = self._unsent, None
        if unsent is not None:
            self._admission.reply_bytes -= unsent.size
            unsent.close()

    def _abandon_reply(self) -> None:
        self._admission.closed_connections += 1
        self.abort()

    # -- errors -------------------------------------------------------------------------------

    def _reject(self, error: MongoError, header: bytes) -> None:
        """Send an error reply for an unparsable message, if possible, and close."""
        # Never log the message's content.
        details = {"code": error.code, "codeName": error.code_name, "errmsg": error.message}
        self.log.info(
            4615638, "Error receiving request from client. Ending connection", error=details
        )
        if header.startswith(b"GET "):
            self._write(_HTTP_RESPONSE)
        elif len(header) == HEADER_BYTES:
            request_id = int.from_bytes(header[4:8], "little", signed=True)
            opcode = int.from_bytes(header[12:16], "little", signed=True)
            if opcode in {OP_MSG, OP_COMPRESSED}:
                answer_id = self._server.next_request_id()
                self._write(build_op_msg(answer_id, request_id, error_body(error)))
        self.close()

    def _handle_exception(self, error: BaseException) -> None:
        if not self.closed:
            self._log_exception("a command handler", error)
            self.close()

    def _log_exception(self, where: str, error: BaseException) -> None:
        """Log an unhandled exception's type and stack, but not its text: it may contain data."""
        self.log.error(
            20883,
            "Unhandled exception; ending connection",
            where=where,
            error=type(error).__name__,
            frames=_frames(error),
        )


async def _awaited(result: Awaitable[Result]) -> Result:
    return await result


def _wants_no_reply(message: Message) -> bool:
    return message.opcode == OP_MSG and bool(message.flags & MORE_TO_COME)


def _discard(_: bytes | memoryview) -> None:
    """Replaces `transport.write` once the connection is closing."""


class Server:
    """Listens for connections and tracks them. `handler` answers their messages.

    Attributes:
        total_created: Connections accepted since startup.
        rejected: Connections rejected because of the connection limit.
        traffic: The message and byte counters.
        enforces_auth: Whether clients must authenticate. Until they do, messages must be small.
        ends_on_disconnect: Returns whether a message is dropped or interrupted when its client
            leaves. It is not asked about a message that expects no reply.
        is_encrypted: Whether TLS is enabled, so that clients may present certificates.
    """

    def __init__(
        self,
        world: World,
        handler: Handler,
        *,
        connections_max: int = CONNECTIONS_MAX,
        quiet: bool = False,
        enforces_auth: bool = False,
        rate_limiter: RateLimiter | None = None,
        admission: AdmissionControl | None = None,
        ends_on_disconnect: Callable[[Connection, Message], bool] = lambda *_: True,
    ) -> None:
        self.ends_on_disconnect = ends_on_disconnect
        self.log = world.log.bind(component="NETWORK")
        self.handler = handler
        self.connections_max = connections_max
        self.total_created = 0
        self.rejected = 0
        self.refusals = Refusals()
        self.traffic = Traffic()
        self.enforces_auth = enforces_auth
        self.rate_limiter = rate_limiter
        self.admission = admission or AdmissionControl(world.disk)
        self.compressor = ReplyCompressor(self.admission)
        self.is_encrypted = world.tls is not None
        self._network = world.network
        self._connections: dict[int, ServerConnection] = {}
        self._listeners: list[Listener] = []
        self._last_connection_id = 0
        self._last_request_id = 0
        self.quiet = quiet
        self._closing = False
        self._empty: asyncio.Future[None] | None = None

    @property
    def current(self) -> int:
        """Number of open connections."""
        return len(self._connections)

    @property
    def available(self) -> int:
        """Number of connections that can still be opened."""
        return max(0, self.connections_max - len(self._connections))

    @property
    def active(self) -> int:
        """Number of connections that are running a command."""
        return sum(connection.is_active for connection in self._connections.values())

    @property
    def connections(self) -> list[ServerConnection]:
        """The open connections, oldest first."""
        return list(self._connections.values())

    def next_connection_id(self) -> int:
        """Allocate a connection id. In-process connections share this sequence."""
        self._last_connection_id += 1
        return self._last_connection_id

    def next_request_id(self) -> int:
        """Allocate the request id for an outgoing message."""
        self._last_request_id = (self._last_request_id + 1) & 0x7FFFFFFF
        return self._last_request_id

    async def listen(
        self, host: str, port: int, *, shared: bool = False, balanced: bool = False
    ) -> int:
        """Listen on an address and return the bound port. Raises OSError if binding fails.

        The clients of a `balanced` port, or of one that is `shared` with other processes, must
        connect in load-balanced mode.
        """
        listener = await self._network.listen(
            host, port, self.accept_balanced if shared or balanced else self.accept, shared=shared
        )
        self._listeners.append(listener)
        return listener.port

    async def close(self, timeout_seconds: float = 10.0) -> None:
        """Stop listening and let running commands finish; abort them after the timeout."""
        self._closing = True
        for listener in self._listeners:
            listener.close()
        self._listeners.clear()
        self.refusals.close()
        if not self._connections:
            return
        for connection in self.connections:
            connection.finish()
        self._empty = asyncio.get_running_loop().create_future()
        try:
            async with asyncio.timeout(timeout_seconds):
                await shield(self._empty)
        except TimeoutError:
            for connection in self.connections:
                connection.abort()
            await self._empty

    # -- connection bookkeeping ---------------------------------------------------------------

    def accept(self) -> ServerConnection:
        """Return the protocol for a new connection."""
        return ServerConnection(self, self.next_connection_id())

    def accept_balanced(self) -> ServerConnection:
        connection = self.accept()
        connection.is_balanced = True
        return connection

    def admit(self, connection: ServerConnection) -> bool:
        """Register a connection; return False at the connection limit or during shutdown."""
        if self._closing or len(self._connections) >= self.connections_max:
            self.rejected += 1
            connection.log.info(
                22942,
                "Connection refused because there are too many open connections",
                connectionCount=self.current,
            )
            return False
        self._connections[connection.id] = connection
        self.total_created += 1
        if self._logs(connection):
            connection.log.info(22943, "Connection accepted", connectionCount=self.current)
        return True

    def _logs(self, connection: ServerConnection) -> bool:
        return not self.quiet and connection.peer[0] != PROBE_ADDRESS

    def forget(self, connection: ServerConnection) -> None:
        """Unregister a closed connection."""
        if self._connections.pop(connection.id, None) is None:
            return
        if self._logs(connection):
            connection.log.info(22944, "Connection ended", connectionCount=self.current)
        if not self._connections and self._empty is not None and not self._empty.done():
            self._empty.set_result(None)


def _frames(error: BaseException) -> list[str]:
    """Return the last frames of an exception's traceback as `file:line function`."""
    frames: list[str] = []
    traceback = error.__traceback__
    while traceback is not None:
        code = traceback.tb_frame.f_code
        frames.append(f"{code.co_filename}:{traceback.tb_lineno} {code.co_name}")
        traceback = traceback.tb_next
    return frames[-8:]
