"""Connections between members: ordered one-way links, and pools for request-reply commands.

A `Link` holds one connection for Raft messages, which expect no reply (`moreToCome`). Messages sent
while it is down are dropped, and Raft retransmits as needed. A message too large for one frame is
sent in fragments. A lost connection is reopened immediately. If that fails, the owner is notified,
since the other process has most likely exited. A timeout is no such evidence: a busy member accepts
the connection but is slow to answer the handshake.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Callable, Iterator
from typing import Final

from psdb_base.documents.values import Document
from psdb_base.errors import MongoError
from psdb_base.identifiers.addresses import split_address
from psdb_shardsvr.replication.fragments import FRAME_BYTES_MAX, fragments
from psdb_wire.client_connection import ClientConnection, open_connection
from psdb_wire.frames import MORE_TO_COME, build_op_msg
from psdb_wire.handshake import member_handshake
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

    def __init__(self, world: World, host: str, on_down: Callable[[], None]) -> None:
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
                async with asyncio.timeout(_CONNECT_SECONDS):
                    self._connection = await open_connection(
                        self._world.network,
                        self.host,
                        member_handshake(self._world),
                        self._lost,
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
    """The links and connection pools to other members, by address."""

    def __init__(self, world: World, on_down: Callable[[str], None]) -> None:
        self._world = world
        self._on_down = on_down
        self._links: dict[str, Link] = {}
        self._pools: dict[str, ConnectionPool] = {}

    def keep(self, hosts: list[str]) -> None:
        """Keep links open to exactly these addresses."""
        for host in hosts:
            if host not in self._links:
                link = Link(self._world, host, lambda host=host: self._on_down(host))  # type: ignore[misc]
                self._links[host] = link
                link.open()
        for host in [host for host in self._links if host not in hosts]:
            self._links.pop(host).close()

    @property
    def any_is_up(self) -> bool:
        """Whether at least one link is connected."""
        return any(link.is_up for link in self._links.values())

    def send(self, host: str, body: list[bytes]) -> bool:
        """Send a one-way message over an existing link. Return False if it was dropped."""
        link = self._links.get(host)
        return link is not None and link.send(body)

    async def request(
        self, host: str, command: Document, seconds: float | None, *, db: str = "admin"
    ) -> Document:
        """Run a command on another member. Raises MongoError if it fails."""
        pool = self._pools.get(host)
        if pool is None:
            name, port = split_address(host)
            pool = self._pools[host] = ConnectionPool(
                self._world.network,
                name,
                port,
                member_handshake(self._world),
                size_max=8,
                connect_seconds=_CONNECT_SECONDS,
                idle_seconds_max=60.0,
            )
        return await pool.command(db, command, timeout_seconds=seconds)

    async def close(self) -> None:
        for link in self._links.values():
            link.close()
        for pool in self._pools.values():
            await pool.close()
        self._links.clear()
        self._pools.clear()
