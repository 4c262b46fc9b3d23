"""The fork server's substitute on Windows: each server starts in a new interpreter."""

from __future__ import annotations

import asyncio
import contextlib
import subprocess
import sys
from pathlib import Path

import psutil

from psdb.launch.fork_server import Child
from psdb_world.platforms import system


class SpawnedChild(Child):
    """A server that is controlled without signals."""

    def __init__(self, process: asyncio.subprocess.Process) -> None:
        super().__init__(process.pid)
        self._process = process
        self._waiting = asyncio.ensure_future(self._record_exit())
        self._killed: list[psutil.Process] = []

    async def _record_exit(self) -> None:
        code = await self._process.wait()
        self.terminate()
        await asyncio.to_thread(psutil.wait_procs, self._killed)  # they hold the lock and the port
        self.ended(code)

    def _family(self) -> list[psutil.Process]:
        """Return the process and its descendants: a virtual environment's Python is a launcher."""
        with contextlib.suppress(psutil.NoSuchProcess):
            if self._process.returncode is None:
                process = psutil.Process(self.pid)
                return [*process.children(recursive=True), process]
        return []

    def kill(self) -> None:
        for process in self._family():
            self._killed.append(process)
            with contextlib.suppress(psutil.Error):  # it is already exiting
                process.kill()

    def terminate(self) -> None:
        """Close the server's stdin, which a supervised server takes as a request to stop."""
        assert self._process.stdin is not None
        self._process.stdin.close()

    def pause(self) -> None:
        for process in self._family():
            with contextlib.suppress(psutil.NoSuchProcess):
                process.suspend()

    def resume(self) -> None:
        for process in self._family():
            with contextlib.suppress(psutil.NoSuchProcess):
                process.resume()


class Spawner:
    """Starts servers that end with this process. Implements `fork_server.Launcher`."""

    def __init__(self) -> None:
        self._children: list[SpawnedChild] = []

    async def connect(self) -> None:
        """Do nothing: there is no other process."""

    async def listen(self) -> None:
        await asyncio.Event().wait()

    async def spawn(self, _name: str, arguments: list[str], log: Path) -> Child:
        with log.open("ab") as stderr:
            process = await asyncio.create_subprocess_exec(
                *(sys.executable, "-P", "-m", "psdb", *arguments),
                stdin=subprocess.PIPE,
                stdout=subprocess.DEVNULL,
                stderr=stderr,
            )
        system.bind_to_this_process(process.pid)
        self._children = [child for child in self._children if child.returncode is None]
        self._children.append(SpawnedChild(process))
        return self._children[-1]

    def close(self) -> None:
        """Kill all servers."""
        for child in self._children:
            child.kill()

    async def wait_closed(self) -> None:
        for child in self._children:
            await child.wait()
