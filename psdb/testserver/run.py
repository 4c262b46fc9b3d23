"""Runs a test server: folder, fork server and event loop, and their end."""

from __future__ import annotations

import asyncio
import os
import tempfile
from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import TYPE_CHECKING

from psdb.launch.fork_server import ForkServer, Main

if TYPE_CHECKING:
    from psdb.testserver.service import Service


def run(work: Callable[[Service], Awaitable[int]], main: Main) -> int:
    """Hold up servers, each `main`, while `work` does; return its exit code when all are gone."""
    folder = Path(tempfile.mkdtemp(prefix="psdb-"))
    fork_server = ForkServer(["shardsvr"], main, scratch=folder)
    # Beside the fork server, which loads much more at this moment.
    from psdb.testserver.service import Service

    async def serve() -> int:
        service = Service(folder, fork_server)
        await service.begin()
        try:
            return await work(service)
        finally:
            service.close()

    code = asyncio.run(serve())
    os.waitpid(fork_server.pid, 0)
    return code
