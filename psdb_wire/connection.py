"""The interface between the network layer and command handlers: `Connection` and `Handler`.

A handler takes `(connection, message)` and returns the reply as bytes, None for no reply, an async
iterator of replies (an exhaust stream), or an awaitable of any of these. It must convert its errors
to replies; an unhandled exception closes the connection.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Awaitable, Callable
from typing import Any, Final

from bson.objectid import ObjectId

from psdb_base.documents.values import Document
from psdb_base.encoding.bson_codec import encode
from psdb_base.identifiers.certificates import Certificate
from psdb_wire.budget import Ticket
from psdb_wire.frames import MORE_TO_COME, Message, build_op_msg
from psdb_wire.states import PeerKind

type Reply = bytes | None
type Stream = AsyncIterator[bytes]
"""The replies to one exhaust request. All but the last have the MORE_TO_COME flag.

The connection sets the ids so that each reply responds to the previous one.
"""
type Result = Reply | Stream
type Handler = Callable[["Connection", Message], Result | Awaitable[Result]]
type Send = Callable[[bytes], None]
SENT: Final = b""
"""Returned in place of a reply that has already been sent."""
CANCELLATION: Final = build_op_msg(
    0, 0, encode({"ping": 1, "comment": "cancel", "$db": "admin"}), flags=MORE_TO_COME
)
"""The last message of a server that withdraws its request, as after `killOp`.

The end of the connection alone could mean that the sender has crashed, and a write must then
finish. The message is an ordinary command, so a receiver that does not know it is unaffected.
"""


class Connection:
    """The server-side state of one client connection, over a socket or in-process.

    Attributes:
        id: The connection number. It starts at 1 and is never reused within a process.
        peer: The client's address and port; ("", 0) for an in-process connection.
        kind: Whether the peer is a client or a cluster member; see `psdb_wire.states`.
        cluster_id, process_id: The cluster and the process that the peer's handshake has named.
        challenge: The nonces of a cluster authentication in progress.
        client: The `client` metadata document from its `hello`.
        compressors: The compressors negotiated by `hello`. Compressed messages are rejected before
            that.
        state: Per-connection storage for the command layer.
        closed: Whether the connection has ended. That interrupts its command, so it is not set
            while a command outlives its client.
        own_address: The local address that the client connected to.
        account: The authenticated user and their privileges, if any.
        login: The authentication conversation in progress, if any.
        templates: The request templates cached for this connection, by command and collection.
        latest_templates: Those of the latest request's command and collection.
        template_misses: The number of requests that matched no template.
        shortcut: The fast path, which is offered each raw message before it is parsed. It may
            answer an OP_MSG without flags, either like a handler or by calling the `Send` function
            and returning `SENT`. It returns None to decline.
        certificate: The client's verified TLS certificate, if any.
        server_name: The host name that the client indicated in its TLS handshake, or "".
        is_balanced: Whether it arrived on a port shared by several routers, so that the client's
            next connection may reach a different one.
        on_lost: Called when the connection is closed.
        on_withdrawn: Called if a `CANCELLATION` follows the latest request, whose sender then never
            reads the reply.
        on_progress: Called periodically while a message keeps arriving.
        queued_seconds: How long admission control or a fail point has delayed the current request.
        ticket: The share of the server's memory that the current request holds, if it is large.
    """

    on_progress: Callable[[Connection], None] | None = None
    queued_seconds = 0.0
    ticket: Ticket | None = None
    certificate: Certificate | None = None
    server_name: str = ""
    is_balanced = False
    on_lost: Callable[[], None] | None = None
    on_withdrawn: Callable[[], None] | None = None
    cluster_id: ObjectId | None = None
    process_id: str = ""
    challenge = b""
    own_address = ""
    account: Any = None
    login: Any = None
    template_misses = 0
    shortcut: Callable[[Connection, bytes, Send], Result | Awaitable[Result]] | None = None

    def __init__(self, connection_id: int, peer: tuple[str, int] = ("", 0)) -> None:
        self.id = connection_id
        self.peer = peer
        self.client: Document | None = None
        self.compressors: list[str] = []
        self.state: dict[str, Any] = {}
        self.templates: dict[bytes, tuple[Any, ...]] = {}
        self.latest_templates: tuple[Any, ...] = ()
        self.closed = False
        self.kind = PeerKind.UNKNOWN

    def set_peer_kind(self, kind: PeerKind = PeerKind.CLIENT) -> None:
        """Record the peer's kind after a handshake. A kind is never downgraded."""
        self.kind = max(self.kind, kind)

    def set_account(self, account: Any) -> None:
        """Set the authenticated user; None after a logout."""
        self.account = account
        self.set_peer_kind(self.kind)  # the message size limit depends on the account

    @property
    def peer_name(self) -> str:
        """The client's address, formatted for the log."""
        host, port = self.peer
        return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"

    @property
    def context(self) -> str:
        """The name of this connection in the log's `ctx` field."""
        return f"conn{self.id}"

    async def wait_to_reply(self, size: int) -> None:
        """Wait for a turn to build and send a reply of this size."""

    def close(self) -> None:
        """Close the connection."""
        self.closed = True
