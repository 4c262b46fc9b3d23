"""The process behind `psdb.mock`, which runs many replica sets of one member on one event loop.

A process for each would take 20 MB, and resetting a used one could miss a user or a setting. Each
deployment is therefore new, and has its own directory and ports:

1. A few are started in advance, so that a client need not wait for an election.
2. An idle member still costs timers and open files, and pytest keeps the clients of finished tests.
   Beyond the most recently used ones, an idle member stops. Its ports stay open, and the next
   request starts it again from its files.
3. The deployment is removed when its last client has been collected.

Clients connect in load-balanced mode, in which a driver needs no monitoring thread or connection.
"""

from __future__ import annotations

import asyncio
import gc
import itertools
import os
import shutil
import sys
import tempfile
import time
from collections import deque
from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import Any, Final

from msgspec.structs import replace

from psdb.directory.cluster_file import HOST
from psdb.launch.imports import importing_server
from psdb.testserver.control_service import ControlService
from psdb_base.documents.values import Document
from psdb_base.scheduling import scheduler
from psdb_base.scheduling.pausing import Pause
from psdb_wire.channel import LocalChannel
from psdb_wire.connection import SENT, Connection
from psdb_wire.frames import Message
from psdb_wire.server import Server
from psdb_world.background import BackgroundTasks
from psdb_world.files import descriptors
from psdb_world.futures import shield
from psdb_world.logs.log_writer import RealLog
from psdb_world.ports import World
from psdb_world.real import real_world

with importing_server(keeps_code=True):
    from psdb.launch.serve import run_loop
    from psdb_shardsvr.commands.table import MEMBER_COMMANDS
    from psdb_shardsvr.member import Member

_REPLICA_SET: Final = "rs0"
_SPARES: Final = 3
_RUNNING_MIN: Final = 16
"""This many members never stop, so that a test's fail points and parameters stay in effect."""
_IDLE_SECONDS: Final = 2.0
"""This exceeds the time after which a client discards an idle connection."""
_POLL_SECONDS: Final = 0.002


class _Deployment:
    """One replica set, whose member may be stopped."""

    def __init__(self, world: World, directory: Path) -> None:
        self._world = replace(world, log=RealLog(world.clock).logger)
        self._directory = directory
        self._server = Server(world, self._handle, quiet=True, ends_on_disconnect=self._ends)
        self._changing = asyncio.Lock()
        self._own_port = self.port = 0
        self.member: Member | None = None
        self.last_used = time.monotonic()

    async def create(self) -> _Deployment:
        self._own_port = await self._server.listen(HOST, 0)
        self.port = await self._server.listen(HOST, 0, balanced=True)
        self.member = member = await self._start()
        config = {"_id": _REPLICA_SET, "members": [{"_id": 0, "host": member.host}]}
        channel = LocalChannel(member.handle, self._server.next_connection_id)
        await channel.command("admin", {"replSetInitiate": config})
        await _until_writable(member)
        return self

    async def _start(self) -> Member:
        options: Document = {
            "net": {"bindIp": HOST, "port": self._own_port},
            "replication": {"replSetName": _REPLICA_SET},
            "setParameter": {"enableTestCommands": "1"},
        }
        member = Member(self._world, MEMBER_COMMANDS, options, str(self._directory))
        member.identity.has_role = False
        member.host, member.server = f"{HOST}:{self._own_port}", self._server
        await member.start()
        return member

    def _handle(self, connection: Connection, message: Message) -> Any:
        self.last_used = time.monotonic()
        if self.member is not None:
            return self.member.handler(connection, message)
        if not connection.is_balanced:  # a member probes its own port at startup, to detect a copy
            connection.close()
            return SENT
        return self._handle_after_start(connection, message)

    async def _handle_after_start(self, connection: Connection, message: Message) -> Any:
        member = await shield(asyncio.ensure_future(self._resume()))
        return await member.handle(connection, message)

    def _ends(self, connection: Connection, message: Message) -> bool:
        return self.member is not None and self.member.ends_on_disconnect(connection, message)

    async def _resume(self) -> Member:
        async with self._changing:
            if self.member is None:
                await _until_writable(member := await self._start())
                self.member = member
            return self.member

    async def stop_if_idle(self) -> None:
        """Stop the member, unless a client could notice."""
        async with self._changing:
            member = self.member
            if member is None or time.monotonic() - self.last_used < _IDLE_SECONDS:
                return
            if not (self._server.active or member.cursors.open or member.transactions.idle()):
                await self._stop(member)

    async def _stop(self, member: Member) -> None:
        self.member = member.server = None  # it would close the ports
        for connection in self._server.connections:
            connection.abort()
        await member.stop()

    async def remove(self) -> None:
        await self._server.close(timeout_seconds=0)
        async with self._changing:
            if self.member is not None:
                await self._stop(self.member)
        await asyncio.to_thread(shutil.rmtree, self._directory, ignore_errors=True)


async def _until_writable(member: Member) -> None:
    assert member.replica_set is not None
    while not member.replica_set.is_primary:  # noqa: ASYNC110 -- an election takes milliseconds
        await asyncio.sleep(_POLL_SECONDS)


class Host(ControlService):
    """The deployments of one test process, by the ports of their clients."""

    def __init__(self, directory: Path, world: World) -> None:
        super().__init__(directory, HANDLERS)
        self._world = world
        self._tasks = BackgroundTasks(world)
        self._numbers = itertools.count(1)
        self._spares: deque[asyncio.Task[_Deployment]] = deque()
        self._deployments: dict[int, _Deployment] = {}
        self._tasks.supervise("IdleMembers", self._stop_idle_members)

    async def start(self) -> int:
        """Return the port of a deployment that no client has used."""
        while len(self._spares) <= _SPARES:
            new = _Deployment(self._world, self.directory / str(next(self._numbers)))
            self._spares.append(asyncio.create_task(new.create()))
        deployment = await self._spares.popleft()
        self._deployments[deployment.port] = deployment
        deployment.last_used = time.monotonic()
        return deployment.port

    async def stop(self, port: int) -> None:
        await self._deployments.pop(port).remove()

    async def _stop_idle_members(self) -> None:
        while True:
            await asyncio.sleep(_IDLE_SECONDS / 4)
            running = [one for one in self._deployments.values() if one.member is not None]
            for deployment in sorted(running, key=lambda one: one.last_used)[:-_RUNNING_MIN]:
                await deployment.stop_if_idle()


HANDLERS: Final[dict[str, Callable[..., Awaitable[Any]]]] = {"start": Host.start, "stop": Host.stop}


async def _serve(directory: Path) -> int:
    world = replace(real_world(durable=False), liveness=None)  # a sole member has no peers
    descriptors.raise_limit()
    await scheduler.use_clock(time.perf_counter)
    Pause.submit = world.disk.submit
    MEMBER_COMMANDS.load()
    gc.freeze()
    host = Host(directory, world)
    await host.begin()
    try:
        await host.serve_requests()
    finally:
        # No data outlives the process, so its members need no shutdown.
        shutil.rmtree(directory, ignore_errors=True)
        sys.stderr.flush()
        os._exit(0)


if __name__ == "__main__":
    run_loop(_serve(Path(tempfile.mkdtemp(prefix="psdb-"))))
