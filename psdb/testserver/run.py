"""Setup and teardown of a test server: its temporary directory, fork server and event loop."""

from __future__ import annotations

import asyncio
import os
import shutil
import sys
import tempfile
from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import TYPE_CHECKING

from psdb.launch.fork_server import ForkServer, Launcher, Main
from psdb.launch.imports import importing_server
from psdb_world.platforms import system

if TYPE_CHECKING:
    from psdb.testserver.service import Service

type Work = Callable[["Service"], Awaitable[int]]


def run(work: Work, main: Main) -> int:
    """Run `work` with a service whose servers run `main`.

    Returns the exit code of `work` after all servers have exited.
    """
    system.skip_drive_flushes()
    directory = Path(tempfile.mkdtemp(prefix="psdb-"))
    if sys.platform == "win32":
        return asyncio.run(_serve_without_fork(work, directory))
    fork_server = ForkServer(["shardsvr"], main, scratch=directory)
    code = asyncio.run(_serve(work, directory, fork_server))
    os.waitpid(fork_server.pid, 0)
    return code


async def _serve(work: Work, directory: Path, launcher: Launcher) -> int:
    # Imported after the fork, so that it overlaps with the fork server's larger imports.
    with importing_server():
        from psdb.testserver.service import Service

    service = Service(directory, launcher)
    await service.begin()
    try:
        return await work(service)
    finally:
        service.close()


async def _serve_without_fork(work: Work, directory: Path) -> int:
    from psdb.launch.spawner import Spawner

    spawner = Spawner()
    try:
        return await _serve(work, directory, spawner)
    finally:
        await spawner.wait_closed()
        shutil.rmtree(directory, ignore_errors=True)
