"""The mock's deployments, and the port through which their clients reach them."""

from __future__ import annotations

import asyncio
import os
import secrets
import sys
import threading
import time
from collections.abc import Callable
from contextlib import ExitStack
from functools import cache
from tempfile import TemporaryDirectory
from typing import Final, cast

from msgspec import convert
from msgspec.structs import replace

from psdb.testserver.mock_host import ADDRESS, READY, TICKET, Ticket, switches
from psdb.testserver.mock_host.deployment import Deployment
from psdb_base.encoding.bson_codec import decode, encode
from psdb_base.errors import MongoError
from psdb_base.limits import PRE_LOGIN_MESSAGE_BYTES_MAX
from psdb_base.scheduling import scheduler
from psdb_base.scheduling.pausing import Pause
from psdb_wire.frames import FrameReader, build_op_msg, parse
from psdb_world.background import BackgroundTasks
from psdb_world.event_loop import run_loop
from psdb_world.files import descriptors
from psdb_world.files.memory_disk import BlockPool, MemoryDisk
from psdb_world.ports import World
from psdb_world.real import SharedFile, real_world

_RUNNING_MIN: Final = 16
"""This many members never stop, so that a test's fail points and parameters stay in effect."""
_IDLE_SECONDS: Final = 2.0
_DBPATH_IN_MEMORY: Final = "/data/db"


class Host:
    """The deployments of one test process and its forks."""

    def __init__(self, world: World, at_exit: ExitStack) -> None:
        self._world, self._at_exit = world, at_exit
        self._disabled = switches.disabled()
        self._tasks = BackgroundTasks(world)
        self._secret = secrets.token_hex(16)
        self._port = 0
        self._pool = BlockPool()
        self._open_report = cache(SharedFile)
        self._deployments: dict[str, Deployment] = {}
        self._removed: set[str] = set()

    async def serve(self) -> int:
        """Listen, and stop idle members until the process exits."""
        listener = await self._world.network.listen(ADDRESS, 0, lambda: _Arrival(self))
        self._port = listener.port
        sys.stderr.write(f"\n{READY} {self._port} {self._secret}\n")
        sys.stderr.flush()
        os.dup2(sys.stderr.fileno(), sys.stdout.fileno())
        while True:
            await asyncio.sleep(_IDLE_SECONDS / 4)
            running = [one for one in self._deployments.values() if one.is_running]
            for deployment in sorted(running, key=Deployment.last_used)[:-_RUNNING_MIN]:
                if time.monotonic() - deployment.last_used() > _IDLE_SECONDS:
                    self._tasks.keep(deployment.stop_unless_used())

    def admit(self, transport: asyncio.Transport, ticket: Ticket, handshake: bytes) -> None:
        """Pass a connection to its deployment, or close it."""
        # A fork can outlive its parent's client. It must not take an empty deployment for that one.
        if ticket.name in self._removed or not secrets.compare_digest(ticket.secret, self._secret):
            transport.close()
            return
        if ticket.name not in self._deployments:
            self._deployments[ticket.name] = self._create(ticket)
        self._tasks.keep(self._deployments[ticket.name].accept(transport, handshake))

    def _create(self, ticket: Ticket) -> Deployment:
        report = self._open_report(ticket.scan_report) if ticket.scan_report else None
        world = replace(self._world, scan_report=report)
        if switches.MEMORY_DISK in self._disabled:
            dbpath = self._at_exit.enter_context(TemporaryDirectory(ignore_cleanup_errors=True))
        else:
            world, dbpath = replace(world, disk=MemoryDisk(self._pool)), _DBPATH_IN_MEMORY
        may_rest = switches.RESTING_TICKS not in self._disabled
        return Deployment(world, dbpath, self._port, ticket.version, may_rest=may_rest)

    def remove(self, name: str) -> None:
        self._removed.add(name)
        if (deployment := self._deployments.pop(name, None)) is not None:
            self._tasks.keep(deployment.stop())


class _Arrival(asyncio.Protocol):
    """A connection until its handshake has arrived. A driver sends no more before the reply."""

    _transport: asyncio.Transport

    def __init__(self, host: Host) -> None:
        self._host = host
        self._reader = FrameReader(PRE_LOGIN_MESSAGE_BYTES_MAX)

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast("asyncio.Transport", transport)

    def data_received(self, data: bytes) -> None:
        try:
            for message in map(parse, self._reader.feed(data)[:1]):
                body = decode(message.body)
                ticket = convert(body["client"].pop(TICKET), Ticket)
                handshake = build_op_msg(message.request_id, 0, encode(body))
                self._transport.pause_reading()
                self._host.admit(self._transport, ticket, handshake)
        except AttributeError, KeyError, MongoError, OSError, TypeError, ValueError:
            self._transport.close()


async def _serve(next_removal: Callable[[], bytes], at_exit: ExitStack) -> int:
    world = replace(real_world(durable=False), liveness=None)  # a sole member has no peers
    descriptors.raise_limit()
    await scheduler.use_clock(time.perf_counter)
    Pause.submit = world.disk.submit
    host, loop = Host(world, at_exit), asyncio.get_running_loop()

    def pass_removals() -> None:
        while True:
            loop.call_soon_threadsafe(host.remove, next_removal().decode())

    threading.Thread(target=pass_removals, daemon=True).start()
    return await host.serve()


def run(next_removal: Callable[[], bytes], at_exit: ExitStack) -> None:
    """Serve forever. `next_removal` blocks until it can return the name of a deployment."""
    run_loop(_serve(next_removal, at_exit))
