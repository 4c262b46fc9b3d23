"""Connections between members: ordered one-way links, and pools for request-reply commands.

A `Link` holds one connection for Raft messages, which expect no reply (`moreToCome`). Messages sent
while it is down are dropped, and Raft retransmits as needed. A message too large for one frame is
sent in fragments. A lost connection is reopened immediately. If that fails, the owner is notified,
since the other process has most likely exited. A timeout is no such evidence: a busy member accepts
the connection but is slow to answer the handshake.

A link belongs to one member at one address, and stays down while another server answers there.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Callable, Iterator
from contextlib import suppress
from functools import partial
from typing import Final

from psdb_base.documents.values import Document
from psdb_base.errors import Code, MongoError
from psdb_base.identifiers.addresses import split_address
from psdb_shardsvr.replication.fragments import FRAME_BYTES_MAX, fragments
from psdb_wire.client_connection import ClientConnection, open_connection
from psdb_wire.frames import MORE_TO_COME, build_op_msg
from psdb_wire.handshake import Exchange, Handshake, member_handshake
from psdb_wire.identity import Expected
from psdb_wire.pool import ConnectionPool
from psdb_world.background import BackgroundTasks
from psdb_world.ports import World

_CONNECT_SECONDS: Final = 2.0
_SILENT_SECONDS_MAX: Final = 3.0
"""A link is reopened after this long without acknowledgment.

Otherwise TCP's exponential backoff would leave the set without a primary long after an outage
ended.
"""
_RETRY_SECONDS: Final = (0.05, 0.1, 0.2, 0.5, 1.0)
_RESUME_SECONDS: Final = 120.0
"""How long a transfer tries to continue after its connection has failed."""
_EARLY_MESSAGES_MAX: Final = 32
"""The maximum number of messages queued during the first connection attempt."""
_BACKLOG_BYTES_MAX: Final = 64 * 1024 * 1024
"""Messages to a peer are dropped while its send buffer is larger than this."""


class Link:
    """An ordered, one-way message channel to one member.

    `on_down` is called when the connection is lost and cannot be reopened immediately.

    Attributes:
        host: `name:port` of the other member.
    """

    def __init__(
        self, world: World, host: str, greeting: Handshake, on_down: Callable[[], None]
    ) -> None:
        self._greeting = greeting
        self.host = host
        self._world = world
        self._on_down = on_down
        self._connection: ClientConnection | None = None
        self._opening: asyncio.Task[None] | None = None
        self._closed = False
        self._failures = 0
        self._last_part = 0
        self._early: list[list[bytes]] = []
        # The sizes and frames of a fragmented message, and of those that follow it.
        self._queued: deque[tuple[int, Iterator[bytes]]] = deque()

    @property
    def is_up(self) -> bool:
        return self._connection is not None and not self._connection.closed

    def open(self) -> None:
        """Start connecting in the background, unless an attempt is in progress."""
        if self._opening is None and not self._closed:
            self._opening = BackgroundTasks(self._world).supervise("MemberLink", self._connect)

    def send(self, body: list[bytes]) -> bool:
        """Send an encoded command, given in parts. Return False if it was dropped."""
        connection = self._connection
        if connection is None or connection.closed:
            if self._failures or len(self._early) >= _EARLY_MESSAGES_MAX:
                return False
            self._early.append(body)
            return True
        queued, size = self._queued, sum(map(len, body))
        backlog = connection.backlog_bytes() + (sum(size for size, _ in queued) if queued else 0)
        if backlog > _BACKLOG_BYTES_MAX:
            return False
        if size > FRAME_BYTES_MAX:
            self._last_part += 1
            queued.append((size, fragments(self._last_part, body)))
        elif queued:
            queued.append((size, iter([b"".join(body)])))
        else:
            connection.push(build_op_msg(0, 0, b"".join(body), flags=MORE_TO_COME))
        if len(queued) == 1:
            asyncio.get_running_loop().call_soon(self._send_queued, connection, queued)
        return True

    def _send_queued(
        self, connection: ClientConnection, queued: deque[tuple[int, Iterator[bytes]]]
    ) -> None:
        """Send one frame per iteration of the event loop."""
        while queued and not connection.closed:
            frame = next(queued[0][1], None)
            if frame is not None:
                connection.push(build_op_msg(0, 0, frame, flags=MORE_TO_COME))
                asyncio.get_running_loop().call_soon(self._send_queued, connection, queued)
                return
            queued.popleft()

    async def _connect(self) -> None:
        """Connect, retrying with backoff until it succeeds."""
        is_reported = False
        while not self._closed:
            try:
                self._connection = await open_connection(
                    self._world.network,
                    self.host,
                    self._greeting,
                    self._lost,
                    seconds=_CONNECT_SECONDS,
                    silent_seconds=_SILENT_SECONDS_MAX,
                )
            except (OSError, MongoError) as error:
                self._failures += 1
                self._early.clear()
                if not is_reported and not isinstance(error, TimeoutError):
                    is_reported = True
                    self._on_down()
                wait = _RETRY_SECONDS[min(self._failures, len(_RETRY_SECONDS)) - 1]
                await asyncio.sleep(wait)
                continue
            self._failures = 0
            early, self._early = self._early, []
            for body in early:
                self.send(body)
            break
        self._opening = None
        if not self.is_up:
            self.open()

    def _lost(self, connection: ClientConnection) -> None:
        if self._connection is connection:
            self._connection, self._queued = None, deque()
            self.open()

    def close(self) -> None:
        """Close the link permanently."""
        self._closed = True
        if self._opening is not None:
            self._opening.cancel()
        if self._connection is not None:
            self._connection.abort()


class Peers:
    """The links and connection pools to other members, by address and member id.

    Args:
        expected: Returns the identity of a member of this set, or of any member for "".
        on_down: Called with the address and the member of a link that is down.
    """

    def __init__(
        self, world: World, expected: Callable[[str], Expected], on_down: Callable[[str, str], None]
    ) -> None:
        self._world = world
        self._expected = expected
        self._on_down = on_down
        self._links: dict[tuple[str, str], Link] = {}
        self._pools: dict[tuple[str, str], ConnectionPool] = {}

    def greeting(self, member: str = "") -> Handshake:
        def greet() -> Exchange:  # an empty server learns the set's id only later
            return member_handshake(self._world, self._expected(member))()

        return greet

    def keep(self, wanted: list[tuple[str, str]]) -> None:
        """Keep links open to exactly these pairs of an address and a member."""
        for host, member in wanted:
            if (host, member) not in self._links:
                on_down = partial(self._on_down, host, member)
                link = Link(self._world, host, self.greeting(member), on_down)
                self._links[host, member] = link
                link.open()
        for key in [key for key in self._links if key not in wanted]:
            self._links.pop(key).close()

    def is_up(self, host: str, member: str) -> bool:
        link = self._links.get((host, member))
        return link is not None and link.is_up

    @property
    def any_is_up(self) -> bool:
        """Whether at least one link is connected."""
        return any(link.is_up for link in self._links.values())

    def send(self, host: str, member: str, body: list[bytes]) -> bool:
        """Send a one-way message over an existing link. Return False if it was dropped."""
        link = self._links.get((host, member))
        return link is not None and link.send(body)

    async def request(
        self,
        host: str,
        command: Document,
        seconds: float | None,
        *,
        db: str = "admin",
        member: str = "",
    ) -> Document:
        """Run a command on a member, by default on any that has this address. Raises MongoError."""
        return await self._pool(host, member).command(db, command, timeout_seconds=seconds)

    async def transfer(
        self, host: str, member: str, command: Document, seconds: float, check: Callable[[], None]
    ) -> Document:
        """Run one idempotent step of a long transfer, and repeat it if the connection fails.

        `check` is called before each attempt, and raises if the transfer has become pointless.
        """
        deadline = self._world.clock.monotonic() + _RESUME_SECONDS
        while True:
            check()
            try:
                return await self.request(host, command, seconds, member=member)
            except MongoError as error:
                is_broken = error.code in (Code.HOST_UNREACHABLE, Code.NETWORK_TIMEOUT)
                if not is_broken or self._world.clock.monotonic() > deadline:
                    raise
            await asyncio.sleep(_RETRY_SECONDS[2])

    def reconnect(self, host: str) -> None:
        """Make the next request to an address resolve its name again."""
        self._pool(host).clear()

    async def follow_name(self, host: str) -> None:
        """Reconnect if a name has moved away from the server that is connected."""
        with suppress(OSError):
            ips = await self._world.network.resolver.resolve(split_address(host)[0])
            self._pool(host).keep_only(ips)

    def _pool(self, host: str, member: str = "") -> ConnectionPool:
        if (host, member) not in self._pools:
            self._pools[host, member] = ConnectionPool(
                self._world.network,
                *split_address(host),
                self.greeting(member),
                size_max=8,
                connect_seconds=_CONNECT_SECONDS,
                idle_seconds_max=60.0,
            )
        return self._pools[host, member]

    async def close(self) -> None:
        for link in self._links.values():
            link.close()
        for pool in self._pools.values():
            await pool.close()
        self._links.clear()
        self._pools.clear()
