"""Takes the orders of tests: one JSON line a connection, and one as the answer.

The service ends when whoever started it does, however that goes: its input is a pipe from there,
and it looks whose child it is, since a fork of that process may keep the pipe open.
"""

from __future__ import annotations

import asyncio
import itertools
import json
import os
import sys
from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import Any, Final

from psdb.launch.fork_server import ForkServer
from psdb.launch.signals import stop_signals
from psdb.testserver.deployment import Deployment, DeploymentError, Spec
from psdb.testserver.faults import Disturbances
from psdb.testserver.ports import Ports
from psdb_base.errors import MongoError
from psdb_base.values import Document

_PARENT_SECONDS: Final = 0.5


class Service:
    """The deployments of one test run.

    Args:
        folder: Where everything is kept; it goes with the fork server.
        fork_server: Starts the processes.

    """

    def __init__(self, folder: Path, fork_server: ForkServer) -> None:
        self.folder = folder
        self.ended = asyncio.Event()
        self._fork_server = fork_server
        self._ports = Ports()
        self._numbers = itertools.count(1)
        self._deployments: dict[int, Disturbances] = {}
        self._shared: dict[str, asyncio.Task[Document]] = {}
        self._background: list[asyncio.Task[None]] = []

    async def begin(self) -> None:
        """Take up the fork server; end with it, with the parent, and on a signal."""
        loop = asyncio.get_running_loop()
        for number in stop_signals():
            loop.add_signal_handler(number, self.ended.set)
        await self._fork_server.connect()
        self._background = [
            loop.create_task(self._until_forker_ends()),
            loop.create_task(self._until_orphaned()),
        ]

    def close(self) -> None:
        """End the fork server, which takes all servers along."""
        for task in self._background:
            task.cancel()
        self._fork_server.close()

    async def _until_forker_ends(self) -> None:
        await self._fork_server.listen()
        self.ended.set()

    async def _until_orphaned(self) -> None:
        parent = os.getppid()
        while os.getppid() == parent:  # noqa: ASYNC110 -- the system tells nobody
            await asyncio.sleep(_PARENT_SECONDS)
        self.ended.set()

    def end_with_input(self) -> None:
        """End when the input does."""
        loop = asyncio.get_running_loop()
        descriptor = sys.stdin.fileno()

        def readable() -> None:
            if not os.read(descriptor, 4096):
                loop.remove_reader(descriptor)
                self.ended.set()

        loop.add_reader(descriptor, readable)

    # -- orders ----------------------------------------------------------------------------------

    async def answer(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        """Carry out the order of one connection."""
        try:
            order = json.loads(await reader.readline())
            writer.write(json.dumps(await self.carry_out(order)).encode() + b"\n")
            await writer.drain()
        except (OSError, ValueError):
            pass  # who asked is gone
        finally:
            writer.close()

    async def carry_out(self, order: Document) -> Document:
        """Carry out an order; return what came of it, or why it failed."""
        try:
            return {"result": await ORDERS[order.pop("do")](self, **order)}
        except (DeploymentError, ValueError, OSError) as error:
            return {"error": str(error)}
        except MongoError as error:
            return {"error": f"{error.message} ({error.code} {error.code_name})"}

    def of(self, number: int) -> Disturbances:
        """Return a deployment by its number."""
        found = self._deployments.get(number)
        if found is None:
            raise DeploymentError("it has been stopped")
        return found

    async def start(self, spec: Document, share: str = "") -> Document:
        """Start a deployment, or return the one that is shared by this name."""
        if not share:
            return await self._start(Spec(**spec))
        if share not in self._shared or _has_failed(self._shared[share]):
            self._shared[share] = asyncio.ensure_future(self._start(Spec(**spec)))
        return await asyncio.shield(self._shared[share])

    async def _start(self, spec: Spec) -> Document:
        number = next(self._numbers)
        deployment = Deployment(spec, self.folder / str(number), self._fork_server, self._ports)
        try:
            await deployment.start()
        except BaseException:
            await deployment.stop()
            raise
        self._deployments[number] = Disturbances(deployment)
        return {
            "number": number,
            "uri": deployment.uri,
            "sets": deployment.sets(),
            "folder": str(deployment.layout.dbpath),
            "members": list(deployment.processes),
            "routers": [router.address for router in deployment.layout.of_role("router")],
        }

    async def stop(self, number: int) -> None:
        """End a deployment and remove its data."""
        found = self._deployments.pop(number, None)
        if found is not None:
            await found.deployment.stop()

    async def reset(self, number: int) -> None:
        """End all faults and drop all databases."""
        found = self.of(number)
        await found.end_all()
        await found.deployment.empty()

    async def end_faults(self, number: int) -> None:
        """End all faults."""
        await self.of(number).end_all()

    async def fault(self, number: int, name: str, **arguments: Any) -> Document:
        """Order a fault."""
        return await self.of(number).order(name, arguments)

    async def end_fault(self, number: int, fault: int) -> None:
        """End a fault."""
        await self.of(number).end(fault)

    async def heal(self, number: int) -> None:
        """End the faults of the network."""
        await self.of(number).heal()

    async def primary(self, number: int, **arguments: Any) -> str:
        """Wait for a primary."""
        return await self.of(number).primary(arguments)


def _has_failed(task: asyncio.Task[Document]) -> bool:
    return task.done() and (task.cancelled() or task.exception() is not None)


ORDERS: Final[dict[str, Callable[..., Awaitable[Any]]]] = {
    "end_fault": Service.end_fault,
    "end_faults": Service.end_faults,
    "fault": Service.fault,
    "heal": Service.heal,
    "primary": Service.primary,
    "reset": Service.reset,
    "start": Service.start,
    "stop": Service.stop,
}
