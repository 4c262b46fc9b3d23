"""A trial of the connection that the servers of a `psdb up` cluster make to each other.

Flags that suit a single process may not permit it, because only clients connect to that process.
"""

from __future__ import annotations

import argparse
import asyncio
from contextlib import ExitStack
from typing import Final, cast

from psdb.directory.cluster_file import HOST
from psdb.launch.ports import listen_addresses
from psdb_world.network.tls import Tls
from psdb_world.real import real_world

_SECONDS_MAX: Final = 30.0
_MESSAGE: Final = bytes(16)
"""A listener distinguishes plain text from TLS by the first bytes."""


class _End(asyncio.Protocol):
    """Either end of the connection. It succeeds when a message returns to the end that began."""

    def __init__(self, *, begins: bool = False) -> None:
        self._begins = begins
        self._has_received = False
        self.succeeded: asyncio.Future[bool] = asyncio.get_running_loop().create_future()

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast("asyncio.Transport", transport)
        if self._begins:
            self._transport.write(_MESSAGE)

    def data_received(self, data: bytes) -> None:
        self._has_received = True
        if not self._begins:
            self._transport.write(data)
        self._transport.close()

    def connection_lost(self, _error: Exception | None) -> None:
        if not self.succeeded.done():
            self.succeeded.set_result(self._has_received)


async def obstacle(options: argparse.Namespace, port: int) -> str | None:
    """Listen on a free port as a server would, and return why another could not connect to it."""
    network = real_world(tls=None if options.tls is None else Tls(options.tls)).network
    with ExitStack() as listeners:
        try:
            for address in listen_addresses(options):
                listeners.callback((await network.listen(address, port, _End)).close)
        except OSError as error:
            return f"its servers could not listen on {address}: {error}"
        client = _End(begins=True)
        try:
            async with asyncio.timeout(_SECONDS_MAX):
                await network.connect(HOST, port, lambda: client)
                if await client.succeeded:
                    return None
            reason = "the certificate is not accepted from a client; add --tlsClusterFile"
        except ConnectionRefusedError:
            reason = f"add {HOST} to --bind_ip"
        except OSError as error:
            reason = f"{error}; the certificate must be valid for that address and for --tlsCAFile"
    return f"its servers could not connect to each other at {HOST}: {reason}"
