"""What a command handler sees of the connection it answers, and the shapes of its answers.

A handler takes `(connection, message)` and returns the reply as bytes, None (no reply), an
awaitable of either, or an async iterator of replies (an exhaust stream). It turns its own
errors into replies; whatever escapes it costs the client its connection.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable
from typing import Any, Final, TypeAlias

from psdb_base.certificates import Certificate
from psdb_base.values import Document
from psdb_wire.frames import Message
from psdb_wire.states import PeerKind

Reply: TypeAlias = bytes | None
Stream: TypeAlias = AsyncIterator[bytes]
"""Replies to one exhaust request: each but the last carries MORE_TO_COME in its flags. The
connection sets the ids, so that each answers the one before."""
Result: TypeAlias = Reply | Stream
Handler: TypeAlias = Callable[["Connection", Message], Result | Awaitable[Result]]
Send: TypeAlias = Callable[[bytes], None]
SENT: Final = b""
"""Stands for a reply that has left already."""


class Connection:
    """One client, whether behind a socket or in this process.

    Attributes:
        id: Number of the connection, from 1, never used twice by a process.
        peer: Address and port of the client; ("", 0) within the process.
        kind: Who is at the other end; see `psdb_wire.states`.
        challenge: The nonces that a server has to prove itself with, until it does.
        client: The `client` document of its hello.
        compressors: Names negotiated by its hello; compressed messages are refused before.
        state: Whatever the command layer keeps per connection.
        closed: Whether it is gone.
        own_address: The address that the client has connected to.
        account: What the user who has logged in may do, None where nobody has.
        login: A login under way.
        templates, unprecedented: Its commands that others may follow, and how many followed none.
        shortcut: Is offered each message as it came. It may answer an OP_MSG without flags: as a
            handler does, or through the function that it is given, and then it returns `SENT`.
        certificate: What the client has shown, once it was checked; None without one.
        is_balanced: It has come to a port that routers share: the client's next may reach another.
        on_lost: Called when it is gone.

    """

    certificate: Certificate | None = None
    is_balanced = False
    on_lost: Callable[[], None] | None = None
    challenge = b""
    own_address = ""
    account: Any = None
    login: Any = None
    templates: tuple[Any, ...] = ()
    template_misses = 0
    shortcut: Callable[[Connection, bytes, Send], Result | Awaitable[Result]] | None = None

    def __init__(self, connection_id: int, peer: tuple[str, int] = ("", 0)) -> None:
        self.id = connection_id
        self.peer = peer
        self.client: Document | None = None
        self.compressors: list[str] = []
        self.state: dict[str, Any] = {}
        self.closed = False
        self.kind = PeerKind.UNKNOWN

    def greeted(self, kind: PeerKind = PeerKind.CLIENT) -> None:
        """Note who is at the other end; who has shown to be a server stays one."""
        self.kind = max(self.kind, kind)

    def belongs_to(self, account: Any) -> None:
        """Note the user who has logged in, None when nobody is any more."""
        self.account = account
        self.greeted(self.kind)  # what may come now depends on it

    @property
    def task(self) -> asyncio.Task[None] | None:
        """The task that runs this connection's handlers, None where whoever asks runs them."""
        return None

    @property
    def peer_name(self) -> str:
        """The client's address as the log writes it."""
        host, port = self.peer
        return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"

    @property
    def context(self) -> str:
        """The name of this connection in the log's `ctx` field."""
        return f"conn{self.id}"

    def close(self) -> None:
        """Drop the client."""
        self.closed = True
