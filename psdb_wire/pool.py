"""A connection pool to one server. Each connection carries one request at a time.

Connections are assigned synchronously (`_assign`) before any I/O starts, so the pool's counters are
consistent at every `await`.

Requests have priorities, so that a request that could unblock a server never queues behind the
requests that it would unblock.
"""

from __future__ import annotations

import asyncio
import enum
import errno
from collections import deque
from collections.abc import Awaitable, Callable
from typing import Final

from psdb_base.codes import Code
from psdb_base.documents.values import Document
from psdb_base.errors import MongoError
from psdb_wire.budget import Budget
from psdb_wire.channel import run_command
from psdb_wire.client_connection import CONNECT_SECONDS, ClientConnection, open_connection
from psdb_wire.handshake import Handshake
from psdb_world.ports import Network

CONTROL_CONNECTIONS: Final = 8
"""Connections beyond `size_max` that requests with `Priority.CONTROL` may open."""
_ARRIVING_REPLY_BYTES: Final = 48 * 1024 * 1024
_DESCRIPTOR_BACKOFF_SECONDS: Final = 1.0
"""After running out of file descriptors, open no new connection for this long."""


class Priority(enum.IntEnum):
    """The priority of a request when connections are scarce. Lower values are served first.

    CONTROL: other requests may depend on it, so it can exceed the connection limit.
    LONG_POLL: it blocks on the server, so such requests get at most half of the connections.
    """

    CONTROL = 0
    ORDINARY = 1
    LONG_POLL = 2


class _OutOfDescriptors(Exception):  # noqa: N818 -- a signal to wait, not an error
    """No file descriptor is available for another connection."""


class ConnectionPool:
    """A pool of at most `size_max` connections to one address.

    Args:
        greeting: The handshake for each new connection.
        size_min: Connections that `warm` opens and that stay open when idle.
        size_max: The connection limit. Further requests wait for a connection.
        idle_seconds_max: Connections idle for longer are closed; None disables this.
        connect_seconds: The timeout for opening a connection, including the handshake.

    Attributes:
        failure: The error of the latest attempt to connect, if that failed.
    """

    def __init__(
        self,
        network: Network,
        host: str,
        port: int,
        greeting: Handshake,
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
            priority: deque() for priority in Priority
        }
        self._long_polls = 0
        self._replies = Budget(_ARRIVING_REPLY_BYTES)
        self._backoff_until = 0.0
        self._open: dict[int, ClientConnection] = {}
        self._opening = 0
        self.opened = 0
        self.failure: MongoError | None = None
        self._generation = 0
        self._closed = False
        self._last_request_id = 0

    def counts(self) -> Document:
        """Return the pool's counters under the field names of `connPoolStats`."""
        return {
            "inUse": len(self._open) - len(self._idle),
            "available": len(self._idle),
            "leased": 0,
            "created": self.opened,
            "refreshing": self._opening,
        }

    @property
    def size(self) -> int:
        """Number of connections that are open or being opened."""
        return len(self._open) + self._opening

    async def warm(self) -> None:
        """Open connections until there are `size_min`. Raises like `request`."""
        while not self._closed and self.size < self._size_min:
            self._opening += 1
            self._release(await self._connect(Priority.ORDINARY))

    async def request(
        self,
        message: bytes,
        *,
        timeout_seconds: float | None = None,
        priority: Priority = Priority.ORDINARY,
        command: Document | None = None,
    ) -> bytes:
        """Send a whole OP_MSG and return the whole reply, or b"" if none is expected.

        `command` is the decoded request, for `abort_requests`.

        Raises HostUnreachable (6) or NetworkTimeout (89). Without `timeout_seconds`, the latter
        means that no connection could be opened, so the request has not been sent.
        """
        if timeout_seconds is not None:
            try:
                async with asyncio.timeout(timeout_seconds):
                    return await self.request(message, priority=priority, command=command)
            except TimeoutError as error:
                raise MongoError(
                    Code.NETWORK_TIMEOUT, f"no reply from {self.address} within {timeout_seconds} s"
                ) from error
        is_long_poll = priority is Priority.LONG_POLL
        is_next = not (is_long_poll or any(self._waiters.values()))
        connection = (self._take_idle() if is_next else None) or await self._acquire(priority)
        connection.command = command
        try:
            return await connection.request(message)
        finally:
            connection.command = None
            self._long_polls -= is_long_poll
            self._release(connection)

    async def command(
        self,
        db: str,
        command: Document,
        *,
        timeout_seconds: float | None = None,
        priority: Priority = Priority.ORDINARY,
    ) -> Document:
        """Run a command on `db` and return the reply. Raises MongoError for an error reply."""

        def send(message: bytes) -> Awaitable[bytes]:
            return self.request(message, timeout_seconds=timeout_seconds, priority=priority)

        return await run_command(send, self._next_request_id(), db, command)

    def clear(self) -> None:
        """Close the idle connections now, and the busy ones when their requests finish."""
        self._generation += 1
        while self._idle:
            self._idle.pop().abort()

    def keep_only(self, ips: tuple[str, ...]) -> None:
        """Clear the pool if it has a connection to an IP address that its name no longer has."""
        if any(connection.remote_ip not in ips for connection in self._open.values()):
            self.clear()

    def abort_requests(self, selects: Callable[[Document], bool]) -> None:
        """Fail the running requests that a function selects with HostUnreachable (6)."""
        for connection in list(self._open.values()):
            if connection.command is not None and selects(connection.command):
                connection.abort()

    async def close(self) -> None:
        """Close all connections. Running and waiting requests fail with HostUnreachable (6)."""
        self._closed = True
        self._idle.clear()
        for connection in list(self._open.values()):
            connection.abort()
        for waiters in self._waiters.values():
            while waiters:
                waiter = waiters.popleft()
                if not waiter.done():
                    waiter.set_exception(self._unreachable("pool closed"))

    # -- assigning connections ----------------------------------------------------------------

    def _assign(self) -> None:
        """Serve the waiters by priority, and in arrival order within a priority."""
        for priority, waiters in self._waiters.items():
            while waiters:
                if waiters[0].done():  # canceled
                    waiters.popleft()
                    continue
                granted, connection = self._grant(priority)
                if not granted:
                    break
                waiters.popleft().set_result(connection)

    def _grant(self, priority: Priority) -> tuple[bool, ClientConnection | None]:
        """Return whether a request can proceed, and its idle connection (None: open one)."""
        if priority is Priority.LONG_POLL and self._long_polls >= max(1, self._size_max // 2):
            return False, None
        connection = self._take_idle()
        if connection is None:
            extra = CONTROL_CONNECTIONS if priority is Priority.CONTROL else 0
            if self.size >= self._size_max + extra or self._is_backing_off():
                return False, None
            self._opening += 1
        self._long_polls += priority is Priority.LONG_POLL
        return True, connection

    def _is_backing_off(self) -> bool:
        return self._backoff_until > 0 and asyncio.get_running_loop().time() < self._backoff_until

    def _take_idle(self) -> ClientConnection | None:
        while self._idle:
            connection = self._idle.pop()
            if not connection.closed:
                return connection
        return None

    async def _acquire(self, priority: Priority = Priority.ORDINARY) -> ClientConnection:
        while True:
            connection = await self._wait_for_slot(priority)
            if connection is not None:
                return connection
            try:
                return await self._connect(priority)
            except _OutOfDescriptors:
                continue
            except MongoError as error:
                self.failure = error.copy()
                raise

    async def _wait_for_slot(self, priority: Priority) -> ClientConnection | None:
        """Wait for an idle connection, or for permission to open one (None)."""
        if self._closed:
            raise self._unreachable("pool closed")
        if not any(waiters for other, waiters in self._waiters.items() if other <= priority):
            granted, connection = self._grant(priority)
            if granted:
                return connection
        waiter: asyncio.Future[ClientConnection | None] = asyncio.get_running_loop().create_future()
        self._waiters[priority].append(waiter)
        try:
            return await waiter
        except asyncio.CancelledError:
            if waiter.done() and not waiter.cancelled() and waiter.exception() is None:
                self._release_slot(waiter.result(), priority)
            raise
        finally:
            del waiter  # break the cycle future -> exception -> traceback -> frame

    def _release_slot(self, connection: ClientConnection | None, priority: Priority) -> None:
        """Release the connection or slot granted to a request that failed or was canceled."""
        self._long_polls -= priority is Priority.LONG_POLL
        if connection is None:
            self._opening -= 1
            self._assign()
        else:
            self._release(connection)

    def _release(self, connection: ClientConnection) -> None:
        if connection.closed:  # aborting it could discard a cancellation that is on its way
            return
        if self._closed or connection.generation != self._generation:
            connection.abort()
            return
        connection.idle_since = asyncio.get_running_loop().time()
        self._idle.append(connection)
        if any(self._waiters.values()):
            self._assign()
        if self._idle_seconds_max is not None:
            self._prune(connection.idle_since - self._idle_seconds_max)

    def _prune(self, oldest: float) -> None:
        """Close the connections idle since before `oldest`. `_idle` is ordered oldest first."""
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

    async def _connect(self, priority: Priority) -> ClientConnection:
        """Open a connection, whose slot is already counted in `_opening`."""
        generation = self._generation
        try:
            connection = await open_connection(
                self._network,
                self.address,
                self._greeting,
                self._lost,
                seconds=self._connect_seconds,
            )
        except TimeoutError as error:
            self._release_slot(None, priority)
            raise MongoError(
                Code.NETWORK_TIMEOUT,
                f"no connection to {self.address} within {self._connect_seconds} s",
            ) from error
        except OSError as error:
            if error.errno in (errno.EMFILE, errno.ENFILE) and not self._closed:
                loop = asyncio.get_running_loop()
                self._backoff_until = loop.time() + _DESCRIPTOR_BACKOFF_SECONDS
                loop.call_later(_DESCRIPTOR_BACKOFF_SECONDS, self._assign)
                self._release_slot(None, priority)
                raise _OutOfDescriptors from None
            self._release_slot(None, priority)
            raise self._unreachable(str(error)) from error
        except BaseException:
            self._release_slot(None, priority)
            raise
        self._opening -= 1
        self._open[id(connection)] = connection
        self.opened += 1
        self.failure = None
        connection.generation, connection.replies = generation, self._replies
        if self._closed:
            connection.abort()
            raise self._unreachable("pool closed")
        return connection

    def _next_request_id(self) -> int:
        self._last_request_id = (self._last_request_id + 1) & 0x7FFFFFFF
        return self._last_request_id

    def _unreachable(self, reason: str) -> MongoError:
        return MongoError(Code.HOST_UNREACHABLE, f"{self.address}: {reason}")
