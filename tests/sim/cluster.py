"""A cluster on simulated machines: a router, a config server and a shard.

Each machine runs the production code of its role in its own `World`, and reaches the others only
through the simulated network. A machine can lose power at any moment, even during a disk operation,
and then restarts from whatever its disk retained.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field
from typing import Any

from psdb_base.errors import MongoError
from psdb_configsvr.server import ConfigServer
from psdb_router.commands.table import ROUTER_COMMANDS
from psdb_router.server import Router
from psdb_server.node import Node
from psdb_server.peers.shards import connect_over_network
from psdb_shardsvr.commands.table import MEMBER_COMMANDS
from psdb_shardsvr.member import Member
from psdb_store.options import StoreOptions
from psdb_wire.server import Server
from psdb_world.ports import World
from sim.client import SimClient
from sim.loop import Owner, PowerCut, PowerLost, SimLoop, SimulationError
from sim.network import Fabric
from sim.world import SimMachine
from support.simdisk import SimDisk

CONFIG_ADDRESS = ("config", 27019)
ROUTER_ADDRESS = ("router", 27017)
SHARD_ADDRESS = ("shard0", 27018)
START_SECONDS_MAX = 60.0
DISK_FAILURE_LINES = frozenset({7100003, 7100004})
"""The errors that a server logs when its disk fails."""


class CannotStart(SimulationError):
    """A machine failed to start from the contents of its disk."""


@dataclass
class SimNode:
    """A machine and the server that runs on it while it has power.

    Attributes:
        machine: The state that survives a power failure.
        port: The server's port.
        make: Creates the server in a world.
        owner: The current incarnation, or None while the machine is off.
        node: The server of the current incarnation.
        store_options: The store settings for future incarnations.
        cuts: The number of power failures.
        note: Called whenever an incarnation starts or ends.
    """

    machine: SimMachine
    port: int
    make: Callable[[World], Node]
    owner: Owner | None = None
    node: Node | None = None
    store_options: StoreOptions = field(default_factory=StoreOptions)
    cuts: int = 0
    note: Callable[[str], None] = lambda _: None

    @property
    def name(self) -> str:
        return self.machine.name

    @property
    def is_on(self) -> bool:
        return self.owner is not None

    @property
    def member(self) -> Member:
        """The running server, as a replica set member."""
        assert isinstance(self.node, Member)
        return self.node

    async def start(self) -> None:
        """Start the machine. Raises PowerLost if the power fails before it is ready."""
        assert self.owner is None, f"{self.name} is on"
        loop = self.machine.loop
        owner = self.owner = loop.owner(self.name)
        self.machine.log.expected = frozenset()
        try:
            async with asyncio.timeout(START_SECONDS_MAX):
                await loop.run_for(owner, self._serve(owner))
        except TimeoutError as error:
            raise CannotStart(f"{self.name} did not start in {START_SECONDS_MAX} s") from error
        except (MongoError, OSError) as error:
            raise CannotStart(f"{self.name}: {error!r}") from error

    async def _serve(self, owner: Owner) -> None:
        """The simulated equivalent of `psdb.launch.serve`."""
        world = self.machine.world()
        node = self.make(world)
        if isinstance(node, Member):
            node.store_options = self.store_options
            node.connect = lambda host: connect_over_network(world, host)
        await node.start()
        server = Server(
            world,
            node.handler,
            admission=node.admission_control(),
            ends_on_disconnect=node.ends_on_disconnect,
        )
        node.server = server
        port = await server.listen("0.0.0.0", self.port)
        node.host = f"{self.name}:{port}"
        if not owner.dead:
            self.node = node
            self.note(f"{self.name} serves")

    async def stop(self) -> None:
        """Shut the server down cleanly, then switch the machine off."""
        owner, node = self.owner, self.node
        assert owner is not None
        assert node is not None
        try:
            await self.machine.loop.run_for(owner, node.stop())
        except MongoError:
            if not self.machine.log.expected:  # its disk was not made to fail
                raise
        if self.owner is owner:
            self._end_life(keeps_cache=True)

    def cut_power(self, *, keeps_cache: bool = False) -> None:
        """Cut the power immediately.

        Args:
            keeps_cache: Kill only the process, so that unsynced writes survive.
        """
        if self.owner is not None:
            self.cuts += 1
            self._end_life(keeps_cache=keeps_cache)

    def _end_life(self, *, keeps_cache: bool) -> None:
        self.note(f"{self.name} goes off, {'its cache is kept' if keeps_cache else 'power lost'}")
        machine, owner, old = self.machine, self.owner, self.machine.disk
        assert owner is not None
        machine.disk = old.kill() if keeps_cache else old.crash(machine.random)
        machine.disk.before, machine.disk.lies = None, old.lies
        machine.disk.delay_seconds = old.delay_seconds
        machine.disk.sync_seconds = old.sync_seconds
        machine.disk.trace.clear()
        owner.power_off()
        machine.fabric.power_off(owner)
        self.owner = self.node = None

    def wipe(self, source: SimNode | None = None) -> None:
        """Cut the power and replace the disk, so that the machine restarts as a different member.

        The new disk is empty, or a copy of another machine's current disk.
        """
        self.cut_power()
        self.note(f"{self.name} gets {f'a copy of {source.name}' if source else 'an empty disk'}")
        machine, old = self.machine, self.machine.disk
        if source is None:
            machine.disk = SimDisk(machine.random.getrandbits(32))
        else:
            machine.disk = source.machine.disk.copy()
        machine.disk.lies, machine.disk.delay_seconds = old.lies, old.delay_seconds
        machine.disk.sync_seconds = old.sync_seconds

    def cut_power_at(self, nth: int, *, keeps_cache: bool = False) -> None:
        """Cut the power in the middle of the nth disk operation from now."""
        disk, left = self.machine.disk, nth

        def before(operation: str, path: str) -> None:
            nonlocal left
            if self.machine.disk is not disk:
                raise PowerCut
            left -= 1
            if left <= 0:
                self.cut_power(keeps_cache=keeps_cache)
                raise PowerCut(f"{self.name} at {operation} {path}")

        disk.before = before

    def fail_disk_at(self, nth: int, number: int) -> None:
        """Fail the nth disk operation from now, and all later ones until the next restart."""
        disk = self.machine.disk
        disk.fail_at(nth - 1, number)
        self.machine.log.expected = DISK_FAILURE_LINES

    def hang_disk(self, thread: str, seconds: float) -> None:
        """Stall a disk thread for some time. Work submitted to it waits."""
        owner, disk = self.owner, self.machine.disk
        assert owner is not None

        async def hang() -> None:
            disk.hung[thread] = True
            await asyncio.sleep(seconds)
            disk.release(thread)

        self.machine.loop.start_for(owner, hang())

    async def run(self, work: Awaitable[Any]) -> Any:
        """Run work on this machine. Raises PowerLost if the power fails first."""
        if self.owner is None:
            raise PowerLost(self.name)

        async def wrapped() -> Any:
            return await work

        return await self.machine.loop.run_for(self.owner, wrapped())


class SimCluster:
    """The three machines.

    Attributes:
        nodes: Config server, shard, router: the order in which they start.

    """

    def __init__(self, loop: SimLoop, fabric: Fabric, seed: int) -> None:
        self.loop = loop
        self.fabric = fabric

        def machine(name: str) -> SimMachine:
            return SimMachine(loop, fabric, name, seed)

        config_name, config_port = CONFIG_ADDRESS
        shard_name, shard_port = SHARD_ADDRESS
        router_name, router_port = ROUTER_ADDRESS
        self.config = SimNode(
            machine(config_name), config_port, lambda world: ConfigServer(world, {}, "/config")
        )
        self.shard = SimNode(
            machine(shard_name),
            shard_port,
            lambda world: Member(world, MEMBER_COMMANDS, {}, "/shard"),
        )
        self.router = SimNode(machine(router_name), router_port, _router)
        self.nodes = [self.config, self.shard, self.router]

    async def start(self) -> None:
        """Switch everything on for the first time."""
        for node in self.nodes:
            await node.start()

    def client(self, name: str = "client", *, seed: int = 0, seconds: float = 60.0) -> SimClient:
        """Make a client of the router on a machine of its own."""
        network = self.fabric.network(name)
        return SimClient(network, ROUTER_ADDRESS, seed, timeout_seconds=seconds)

    async def add_shard(self) -> None:
        """Register the shard through the router."""
        client = self.client()
        host, port = SHARD_ADDRESS
        await client.command("admin", {"addShard": f"{host}:{port}", "name": host})
        await client.close()

    async def start_missing(self) -> None:
        """Start the machine if it is off, retrying until it runs."""
        for node in self.nodes:
            while not node.is_on:
                try:
                    await node.start()
                except PowerLost:
                    continue

    async def stop(self) -> None:
        """Shut all servers down cleanly, the router first."""
        for node in reversed(self.nodes):
            await node.stop()


def _router(world: World) -> Router:
    host, port = CONFIG_ADDRESS
    config = connect_over_network(world, f"{host}:{port}")
    options = {"sharding": {"configDB": f"{host}:{port}"}}
    return Router(
        world, ROUTER_COMMANDS, options, config, lambda name: connect_over_network(world, name)
    )
