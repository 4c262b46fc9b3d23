"""A private listener on a loopback port, where a Unix domain socket is not available."""

from __future__ import annotations

import asyncio
import contextlib
import secrets
import socket
from collections.abc import Awaitable, Callable


async def listen(
    handler: Callable[[asyncio.StreamReader, asyncio.StreamWriter], Awaitable[None]], _path: str
) -> tuple[asyncio.Server, str]:
    """Listen on a free port. The address contains a secret that each client sends first."""
    secret = secrets.token_hex(16)

    async def authenticate(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with contextlib.closing(writer), contextlib.suppress(EOFError, ConnectionError):
            if secrets.compare_digest(await reader.readexactly(len(secret)), secret.encode()):
                await handler(reader, writer)

    server = await asyncio.start_server(authenticate, "127.0.0.1", 0)
    return server, f"{server.sockets[0].getsockname()[1]}:{secret}"


def connect(address: str) -> socket.socket:
    port, _, secret = address.partition(":")
    connection = socket.create_connection(("127.0.0.1", int(port)))
    connection.settimeout(None)
    connection.sendall(secret.encode())
    return connection
