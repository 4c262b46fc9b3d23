"""Connections to another node over sockets: one request at a time on each, reused when idle.

Decisions are made first and without waiting (`_assign`); only then comes I/O. So the pool's
counts hold at every moment the event loop can see.

Requests go in lanes, so that none that could free a server waits behind those that it holds up.
"""

from __future__ import annotations

import asyncio
import enum
import errno
from collections import deque
from collections.abc import Awaitable
from typing import Final

from psdb_base.codes import Code
from psdb_base.errors import MongoError
from psdb_base.values import Document
from psdb_wire.channel import run_command
from psdb_wire.client_connection import ClientConnection, open_connection
from psdb_wire.handshake import Greeting
from psdb_world.ports import Network

CONNECT_SECONDS: Final = 10.0
CONTROL_CONNECTIONS: Final = 8
"""So many more than others may have are open to requests of the lane `CONTROL`."""
_SCARCE_SECONDS: Final = 1.0
"""After the system had no descriptor left, none is asked for again for so long."""


class Priority(enum.IntEnum):
    """How a request goes where connections are scarce; the first lane is served first.

    CONTROL: it may be what the others wait for, and gets connections beyond the limit. PATIENT: it
    waits at the server for news; such requests never have more than half of the connections.
    """

    CONTROL = 0
    ORDINARY = 1
    LONG_POLL = 2


class _Scarce(Exception):  # noqa: N818 -- no error: the request waits
    """The system has no descriptor left for another connection."""


class ConnectionPool:
    """A channel to one address over at most `size_max` sockets.

    Args:
        network: The world's network.
        host: Address of the node.
        port: Its port.
        greeting: How each connection begins.
        size_min: Connections that `warm` opens and that idleness does not close.
        size_max: Connections at most; further requests wait for one.
        idle_seconds_max: A connection idle for longer is closed; None keeps all.
        connect_seconds: Time limit of opening one, handshake included.

    """

    def __init__(
        self,
        network: Network,
        host: str,
        port: int,
        greeting: Greeting,
        *,
        size_min: int = 0,
        size_max: int = 100,
        idle_seconds_max: float | None = None,
        connect_seconds: float = CONNECT_SECONDS,
    ) -> None:
        self.address = f"[{host}]:{port}" if ":" in host else f"{host}:{port}"
        self._network = network
        self._greeting = greeting
        self._size_min = size_min
        self._size_max = size_max
        self._idle_seconds_max = idle_seconds_max
        self._connect_seconds = connect_seconds
        self._idle: deque[ClientConnection] = deque()
        self._waiters: dict[Priority, deque[asyncio.Future[ClientConnection | None]]] = {
            lane: deque() for lane in Priority
        }
        self._patient = 0
        self._scarce_until = 0.0
        self._open: dict[int, ClientConnection] = {}
        self._opening = 0
        self.opened = 0
        self._generation = 0
        self._closed = False
        self._last_request_id = 0

    def counts(self) -> Document:
        """Return its figures in the names of `connPoolStats`; `opened` were opened in all."""
        return {
            "inUse": len(self._open) - len(self._idle),
            "available": len(self._idle),
            "leased": 0,
            "created": self.opened,
            "refreshing": self._opening,
        }

    @property
    def size(self) -> int:
        """Connections open or being opened."""
        return len(self._open) + self._opening

    async def warm(self) -> None:
        """Open connections until there are `size_min`; raises as `request` does."""
        while not self._closed and self.size < self._size_min:
            self._opening += 1
            self._release(await self._connect(Priority.ORDINARY))

    async def request(
        self,
        message: bytes,
        *,
        timeout_seconds: float | None = None,
        lane: Priority = Priority.ORDINARY,
    ) -> bytes:
        """Send a whole OP_MSG; return the whole reply, b"" where none is expected.

        Raises HostUnreachable or NetworkTimeout.
        """
        if timeout_seconds is None:
            return await self._request(message, lane)
        try:
            async with asyncio.timeout(timeout_seconds):
                return await self._request(message, lane)
        except TimeoutError as error:
            raise MongoError(
                Code.NETWORK_TIMEOUT, f"no reply from {self.address} within {timeout_seconds} s"
            ) from error

    async def command(
        self, db: str, command: Document, *, timeout_seconds: float | None = None
    ) -> Document:
        """Run a command on database `db`; return the reply, raise MongoError where not ok."""

        def send(message: bytes) -> Awaitable[bytes]:
            return self.request(message, timeout_seconds=timeout_seconds)

        return await run_command(send, self._next_request_id(), db, command)

    def clear(self) -> None:
        """Close idle connections, and those in use once their request ends."""
        self._generation += 1
        while self._idle:
            self._idle.pop().abort()

    async def close(self) -> None:
        """Close all; requests under way and waiting fail with HostUnreachable."""
        self._closed = True
        self._idle.clear()
        for connection in list(self._open.values()):
            connection.abort()
        for waiters in self._waiters.values():
            while waiters:
                waiter = waiters.popleft()
                if not waiter.done():
                    waiter.set_exception(self._unreachable("pool closed"))

    # -- who gets which connection ------------------------------------------------------------

    def _assign(self) -> None:
        """Serve waiters, lane by lane, first come first served."""
        for lane, waiters in self._waiters.items():
            while waiters:
                if waiters[0].done():  # it was cancelled
                    waiters.popleft()
                    continue
                granted, connection = self._grant(lane)
                if not granted:
                    break
                waiters.popleft().set_result(connection)

    def _grant(self, lane: Priority) -> tuple[bool, ClientConnection | None]:
        """Give a request an idle connection, or leave to open one (None); tell whether it has."""
        if lane is Priority.LONG_POLL and self._patient >= max(1, self._size_max // 2):
            return False, None
        connection = self._take_idle()
        if connection is None:
            more = CONTROL_CONNECTIONS if lane is Priority.CONTROL else 0
            if self.size >= self._size_max + more or self._is_scarce():
                return False, None
            self._opening += 1
        self._patient += lane is Priority.LONG_POLL
        return True, connection

    def _is_scarce(self) -> bool:
        return self._scarce_until > 0 and asyncio.get_running_loop().time() < self._scarce_until

    def _take_idle(self) -> ClientConnection | None:
        while self._idle:
            connection = self._idle.pop()
            if not connection.closed:
                return connection
        return None

    async def _acquire(self, lane: Priority = Priority.ORDINARY) -> ClientConnection:
        while True:
            connection = await self._turn(lane)
            if connection is not None:
                return connection
            try:
                return await self._connect(lane)
            except _Scarce:
                continue

    async def _turn(self, lane: Priority) -> ClientConnection | None:
        """Wait for a connection, or for leave to open one."""
        if self._closed:
            raise self._unreachable("pool closed")
        if not any(waiters for one, waiters in self._waiters.items() if one <= lane):
            granted, connection = self._grant(lane)
            if granted:
                return connection
        waiter: asyncio.Future[ClientConnection | None] = asyncio.get_running_loop().create_future()
        self._waiters[lane].append(waiter)
        try:
            return await waiter
        except asyncio.CancelledError:
            if waiter.done() and not waiter.cancelled() and waiter.exception() is None:
                self._give_back(waiter.result(), lane)
            raise
        finally:
            del waiter  # it keeps its error, whose traceback refers to this frame

    def _give_back(self, connection: ClientConnection | None, lane: Priority) -> None:
        """Take back what was given to a request that is no more."""
        self._patient -= lane is Priority.LONG_POLL
        if connection is None:
            self._opening -= 1
            self._assign()
        else:
            self._release(connection)

    def _release(self, connection: ClientConnection) -> None:
        if connection.closed or self._closed or connection.generation != self._generation:
            connection.abort()
            return
        connection.idle_since = asyncio.get_running_loop().time()
        self._idle.append(connection)
        self._assign()
        if self._idle_seconds_max is not None:
            self._prune(connection.idle_since - self._idle_seconds_max)

    def _prune(self, oldest: float) -> None:
        """Close what has been idle since before `oldest`; the longest idle stand first."""
        while self._idle and self._idle[0].idle_since < oldest and self.size > self._size_min:
            connection = self._idle.popleft()
            self._open.pop(id(connection), None)
            connection.abort()

    def _lost(self, connection: ClientConnection) -> None:
        self._open.pop(id(connection), None)
        if connection in self._idle:
            self._idle.remove(connection)
        self._assign()

    # -- I/O ----------------------------------------------------------------------------------

    async def _request(self, message: bytes, lane: Priority) -> bytes:
        connection = await self._acquire(lane)
        try:
            return await connection.request(message)
        finally:
            self._patient -= lane is Priority.LONG_POLL
            self._release(connection)

    async def _connect(self, lane: Priority) -> ClientConnection:
        """Open a connection; its place is already counted in `_opening`."""
        generation = self._generation
        try:
            async with asyncio.timeout(self._connect_seconds):
                connection = await open_connection(
                    self._network, self.address, self._greeting, self._lost
                )
        except TimeoutError as error:
            self._give_back(None, lane)
            raise MongoError(
                Code.NETWORK_TIMEOUT,
                f"no connection to {self.address} within {self._connect_seconds} s",
            ) from error
        except OSError as error:
            if error.errno in (errno.EMFILE, errno.ENFILE) and not self._closed:
                loop = asyncio.get_running_loop()
                self._scarce_until = loop.time() + _SCARCE_SECONDS
                loop.call_later(_SCARCE_SECONDS, self._assign)
                self._give_back(None, lane)
                raise _Scarce from None
            self._give_back(None, lane)
            raise self._unreachable(str(error)) from error
        except BaseException:
            self._give_back(None, lane)
            raise
        self._opening -= 1
        self._open[id(connection)] = connection
        self.opened += 1
        connection.generation = generation
        if self._closed:
            connection.abort()
            raise self._unreachable("pool closed")
        return connection

    def _next_request_id(self) -> int:
        self._last_request_id = (self._last_request_id + 1) & 0x7FFFFFFF
        return self._last_request_id

    def _unreachable(self, reason: str) -> MongoError:
        return MongoError(Code.HOST_UNREACHABLE, f"{self.address}: {reason}")
