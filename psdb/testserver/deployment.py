"""The processes of one test deployment: a standalone server, replica set or sharded cluster."""

from __future__ import annotations

import asyncio
import shutil
from collections.abc import Awaitable, Callable, Iterable
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Final

from msgspec import Struct, field
from msgspec.structs import replace

from psdb.directory.key_file import read_keys
from psdb.directory.layout import Layout, Process
from psdb.directory.shape import MEMBERS_MAX, Shape
from psdb.launch.activity import INTERVAL_SECONDS, Patience
from psdb.launch.child_arguments import command_line
from psdb.launch.cluster_setup import ClusterBootstrap
from psdb.launch.fork_server import Child, Launcher
from psdb.launch.options.parsing import parse
from psdb.launch.ports import Ports
from psdb.launch.setup_steps import BootstrapError, member_rows
from psdb.testserver.control_service import DeploymentError
from psdb_base.collection_definitions import INTERNAL_DATABASES
from psdb_base.documents.values import Document
from psdb_base.errors import MongoError
from psdb_base.identifiers.addresses import split_address
from psdb_shardsvr.replication.config import ReplSetConfig
from psdb_wire.handshake import client_handshake, member_handshake
from psdb_wire.pool import ConnectionPool
from psdb_world.real import RealClock, real_world
from psdb_world.testing.application_clock import ApplicationClock

START_SECONDS_MAX: Final = 60.0
STOP_SECONDS_MAX: Final = 20.0
POLL_SECONDS: Final = 0.005
COMMAND_SECONDS: Final = 10.0
STANDALONE: Final = "standalone"
REPLICA_SET: Final = "rs0"
_LOG_LINES: Final = 5


class Spec(Struct, frozen=True):
    """The configuration of a deployment.

    Attributes:
        kind: `standalone`, `replica_set` or `sharded_cluster`.
        members: The number of members in the replica set, or in each shard.
        port: The port of the first server that clients use, or 0 for any free port.
        durability: The value of `--durability`.
        parameters: Server parameters, as for `--setParameter`.
        member_config: Further configuration fields of those members, by position.
        scan_report: The file in which the servers list their collection scans, or "".
        users: The users to create. With any, the servers enforce authorization.
    """

    kind: str
    members: int = 1
    shards: int = 1
    config_servers: int = 1
    routers: int = 1
    port: int = 0
    durability: str = "disk"
    parameters: dict[str, str] = field(default_factory=dict)
    member_config: list[Document] = field(default_factory=list)
    scan_report: str = ""
    users: list[Document] = field(default_factory=list)

    def flags(self) -> list[str]:
        """Return the `psdb up` flags that apply to every process."""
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
        return [*flags, "--scanReport", self.scan_report] if self.scan_report else flags

    def layout(self, directory: Path, reserve: Callable[[int], int]) -> Layout:
        """Plan the processes and their ports. Raises ValueError if a count is out of range."""
        for name in ("members", "shards", "config_servers", "routers"):
            if not 1 <= getattr(self, name) <= MEMBERS_MAX:
                raise ValueError(
                    f"{name.replace('_', ' ')} must be 1 to {MEMBERS_MAX}, not "
                    f"{getattr(self, name)}"
                )
        self._check_member_config()
        wanted = iter([self.port])  # the server that clients use is planned first

        def free_port() -> int:
            return reserve(next(wanted, 0))

        if self.kind == STANDALONE:
            return Layout(directory, (Process(STANDALONE, "shardsvr", "", free_port()),))
        if self.kind == "replica_set":
            shape = Shape(replica_set=REPLICA_SET, replicas=self.members)
        else:
            shape = Shape(
                replicas=self.members,
                shards=self.shards,
                routers=self.routers,
                config_servers=self.config_servers,
            )
        return Layout.plan(directory, shape, 0, free_port)

    def _check_member_config(self) -> None:
        """Raise ValueError now for what `replSetInitiate` would refuse until a timeout."""
        if len(self.member_config) > self.members:
            raise ValueError(f"member_config has more than {self.members} members")
        rows = member_rows([f"member{n}" for n in range(self.members)], self.member_config)
        try:
            config = ReplSetConfig.parse({"_id": REPLICA_SET, "members": rows})
        except MongoError as error:
            raise ValueError(f"member_config is invalid: {error.message}") from None
        if not config.members[0].priority:
            raise ValueError("member_config is invalid: the first member must be electable")


class Deployment:
    """Starts, stops and queries the processes of one layout.

    Attributes:
        layout: The names, roles and ports of the processes.
        processes: The same processes by address.
        clock: The application clock that the processes share.
    """

    def __init__(self, spec: Spec, directory: Path, launcher: Launcher, ports: Ports) -> None:
        self._launcher = launcher
        self._ports = ports
        self._member_config = spec.member_config
        self._directory = directory
        clock_file = directory.with_suffix(".clock")
        self._options = parse(["up", *spec.flags(), "--testClock", str(clock_file)])
        self._options.auth = bool(spec.users)
        # A fail point on `hello` must not block the connection that removes it.
        self._handshake = client_handshake({"whatsmyuri": 1})
        self._network = real_world().network
        self._running: dict[str, Child] = {}
        self._pools: dict[str, ConnectionPool] = {}
        self.layout = spec.layout(directory, ports.reserve)
        self.processes = {process.address: process for process in self.layout.processes}
        self.clock = ApplicationClock(str(clock_file), RealClock())

    # -- lifecycle -------------------------------------------------------------------------------

    async def start(self) -> None:
        """Start all processes, initiate the replica sets and add the shards."""
        world, is_standalone = real_world(), self.layout.processes[0].name == STANDALONE
        if self._options.auth or not is_standalone:
            self.layout.write(world.secrets)
            self._options.keyFile = str(self.layout.key_file)
        if self._options.auth:
            keys = read_keys(self._options.keyFile)
            self._handshake = member_handshake(replace(world, cluster_keys=keys))
        if is_standalone:
            self._directory.mkdir(parents=True, exist_ok=True)
            await self.start_members(self.processes)
            return
        await self._spawn(process for process in self.layout.processes if process.role != "router")
        patience = Patience(map(self.layout.log, self.layout.processes), START_SECONDS_MAX)
        routers: list[asyncio.Task[None]] = []
        bootstrap = ClusterBootstrap(
            self._network,
            self.layout,
            START_SECONDS_MAX,
            lambda: routers.append(
                asyncio.ensure_future(self._spawn(self.layout.of_role("router")))
            ),
            poll_seconds=POLL_SECONDS,
            greeting=self._handshake,
            is_progressing=lambda: not patience.has_run_out(),
            member_fields=self._member_config,
        )
        forming = asyncio.ensure_future(bootstrap.form())
        watching = [
            asyncio.ensure_future(_cancel_on_exit(child, forming))
            for child in self._running.values()
        ]
        try:
            await forming
        except BootstrapError as error:
            raise DeploymentError(str(error)) from None
        except asyncio.CancelledError:
            if report := self._exit_report():
                raise DeploymentError(report) from None
            raise
        finally:
            for task in watching:
                task.cancel()

    def _exit_report(self) -> str:
        """Describe the first process that has exited, or return "" if all are running."""
        for address, child in self._running.items():
            if child.returncode is not None:
                return self.describe(
                    self.processes[address], f"exited with code {child.returncode}"
                )
        return ""

    def describe(self, process: Process, event: str) -> str:
        """Describe an event of a process, followed by the last lines of its log."""
        log = self.layout.log(process)
        text = log.read_text(encoding="utf-8", errors="replace") if log.exists() else ""
        lines = text.splitlines()[-_LOG_LINES:]
        return "\n  ".join([f"{process.name} at {process.address} {event}", *lines])

    async def stop(self) -> None:
        """Kill all processes and remove their data, which makes a clean shutdown unnecessary."""
        for pool in self._pools.values():
            await pool.close()
        await self.kill(self.processes)
        for process in self.layout.processes:
            self._ports.release(process.port)
        self.clock.close()
        await asyncio.to_thread(shutil.rmtree, self._directory, ignore_errors=True)

    # -- processes -------------------------------------------------------------------------------

    async def _spawn(self, processes: Iterable[Process]) -> None:
        for process in processes:
            arguments = command_line(self._options, self.layout, process)
            name = f"{self._directory.name}/{process.name}"
            self._running[process.address] = await self._launcher.spawn(
                name, arguments, self.layout.log(process)
            )

    def is_running(self, address: str) -> bool:
        """Return whether the process at an address is alive. A paused process is alive."""
        child = self._running.get(address)
        return child is not None and child.returncode is None

    def pause(self, address: str) -> None:
        """Suspend a process, if it is alive."""
        if self.is_running(address):
            self._running[address].pause()

    def resume(self, address: str) -> None:
        if self.is_running(address):
            self._running[address].resume()

    async def kill(self, addresses: Iterable[str]) -> None:
        """Kill processes with SIGKILL. Unlike a power failure, this keeps the OS page cache."""
        wanted = [address for address in addresses if self.is_running(address)]
        for address in wanted:
            self._running[address].kill()
        for address in wanted:
            await self._running[address].wait()

    async def shut_down(self, address: str) -> None:
        """Shut a process down cleanly, and kill it if its shutdown makes no progress."""
        if self.is_running(address):
            patience = Patience([self.layout.log(self.processes[address])], STOP_SECONDS_MAX)
            self._running[address].resume()
            self._running[address].terminate()
            while self.is_running(address) and not patience.has_run_out():
                with suppress(TimeoutError):
                    async with asyncio.timeout(INTERVAL_SECONDS):
                        await self._running[address].wait()
            await self.kill([address])

    async def start_members(self, addresses: Iterable[str]) -> None:
        """Start each of the processes that is not running, and wait until it accepts commands."""
        wanted = [address for address in addresses if not self.is_running(address)]
        for address in wanted:
            if address in self._pools:
                self._pools[address].clear()
        logs = [self.layout.log(self.processes[address]) for address in wanted]
        await self._spawn(self.processes[address] for address in wanted)
        for address in wanted:
            process = self.processes[address]
            await self.wait_until(
                f"{process.name} accepts commands",
                partial(self._is_ready, address),
                START_SECONDS_MAX,
                logs,
            )

    async def _is_ready(self, address: str) -> bool:
        if not self.is_running(address):
            code = self._running[address].returncode
            raise DeploymentError(
                self.describe(self.processes[address], f"exited with code {code}")
            )
        hello = await self.command(address, {"hello": 1})
        return bool(
            hello["isWritablePrimary"] or hello.get("secondary") or hello.get("arbiterOnly")
        )

    # -- commands --------------------------------------------------------------------------------

    async def command(
        self, address: str, command: Document, db: str = "admin", seconds: float = COMMAND_SECONDS
    ) -> Document:
        """Run a command on one process. Raises MongoError if it fails."""
        pool = self._pools.get(address)
        if pool is None:
            pool = self._pools[address] = ConnectionPool(
                self._network, *split_address(address), self._handshake
            )
        return await pool.command(db, command, timeout_seconds=seconds)

    async def wait_until[T](
        self,
        condition: str,
        probe: Callable[[], Awaitable[T | None]],
        seconds: float = START_SECONDS_MAX,
        logs: Iterable[Path] = (),
    ) -> T:
        """Poll until `probe` returns a true value.

        Raises DeploymentError after `seconds` in which none of the `logs` reports progress.
        """
        reason, patience = "", Patience(logs, seconds)
        while True:
            try:
                async with asyncio.timeout(seconds):
                    if answer := await probe():
                        return answer
            except MongoError as error:
                reason = f": {error}"
            except TimeoutError:
                pass
            if patience.has_run_out():
                raise DeploymentError(
                    f"timed out after {seconds:g} s waiting until {condition}{reason}"
                )
            await asyncio.sleep(POLL_SECONDS)

    # -- replica sets ----------------------------------------------------------------------------

    @property
    def uri(self) -> str:
        """The connection string for drivers."""
        if self.layout.processes[0].name == STANDALONE:
            return f"mongodb://{self.layout.processes[0].address}/"
        return self.layout.uri

    def sets(self) -> dict[str, list[str]]:
        """Return the addresses of each replica set's members, by set name."""
        return {
            name: [member.address for member in members]
            for name, members in self.layout.replica_sets().items()
        }

    async def primary(self, name: str) -> str | None:
        """Return a set's primary. If two members claim the role, the later election wins."""
        if name == STANDALONE:
            return self.layout.processes[0].address
        found = []

        async def ask(address: str) -> None:
            with suppress(MongoError):  # the member is paused or has just exited
                hello = await self.command(address, {"hello": 1}, seconds=0.3)
                if hello["isWritablePrimary"]:
                    found.append((hello["electionId"], address))

        await asyncio.gather(*map(ask, filter(self.is_running, self.sets()[name])))
        return max(found)[1] if found else None

    async def primaries(self) -> dict[str, str]:
        """Wait for the primary of each replica set. A standalone server counts as one."""
        return {
            name: await self.wait_until(f"{name} has a primary", partial(self.primary, name))
            for name in self.sets() or [STANDALONE]
        }

    async def client_address(self) -> str:
        """Return the address that clients use: a router, the primary or the standalone server."""
        routers = self.layout.of_role("router")
        if routers:
            return routers[0].address
        if self.layout.processes[0].name == STANDALONE:
            return self.layout.processes[0].address
        return await self.wait_until("there is a primary", lambda: self.primary(REPLICA_SET))

    async def expire_documents(self) -> None:
        """Delete the documents that have expired by the application clock."""

        async def sweep(name: str) -> bool:
            address = await self.primary(name)
            return address is not None and bool(await self.command(address, {"_psdbClock": 1}))

        for name in self.sets().keys() - {"config"} or [STANDALONE]:
            await self.wait_until(f"{name} has deleted its expired documents", partial(sweep, name))

    async def drop_databases(self) -> None:
        """Drop all databases except admin, config and local."""
        client_address = await self.client_address()
        listed = await self.command(client_address, {"listDatabases": 1, "nameOnly": True})
        names = {row["name"] for row in listed["databases"]} - INTERNAL_DATABASES
        await asyncio.gather(
            *(
                self.command(client_address, {"dropDatabase": 1}, name, START_SECONDS_MAX)
                for name in sorted(names)
            )
        )


async def _cancel_on_exit(child: Child, work: asyncio.Future[list[str]]) -> None:
    """Cancel `work` when a process that it depends on exits."""
    await child.wait()
    work.cancel()
