"""Setup and teardown of a test server: its temporary directory, fork server and event loop."""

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
    """Run `work` with a service whose servers run `main`.

    Returns the exit code of `work` after all servers have exited.
    """
    directory = Path(tempfile.mkdtemp(prefix="psdb-"))
    fork_server = ForkServer(["shardsvr"], main, scratch=directory)
    # Imported after the fork, so that it overlaps with the fork server's larger imports.
    from psdb.testserver.service import Service

    async def serve() -> int:
        service = Service(directory, fork_server)
        await service.begin()
        try:
            return await work(service)
        finally:
            service.close()

    code = asyncio.run(serve())
    os.waitpid(fork_server.pid, 0)
    return code
