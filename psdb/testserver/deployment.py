"""One deployment of a test: a server, a replica set or a sharded cluster, each process a fork."""

from __future__ import annotations

import asyncio
import shutil
import signal
from collections.abc import Awaitable, Callable, Iterable
from pathlib import Path
from typing import Final, TypeVar

from msgspec import Struct, field

from psdb.cli.options import parse
from psdb.launch.cluster_setup import ClusterBootstrap, NotFormedError
from psdb.launch.fork_server import Child, ForkServer
from psdb.launch.layout import MEMBERS_MAX, Layout, Process, Shape
from psdb.launch.supervisor import command_line
from psdb.testserver.ports import Ports
from psdb_base.addresses import split_address
from psdb_base.errors import MongoError
from psdb_base.values import Document
from psdb_wire.handshake import as_client
from psdb_wire.pool import ConnectionPool
from psdb_world.real import real_world

T = TypeVar("T")
START_SECONDS_MAX: Final = 60.0
STOP_SECONDS_MAX: Final = 20.0
POLL_SECONDS: Final = 0.005
ASK_SECONDS: Final = 10.0
STANDALONE: Final = "standalone"
REPLICA_SET: Final = "rs0"
_OWN_DATABASES: Final = frozenset({"admin", "config", "local"})
_LOG_LINES: Final = 5


class DeploymentError(Exception):
    """What a test asked for cannot be done; the message is for whoever reads the test's output."""


class Spec(Struct, frozen=True):
    """What is wanted.

    Attributes:
        kind: `standalone`, `replica_set` or `sharded_cluster`.
        members: Of the replica set, of each shard.
        shards: How many.
        config_servers: How many.
        routers: How many.
        port: Of the first server that clients use; 0 for any.
        durability: As `--durability`.
        parameters: Server parameters, as `--setParameter`.

    """

    kind: str
    members: int = 1
    shards: int = 1
    config_servers: int = 1
    routers: int = 1
    port: int = 0
    durability: str = "disk"
    parameters: dict[str, str] = field(default_factory=dict)

    def flags(self) -> list[str]:
        """Return the flags of `psdb up` that each process gets."""
        flags = [
            "--quiet",
            "--faults",
            "--durability",
            self.durability,
            "--setParameter",
            "enableTestCommands=1",
        ]
        for name, value in self.parameters.items():
            flags += ["--setParameter", f"{name}={value}"]
        return flags

    def layout(self, folder: Path, take: Callable[[int], int]) -> Layout:
        """Lay out the processes, each at a port of its own; ValueError where there are none."""
        for name in ("members", "shards", "config_servers", "routers"):
            if not 1 <= getattr(self, name) <= MEMBERS_MAX:
                raise ValueError(
                    f"{name.replace('_', ' ')} must be 1 to {MEMBERS_MAX}, not "
                    f"{getattr(self, name)}"
                )
        wanted = iter([self.port])  # those that clients use come first

        def free_port() -> int:
            return take(next(wanted, 0))

        if self.kind == STANDALONE:
            return Layout(folder, (Process(STANDALONE, "shardsvr", "", free_port()),))
        if self.kind == "replica_set":
            shape = Shape(replica_set=REPLICA_SET, replicas=self.members)
        else:
            shape = Shape(
                replicas=self.members,
                shards=self.shards,
                routers=self.routers,
                config_servers=self.config_servers,
            )
        return Layout.plan(folder, shape, 0, free_port)


class Deployment:
    """The processes of one layout, which end and begin as tests want it.

    Attributes:
        layout: Names, roles and ports.

    """

    def __init__(self, spec: Spec, folder: Path, fork_server: ForkServer, ports: Ports) -> None:
        self._fork_server = fork_server
        self._ports = ports
        self._folder = folder
        self._options = parse(["up", *spec.flags()])
        self._network = real_world().network
        self._running: dict[str, Child] = {}
        self._pools: dict[str, ConnectionPool] = {}
        self.layout = spec.layout(folder, ports.take)
        self.processes = {process.address: process for process in self.layout.processes}

    # -- life ------------------------------------------------------------------------------------

    async def start(self) -> None:
        """Start all processes and make one deployment of them."""
        if self.layout.processes[0].name == STANDALONE:
            self._folder.mkdir(parents=True)
            await self.begin(self.processes)
            return
        world = real_world()
        self.layout.write(world.secrets)
        self._options.keyFile = str(self.layout.key_file)
        await self._spawn(one for one in self.layout.processes if one.role != "router")
        routers: list[asyncio.Task[None]] = []
        formation = ClusterBootstrap(
            self._network,
            self.layout,
            START_SECONDS_MAX,
            lambda: routers.append(
                asyncio.ensure_future(self._spawn(self.layout.of_role("router")))
            ),
            poll_seconds=POLL_SECONDS,
        )
        forming = asyncio.ensure_future(formation.form())
        watching = [
            asyncio.ensure_future(_cancel_at_end(child, forming))
            for child in self._running.values()
        ]
        try:
            await forming
        except NotFormedError as error:
            raise DeploymentError(str(error)) from None
        except asyncio.CancelledError:
            if why := self._why_ended():
                raise DeploymentError(why) from None
            raise
        finally:
            for task in watching:
                task.cancel()

    def _why_ended(self) -> str:
        """Return what to say of the first process that has ended, "" where none has."""
        for address, child in self._running.items():
            if child.returncode is not None:
                return self.said(self.processes[address], f"ended with code {child.returncode}")
        return ""

    def said(self, process: Process, what: str) -> str:
        """Say what happened to a process, with the last lines of its log."""
        log = self.layout.log(process)
        text = log.read_text(encoding="utf-8", errors="replace") if log.exists() else ""
        lines = text.splitlines()[-_LOG_LINES:]
        return "\n  ".join([f"{process.name} at {process.address} {what}", *lines])

    async def stop(self) -> None:
        """End all at once: nobody wants the data."""
        for pool in self._pools.values():
            await pool.close()
        await self.kill(self.processes)
        for process in self.layout.processes:
            self._ports.give_back(process.port)
        await asyncio.to_thread(shutil.rmtree, self._folder, ignore_errors=True)

    # -- processes -------------------------------------------------------------------------------

    async def _spawn(self, processes: Iterable[Process]) -> None:
        for process in processes:
            arguments = command_line(self._options, self.layout, process)
            name = f"{self._folder.name}/{process.name}"
            self._running[process.address] = await self._fork_server.spawn(
                name, arguments, self.layout.log(process)
            )

    def runs(self, address: str) -> bool:
        """Tell whether the process at an address runs, or is paused."""
        child = self._running.get(address)
        return child is not None and child.returncode is None

    def signal(self, addresses: Iterable[str], number: signal.Signals) -> None:
        """Send a signal to those that run."""
        for address in addresses:
            if address in self._running:
                self._running[address].send(number)

    async def kill(self, addresses: Iterable[str]) -> None:
        """End processes as a power cut does, but for what the system has in its buffers."""
        wanted = [address for address in addresses if self.runs(address)]
        self.signal(wanted, signal.SIGKILL)
        for address in wanted:
            await self._running[address].wait()

    async def end(self, address: str) -> None:
        """End a process in order, as far as it can be."""
        self.signal([address], signal.SIGCONT)
        self.signal([address], signal.SIGTERM)
        if self.runs(address):
            try:
                async with asyncio.timeout(STOP_SECONDS_MAX):
                    await self._running[address].wait()
            except TimeoutError:
                await self.kill([address])

    async def begin(self, addresses: Iterable[str]) -> None:
        """Start those that do not run, and wait until they serve."""
        wanted = [address for address in addresses if not self.runs(address)]
        for address in wanted:
            if address in self._pools:
                self._pools[address].clear()
        await self._spawn(self.processes[address] for address in wanted)
        for address in wanted:
            process = self.processes[address]
            await self.until(f"{process.name} serves", lambda one=address: self._serves(one))  # type: ignore[misc]

    async def _serves(self, address: str) -> bool:
        if not self.runs(address):
            code = self._running[address].returncode
            raise DeploymentError(self.said(self.processes[address], f"ended with code {code}"))
        hello = await self.command(address, {"hello": 1})
        return bool(hello["isWritablePrimary"] or hello.get("secondary"))

    # -- asking ----------------------------------------------------------------------------------

    async def command(
        self, address: str, command: Document, db: str = "admin", seconds: float = ASK_SECONDS
    ) -> Document:
        """Run a command on one process; raises MongoError."""
        pool = self._pools.get(address)
        if pool is None:
            pool = self._pools[address] = ConnectionPool(
                self._network, *split_address(address), as_client({"hello": 1})
            )
        return await pool.command(db, command, timeout_seconds=seconds)

    async def until(
        self, what: str, ask: Callable[[], Awaitable[T | None]], seconds: float = START_SECONDS_MAX
    ) -> T:
        """Ask until there is an answer."""
        reason = ""
        try:
            async with asyncio.timeout(seconds):
                while True:
                    try:
                        if answer := await ask():
                            return answer
                    except MongoError as error:
                        reason = f": {error}"
                    await asyncio.sleep(POLL_SECONDS)
        except TimeoutError:
            raise DeploymentError(
                f"gave up waiting until {what} after {seconds:g} s{reason}"
            ) from None

    # -- sets ------------------------------------------------------------------------------------

    @property
    def uri(self) -> str:
        """The connection string for drivers."""
        if self.layout.processes[0].name == STANDALONE:
            return f"mongodb://{self.layout.processes[0].address}/"
        return self.layout.uri

    def sets(self) -> dict[str, list[str]]:
        """Return the addresses of each replica set's members, by its name."""
        return {
            name: [member.address for member in members]
            for name, members in self.layout.replica_sets().items()
        }

    async def primary(self, name: str) -> str | None:
        """Return a set's primary, of two that both say so the later one."""
        found = []
        for address in self.sets()[name]:
            if not self.runs(address):
                continue
            try:
                hello = await self.command(address, {"hello": 1}, seconds=0.3)
            except MongoError:
                continue  # it is paused, or has just ended
            if hello["isWritablePrimary"]:
                found.append((hello["electionId"], address))
        return max(found)[1] if found else None

    async def front(self) -> str:
        """Return where commands of clients go: a router, the primary, the only server."""
        routers = self.layout.of_role("router")
        if routers:
            return routers[0].address
        if self.layout.processes[0].name == STANDALONE:
            return self.layout.processes[0].address
        return await self.until("there is a primary", lambda: self.primary(REPLICA_SET))

    async def empty(self) -> None:
        """Drop all databases but the servers' own."""
        front = await self.front()
        listed = await self.command(front, {"listDatabases": 1, "nameOnly": True})
        names = {one["name"] for one in listed["databases"]} - _OWN_DATABASES
        await asyncio.gather(
            *(
                self.command(front, {"dropDatabase": 1}, name, START_SECONDS_MAX)
                for name in sorted(names)
            )
        )


async def _cancel_at_end(child: Child, work: asyncio.Future[None]) -> None:
    """Cancel work that cannot be done any more when a process has ended."""
    await child.wait()
    work.cancel()
