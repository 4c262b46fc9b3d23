"""The server's side of leases: granting them, and stopping when the last one ends."""

from __future__ import annotations

import asyncio
import hmac
import os
import socket
import sys
import threading
from collections.abc import Callable
from contextlib import suppress
from typing import Final

from psdb.embedded.directory import HOST, REFUSED, STOPPING
from psdb_base.errors import MongoError

_HANDSHAKE_SECONDS: Final = 10.0
_ACCEPT_RETRY_SECONDS: Final = 0.1


class Leases:
    """Counts the clients of the server. The process that started it holds the first lease.

    Args:
        request: What a client must send to obtain a lease.
        tool_request: What a command-line tool sends instead. It has the same length.
        reply: What it receives in return.
        stop: Called when the last lease ends.
        on_use: Receives whether an application holds a lease, whenever that changes. It refuses
            the lease by raising MongoError.
        may_grant: Called before each lease. If it returns false, the client gets no reply, and
            looks for a server again.
    """

    def __init__(
        self,
        request: str,
        tool_request: str,
        reply: str,
        stop: Callable[[], None],
        on_use: Callable[[bool], None],
        may_grant: Callable[[], bool],
    ) -> None:
        self._tool_request, self._on_use = tool_request.encode(), on_use
        self._may_grant = may_grant
        self._applications = 0
        self._request, self._reply, self._stop = request.encode(), reply.encode(), stop
        self._loop = asyncio.get_running_loop()
        self._count = 1
        self._listener = socket.create_server((HOST, 0))
        self._listener.setblocking(False)
        self.port: int = self._listener.getsockname()[1]

    async def serve(self) -> None:
        """Grant leases until canceled."""
        threading.Thread(target=self._watch_parent, name="first-lease", daemon=True).start()
        with self._listener:
            async with asyncio.TaskGroup() as tasks:
                while True:
                    try:
                        connection, _address = await self._loop.sock_accept(self._listener)
                    except OSError:  # for example, no descriptor is available
                        await asyncio.sleep(_ACCEPT_RETRY_SECONDS)
                    else:
                        tasks.create_task(self._hold(connection))

    def _watch_parent(self) -> None:
        os.read(sys.stdin.fileno(), 1)
        with suppress(RuntimeError):  # the loop has ended
            self._loop.call_soon_threadsafe(self._end_lease)

    def _end_lease(self) -> None:
        self._count -= 1
        if not self._count:
            self._stop()

    async def _hold(self, connection: socket.socket) -> None:
        with connection, suppress(OSError):
            connection.setblocking(False)
            request = await self._receive_request(connection)
            is_application = hmac.compare_digest(request, self._request)
            is_authentic = is_application or hmac.compare_digest(request, self._tool_request)
            if not is_authentic or not self._count or not self._may_grant():
                return
            try:
                self._count_applications(+is_application)
            except MongoError as error:
                await self._loop.sock_sendall(connection, REFUSED + os.fsencode(error.message))
                return
            self._count += 1
            try:
                await self._loop.sock_sendall(connection, self._reply)
                await self._loop.sock_recv(connection, 1)
            finally:
                self._count_applications(-is_application)
                self._end_lease()
            if not self._count:
                connection.send(STOPPING)
                connection.detach()  # the client learns of the exit when the system closes it

    def _count_applications(self, change: int) -> None:
        is_used = bool(self._applications + change)
        if is_used != bool(self._applications):
            self._on_use(is_used)
        self._applications += change

    async def _receive_request(self, connection: socket.socket) -> bytes:
        received = b""
        async with asyncio.timeout(_HANDSHAKE_SECONDS):
            while missing := len(self._request) - len(received):
                if not (data := await self._loop.sock_recv(connection, missing)):
                    break
                received += data
        return received
