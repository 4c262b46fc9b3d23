"""Connections between members: ordered one-way links, and pools for request-reply commands.

A `Link` holds one connection for Raft messages, which expect no reply (`moreToCome`). Messages sent
while it is down are dropped, and Raft retransmits as needed. A message too large for one frame is
sent in fragments. A lost connection is reopened immediately. If that fails, the owner is notified,
since the other process has most likely exited. A timeout is no such evidence: a busy member accepts
the connection but is slow to answer the handshake.
"""

from __future__ import annotations

import asyncio
import struct
from collections import deque
from collections.abc import Callable
from typing import Final

from psdb_base.addresses import split_address
from psdb_base.bson_codec import decode, encode, iterate
from psdb_base.errors import MongoError
from psdb_base.values import Document
from psdb_wire.client_connection import ClientConnection, open_connection
from psdb_wire.frames import MORE_TO_COME, build_op_msg
from psdb_wire.handshake import member_handshake
from psdb_wire.pool import ConnectionPool
from psdb_world.ports import World

_INT32: Final = struct.Struct("<i")
FRAME_BYTES_MAX: Final = 8 * 1024 * 1024
"""The maximum size of a message between members. Larger messages are fragmented."""
_PART_BYTES: Final = FRAME_BYTES_MAX - 64 * 1024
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


def with_binary(document: Document, name: str, data: bytes | memoryview) -> bytes:
    """Encode a document with an additional large binary field, copying the data only once."""
    head = encode(document)
    mark = b"\x05%b\0%b\0" % (name.encode(), _INT32.pack(len(data)))
    size = len(head) + len(mark) + len(data)
    return b"".join((_INT32.pack(size), head[4:-1], mark, data, b"\0"))


def decode_with_binary(raw: bytes, name: str) -> Document:
    """Decode a result of `with_binary`, copying the data only once."""
    for found, _kind, start, end in iterate(raw):
        if found == name and end == len(raw) - 1:
            head = raw[4 : start - len(name) - 2] + b"\0"
            return {**decode(_INT32.pack(4 + len(head)) + head), name: raw[start + 5 : end]}
    return decode(raw)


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
        self._early: list[bytes] = []
        self._queued: deque[bytes] = deque()  # a fragmented message, and those that follow it

    @property
    def is_up(self) -> bool:
        return self._connection is not None and not self._connection.closed

    def open(self) -> None:
        """Start connecting in the background, unless an attempt is in progress."""
        if self._opening is None and not self._closed:
            self._opening = asyncio.get_running_loop().create_task(self._connect())

    def send(self, body: bytes) -> bool:
        """Send an encoded command. Return False if it was dropped."""
        connection = self._connection
        if connection is None or connection.closed:
            if self._failures or len(self._early) >= _EARLY_MESSAGES_MAX:
                return False
            self._early.append(body)
            return True
        queued = self._queued
        if connection.backlog_bytes() + sum(map(len, queued)) > _BACKLOG_BYTES_MAX:
            return False
        if not queued and len(body) <= FRAME_BYTES_MAX:
            connection.push(build_op_msg(0, 0, body, flags=MORE_TO_COME))
            return True
        queued.append(body)
        if len(queued) == 1:
            asyncio.get_running_loop().call_soon(self._send_queued, connection, queued, 0)
        return True

    def _send_queued(self, connection: ClientConnection, queued: deque[bytes], offset: int) -> None:
        """Send one frame per iteration of the event loop, from `offset` in the first message."""
        if connection.closed:
            return
        frame = body = queued[0]
        end = len(body)
        if len(body) > FRAME_BYTES_MAX:
            self._last_part += not offset
            head = {"_replSetPart": self._last_part, "offset": offset, "total": len(body)}
            end = offset + _PART_BYTES
            frame = with_binary({**head, "$db": "admin"}, "data", memoryview(body)[offset:end])
        connection.push(build_op_msg(0, 0, frame, flags=MORE_TO_COME))
        if end >= len(body):
            queued.popleft()
            end = 0
        if queued:
            asyncio.get_running_loop().call_soon(self._send_queued, connection, queued, end)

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


class Reassembler:
    """Reassembles the fragmented messages of one connection."""

    def __init__(self) -> None:
        self._number = 0
        self._pieces: list[bytes] = []
        self._size = 0

    def take(self, number: int, offset: int, total: int, data: bytes) -> bytes | None:
        """Add a fragment, and return the message once complete. A gap discards the message."""
        if offset == 0:
            self._number, self._pieces, self._size = number, [], 0
        if number != self._number or offset != self._size:
            self._pieces = []
            return None
        self._pieces.append(data)
        self._size += len(data)
        if self._size < total:
            return None
        whole, self._pieces = b"".join(self._pieces), []
        return whole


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

    def send(self, host: str, body: bytes) -> bool:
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
