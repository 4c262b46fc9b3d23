"""The control service of the test server, whose deployments have a process for each server."""

from __future__ import annotations

import asyncio
import itertools
from base64 import b64decode
from collections import defaultdict
from collections.abc import Awaitable, Callable
from functools import partial
from pathlib import Path
from typing import Any, Final

from psdb import recovery
from psdb.launch.fork_server import Launcher
from psdb.launch.ports import Ports
from psdb.testserver import accounts, restoring, snapshots, unblocking
from psdb.testserver.control_service import ControlService, DeploymentError
from psdb.testserver.deployment import Deployment, Spec
from psdb.testserver.faults import FaultInjector
from psdb_base.documents.values import Document
from psdb_base.encoding.bson_codec import decode
from psdb_base.errors import MongoError
from psdb_world.futures import shield
from psdb_world.real import real_world


class Service(ControlService):
    """The deployments of one test run.

    Args:
        directory: Holds all data and logs.
        launcher: Starts the server processes.
    """

    def __init__(self, directory: Path, launcher: Launcher) -> None:
        super().__init__(directory, HANDLERS)
        self._launcher = launcher
        self._ports = Ports()
        self._numbers = itertools.count(1)
        self._deployments: dict[int, FaultInjector] = {}
        self._snapshot_numbers = itertools.count(1)
        self._snapshots: dict[int, dict[int, snapshots.Snapshot]] = defaultdict(dict)
        self._shared: dict[str, asyncio.Task[Document]] = {}

    async def begin(self) -> None:
        """Also connect to the launcher, and set `ended` if it exits."""
        await super().begin()
        await self._launcher.connect()
        self._background.append(asyncio.create_task(self._until_launcher_ends()))

    def close(self) -> None:
        """Stop the launcher, which kills all servers."""
        super().close()
        self._launcher.close()

    async def _until_launcher_ends(self) -> None:
        await self._launcher.listen()
        self.ended.set()

    # -- requests --------------------------------------------------------------------------------

    def _injector(self, number: int) -> FaultInjector:
        """Return the fault injector of the deployment with this number."""
        found = self._deployments.get(number)
        if found is None:
            raise DeploymentError("the deployment has been stopped")
        return found

    async def start(self, spec: Document, share: str = "") -> Document:
        """Start a deployment, or return the running one that is shared under the name `share`."""
        if not share:
            return await self._start(Spec(**spec))
        if share not in self._shared or _has_failed(self._shared[share]):
            self._shared[share] = asyncio.ensure_future(self._start(Spec(**spec)))
        return await shield(self._shared[share])

    async def _start(self, spec: Spec) -> Document:
        number = next(self._numbers)
        deployment = Deployment(spec, self.directory / str(number), self._launcher, self._ports)
        try:
            await deployment.start()
            administrator = await accounts.create(deployment, spec.users)
        except BaseException:
            await deployment.stop()
            raise
        self._deployments[number] = FaultInjector(deployment)
        return {
            "number": number,
            "uri": accounts.uri_of(deployment, spec.users[0] if spec.users else None),
            "admin_uri": accounts.uri_of(deployment, administrator),
            "sets": deployment.sets(),
            "folder": str(deployment.layout.dbpath),
            "members": list(deployment.processes),
            "routers": [router.address for router in deployment.layout.of_role("router")],
        }

    async def stop(self, number: int) -> None:
        """Stop a deployment and remove its data."""
        self._snapshots.pop(number, None)
        found = self._deployments.pop(number, None)
        if found is not None:
            await found.deployment.stop()

    async def reset(self, number: int) -> None:
        """End all faults, reset the clock and drop all databases."""
        found = self._injector(number)
        await found.end_all()
        await unblocking.unblock(found)
        found.deployment.clock.reset()
        await found.deployment.drop_databases()

    async def unblock(self, number: int) -> None:
        await unblocking.unblock(self._injector(number))

    async def command(self, number: int, address: str, encoded: str) -> None:
        await unblocking.undo(self._injector(number), address, decode(b64decode(encoded)))

    async def clock(
        self,
        number: int,
        *,
        set_ms: int | None = None,
        advance_ms: int | None = None,
        reset: bool = False,
    ) -> int:
        """Change the application clock, if requested, and return its time."""
        deployment = self._injector(number).deployment
        clock = deployment.clock
        if advance_ms is not None:
            set_ms = clock.now_ms() + advance_ms
        if set_ms is not None:
            clock.set(set_ms)
            await deployment.expire_documents()
        elif reset:
            clock.reset()
        return clock.now_ms()

    async def snapshot(self, number: int, databases: list[str], unused: list[int]) -> int:
        """Take a snapshot and return its number, after discarding the `unused` ones."""
        injector, known = self._injector(number), self._snapshots[number]
        for old in unused:
            known.pop(old, None)
        new = next(self._snapshot_numbers)
        known[new] = await snapshots.take(await _client_of(injector, cached=False), databases)
        return new

    async def restore(self, number: int, snapshot: int) -> None:
        injector, saved = self._injector(number), self._snapshots[number][snapshot]
        try:
            await restoring.restore(await _client_of(injector, cached=True), saved)
        except MongoError:  # a primary may have stepped down; restoring is idempotent
            await restoring.restore(await _client_of(injector, cached=False), saved)

    async def back_up(self, number: int, directory: str) -> None:
        """Write a backup into an empty directory."""
        client = await _client_of(self._injector(number), cached=False)
        await recovery.backup.download(real_world(), partial(client.run, "admin"), directory)

    async def end_faults(self, number: int) -> None:
        await self._injector(number).end_all()

    async def fault(self, number: int, name: str, **arguments: Any) -> Document:
        return await self._injector(number).inject(name, arguments)

    async def end_fault(self, number: int, fault: int) -> None:
        await self._injector(number).end(fault)

    async def heal(self, number: int) -> None:
        """End all partitions and delays."""
        await self._injector(number).heal()

    async def primary(self, number: int, **arguments: Any) -> str:
        """Wait for a primary and return its address."""
        return await self._injector(number).primary(arguments)


async def _client_of(injector: FaultInjector, *, cached: bool) -> snapshots.Client:
    return snapshots.Client(injector.deployment, await injector.primaries(cached=cached))


def _has_failed(task: asyncio.Task[Document]) -> bool:
    return task.done() and (task.cancelled() or task.exception() is not None)


HANDLERS: Final[dict[str, Callable[..., Awaitable[Any]]]] = {
    "back_up": Service.back_up,
    "clock": Service.clock,
    "command": Service.command,
    "end_fault": Service.end_fault,
    "end_faults": Service.end_faults,
    "fault": Service.fault,
    "heal": Service.heal,
    "primary": Service.primary,
    "reset": Service.reset,
    "restore": Service.restore,
    "snapshot": Service.snapshot,
    "start": Service.start,
    "stop": Service.stop,
    "unblock": Service.unblock,
}
