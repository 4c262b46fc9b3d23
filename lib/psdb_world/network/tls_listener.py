"""A listener that accepts TLS connections and, if allowed, plaintext ones on the same port.

The first bytes show which kind a client has opened. A connection is not handed to the server until
its handshake completes. Handshakes have a timeout, and if too many are in progress the oldest is
dropped.
"""

from __future__ import annotations

import asyncio
import contextlib
import errno
import socket
import ssl
from collections.abc import Callable
from typing import Any, Final

from psdb_world.log import Logger
from psdb_world.network.tls import Tls
from psdb_world.platforms import system

HANDSHAKE_SECONDS_MAX: Final = 30.0
HANDSHAKES_MAX: Final = 1000
_HANDSHAKE: Final = b"\x16\x03"
"""The first bytes of a TLS handshake, which are followed by a nonzero byte.

As a wire protocol length they would exceed 64 KiB, the limit for a connection's first message.
"""
_HANDSHAKE_BYTES: Final = 3
_PEEK_RETRY_SECONDS: Final = 0.01
_BACKOFF_SECONDS: Final = 1.0


class TlsListener:
    """Accepts connections on a set of listening sockets.

    Args:
        tls: The server's TLS configuration.
        factory: Creates the protocol for each connection.
    """

    def __init__(
        self,
        sockets: list[socket.socket],
        tls: Tls,
        factory: Callable[[], asyncio.Protocol],
        log: Logger,
    ) -> None:
        self._sockets = sockets
        self._tls = tls
        self._factory = factory
        self._log = log
        loop = asyncio.get_running_loop()
        self._accepting = [loop.create_task(self._accept(sock)) for sock in sockets]
        self._handshakes: dict[asyncio.Task[None], None] = {}

    @property
    def port(self) -> int:
        number: int = self._sockets[0].getsockname()[1]
        return number

    def close(self) -> None:
        """Stop accepting connections and abort the pending handshakes."""
        for task in (*self._accepting, *self._handshakes):
            task.cancel()
        for sock in self._sockets:
            sock.close()

    async def _accept(self, listening: socket.socket) -> None:
        loop = asyncio.get_running_loop()
        while True:
            try:
                client, _address = await loop.sock_accept(listening)
            except OSError as error:
                if error.errno in (errno.EMFILE, errno.ENFILE, errno.ENOBUFS, errno.ENOMEM):
                    await asyncio.sleep(_BACKOFF_SECONDS)
                continue
            if len(self._handshakes) >= HANDSHAKES_MAX:
                next(iter(self._handshakes)).cancel()
            task = loop.create_task(self._handshake(client))
            self._handshakes[task] = None
            task.add_done_callback(self._handshake_done)

    def _handshake_done(self, task: asyncio.Task[None]) -> None:
        self._handshakes.pop(task, None)

    async def _handshake(self, client: socket.socket) -> None:
        """Detect TLS, complete the handshake, and hand the connection to its protocol."""
        try:
            async with asyncio.timeout(HANDSHAKE_SECONDS_MAX):
                first = await _first_bytes(client)
                if not first:
                    client.close()
                    return
                client.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                secure = first[:-1] == _HANDSHAKE and first[-1] != 0
                if not secure and not self._tls.accepts_plaintext:
                    raise ssl.SSLError("the server is configured to only allow SSL connections")
                await asyncio.get_running_loop().connect_accepted_socket(
                    self._factory, client, ssl=self._tls.incoming if secure else None
                )
        except (OSError, TimeoutError) as error:
            self._reject(client, error)
        except asyncio.CancelledError:
            client.close()
            raise

    def _reject(self, client: socket.socket, error: Exception) -> None:
        remote: Any = None
        with contextlib.suppress(OSError):
            remote = "{}:{}".format(*client.getpeername()[:2])
        client.close()
        self._log.info(
            22988,
            "Error receiving request from client. Ending connection from remote",
            error={
                "code": 141,
                "codeName": "SSLHandshakeFailed",
                "errmsg": str(error) or "the handshake timed out",
            },
            remote=remote,
        )


async def _first_bytes(client: socket.socket) -> bytes:
    """Wait for a connection's first bytes and return them without consuming them."""
    while True:
        await system.wait_for_data(client)
        first = client.recv(_HANDSHAKE_BYTES, socket.MSG_PEEK)
        if len(first) in (0, _HANDSHAKE_BYTES):
            return first
        await asyncio.sleep(_PEEK_RETRY_SECONDS)
