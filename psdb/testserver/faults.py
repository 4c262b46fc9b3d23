"""Fault injection for test deployments: process, network, disk and command faults.

Each fault is a function that takes the `FaultInjector` and the request's arguments, applies the
fault, and returns the affected members and an undo action. To add a fault, write such a function
and list it in `FAULTS`.
"""

from __future__ import annotations

import asyncio
import itertools
from base64 import b64decode
from collections.abc import Awaitable, Callable
from typing import Any, Final

from msgspec import Struct

from psdb.testserver.control_service import DeploymentError
from psdb.testserver.deployment import REPLICA_SET, Deployment
from psdb_base.documents.values import Document
from psdb_base.encoding.bson_codec import decode
from psdb_base.errors import MongoError

MOVE_SECONDS_MAX: Final = 120.0
CONFIG: Final = "config"


class Fault(Struct, frozen=True):
    """A fault that has been applied.

    Attributes:
        members: The addresses of the affected servers.
        undo: Ends the fault. None if the fault has no lasting effect.
    """

    members: list[str]
    undo: Callable[[], Awaitable[object]] | None = None


class FaultInjector:
    """Applies faults to one deployment and tracks the active ones.

    Attributes:
        paused: The addresses of the processes suspended by SIGSTOP.
        partitions: The groups of each network partition, by fault number.
        delays: The network delay in milliseconds, by fault number.
        full_disks: The addresses of the servers whose disk is full.
        slow_disks: The additional fsync time in milliseconds, by address.
        search_delays: The visibility delay of search indexes in milliseconds, by fault number.
        had_search_delay: Whether a suspended process may have missed a change to those.
    """

    def __init__(self, deployment: Deployment) -> None:
        self.deployment = deployment
        self.paused: set[str] = set()
        self.partitions: dict[int, list[list[str]]] = {}
        self.delays: dict[int, int] = {}
        self.full_disks: set[str] = set()
        self.slow_disks: dict[str, int] = {}
        self.search_delays: dict[int, int] = {}
        self.had_search_delay = False
        self.numbers = itertools.count(1)
        self._active: dict[int, Fault] = {}
        self._primaries: dict[str, str] = {}

    async def inject(self, name: str, arguments: Document) -> Document:
        """Apply a fault and return its number and the affected members."""
        if name not in FAULTS:
            raise DeploymentError(f"unknown fault '{name}'")
        self._primaries = {}
        fault = await FAULTS[name](self, arguments)
        number = next(self.numbers)
        if fault.undo is not None:
            self._active[number] = fault
        return {"fault": number, "members": fault.members}

    async def end(self, number: int) -> None:
        """Undo a fault. Does nothing if it has already ended."""
        fault = self._active.pop(number, None)
        if fault is not None and fault.undo is not None:
            await fault.undo()

    async def end_all(self) -> None:
        """Undo all faults in reverse order."""
        for number in sorted(self._active, reverse=True):
            await self.end(number)

    async def heal(self) -> None:
        """End all partitions and delays."""
        for number in (*self.partitions, *self.delays):
            self.partitions.pop(number, None)
            self.delays.pop(number, None)
        await self.sync_faults()

    async def primaries(self, *, cached: bool) -> dict[str, str]:
        """Return the primary of each replica set, or those last seen if no fault has intervened."""
        if cached and self._primaries:
            return self._primaries
        found = await self.deployment.primaries()
        self._primaries = {} if self._active else found
        return found

    # -- helpers for the fault functions ---------------------------------------------------------

    def responsive(self) -> list[str]:
        """Return the addresses of the processes that are neither stopped nor suspended."""
        running = filter(self.deployment.is_running, self.deployment.processes)
        return [address for address in running if address not in self.paused]

    def member_address(self, arguments: Document) -> str:
        """Return the address of the member that the arguments name by address or by name."""
        wanted = arguments["member"]
        if wanted in self.deployment.processes:
            return str(wanted)
        for address, process in self.deployment.processes.items():
            if process.name == wanted:
                return address
        known = ", ".join(self.deployment.processes)
        raise DeploymentError(f"'{wanted}' is not a member; the members are {known}")

    def set_name(self, arguments: Document) -> str:
        """Return the replica set that the arguments refer to: a named shard, or the only set."""
        sets = self.deployment.sets()
        wanted = arguments.get("shard") or REPLICA_SET
        if wanted in sets:
            return str(wanted)
        if not sets:
            raise DeploymentError("a standalone server has no primary")
        shards = ", ".join(name for name in sets if name != CONFIG)
        if arguments.get("shard") is None:
            raise DeploymentError(f"a shard is required; the shards are {shards}")
        raise DeploymentError(f"'{wanted}' is not a shard; the shards are {shards}")

    async def primary(self, arguments: Document) -> str:
        """Wait for the primary of the set that the arguments refer to, and return its address."""
        name = self.set_name(arguments)
        return await self.deployment.wait_until(
            f"{name} has a primary",
            lambda: self.deployment.primary(name),
            arguments.get("seconds") or 30.0,
        )

    async def start_members(self, addresses: list[str]) -> None:
        """Restart stopped processes and reapply the active network, disk and search faults."""
        self.paused.difference_update(addresses)
        await self.deployment.start_members(addresses)
        if self.partitions or self.delays or self.slow_disks:
            for address in addresses:
                await self.sync_faults_to(address)
        if self.search_delays:
            await self.sync_search_delay()

    async def sync_search_delay(self) -> None:
        """Set the longest active search delay on every process that can respond."""
        delay_ms = max(self.search_delays.values(), default=0)
        for address in self.responsive():
            await self.deployment.command(
                address, {"setParameter": 1, "searchVisibilityDelayMillis": delay_ms}
            )

    async def sync_faults(self) -> None:
        """Send the current network and disk faults to every process that can respond."""
        await asyncio.gather(*map(self.sync_faults_to, self.responsive()))

    async def sync_faults_to(self, address: str) -> None:
        others = {
            other
            for groups in self.partitions.values()
            for side in groups
            if address in side
            for group in groups
            if group is not side
            for other in group
        }
        await self.deployment.command(
            address,
            {
                "_psdbFaults": 1,
                "cutOff": sorted(others),
                "delayMS": max(self.delays.values(), default=0),
                "diskFull": address in self.full_disks,
                "syncMS": self.slow_disks.get(address, 0),
            },
        )


# -- processes -------------------------------------------------------------------------------------


async def _kill_members(injector: FaultInjector, addresses: list[str]) -> Fault:
    await injector.deployment.kill(addresses)
    return Fault(addresses, lambda: injector.start_members(addresses))


async def kill(injector: FaultInjector, arguments: Document) -> Fault:
    """Kill a member. Undo restarts it."""
    return await _kill_members(injector, [injector.member_address(arguments)])


async def kill_primary(injector: FaultInjector, arguments: Document) -> Fault:
    """Kill the primary of a replica set. Undo restarts it."""
    return await _kill_members(injector, [await injector.primary(arguments)])


async def lose_set(injector: FaultInjector, arguments: Document) -> Fault:
    """Kill all members of a shard, or all config servers. Undo restarts them."""
    return await _kill_members(injector, injector.deployment.sets()[injector.set_name(arguments)])


async def pause(injector: FaultInjector, arguments: Document) -> Fault:
    """Suspend a process. Its sockets stay open, so its peers see only silence."""
    address = injector.member_address(arguments)
    injector.deployment.pause(address)
    injector.paused.add(address)

    async def resume() -> None:
        injector.paused.discard(address)
        injector.deployment.resume(address)
        if injector.deployment.is_running(address):
            await injector.sync_faults_to(address)
            if injector.had_search_delay:
                await injector.sync_search_delay()

    return Fault([address], resume)


async def restart(injector: FaultInjector, arguments: Document) -> Fault:
    """Shut a member down cleanly if it is running, then start it."""
    address = injector.member_address(arguments)
    await injector.deployment.shut_down(address)
    await injector.start_members([address])
    return Fault([address])


async def step_down(injector: FaultInjector, arguments: Document) -> Fault:
    """Make the primary step down. Undo makes it electable again."""
    address = await injector.primary(arguments)
    seconds = arguments["down_seconds"]
    await injector.deployment.command(
        address,
        {"replSetStepDown": seconds, "secondaryCatchUpPeriodSecs": min(10, seconds)},
        seconds=20.0,
    )

    async def unfreeze() -> None:
        if address in injector.responsive():
            try:
                await injector.deployment.command(address, {"replSetFreeze": 0})
            except MongoError:  # the member has already been reelected
                return

    return Fault([address], unfreeze)


# -- network and disk ------------------------------------------------------------------------------


async def partition(injector: FaultInjector, arguments: Document) -> Fault:
    """Partition the network between groups of members. Unlisted members join the last group."""
    groups = [
        [injector.member_address({"member": member}) for member in group]
        for group in arguments["groups"]
    ]
    named = [address for group in groups for address in group]
    if len(named) != len(set(named)):
        raise DeploymentError("a member is in two groups")
    rest = [address for address in injector.deployment.processes if address not in named]
    if len(groups) < 2:
        groups.append(rest)
    else:
        groups[-1] = groups[-1] + rest
    number = next(injector.numbers)
    injector.partitions[number] = groups
    await injector.sync_faults()

    async def heal() -> None:
        if injector.partitions.pop(number, None) is not None:
            await injector.sync_faults()

    return Fault(named, heal)


async def delay(injector: FaultInjector, arguments: Document) -> Fault:
    """Delay all traffic between the processes."""
    number = next(injector.numbers)
    injector.delays[number] = arguments["ms"]
    await injector.sync_faults()

    async def heal() -> None:
        if injector.delays.pop(number, None) is not None:
            await injector.sync_faults()

    return Fault(list(injector.deployment.processes), heal)


async def full_disk(injector: FaultInjector, arguments: Document) -> Fault:
    """Make a member's disk writes fail. Undo frees the disk and restarts the member."""
    address = injector.member_address(arguments)
    if injector.deployment.processes[address].role == "router":
        raise DeploymentError("a router has no data")
    injector.full_disks.add(address)
    await injector.sync_faults_to(address)

    async def free_disk() -> None:
        injector.full_disks.discard(address)
        await injector.deployment.kill([address])  # only a restart clears a disk failure
        await injector.start_members([address])

    return Fault([address], free_disk)


async def slow_disk(injector: FaultInjector, arguments: Document) -> Fault:
    """Delay every fsync of a member."""
    address = injector.member_address(arguments)
    if injector.deployment.processes[address].role == "router":
        raise DeploymentError("a router has no data")
    injector.slow_disks[address] = arguments["ms"]
    await injector.sync_faults_to(address)

    async def restore() -> None:
        injector.slow_disks.pop(address, None)
        if address in injector.responsive():
            await injector.sync_faults_to(address)

    return Fault([address], restore)


# -- commands --------------------------------------------------------------------------------------


async def fail_command(injector: FaultInjector, arguments: Document) -> Fault:
    """Enable the `failCommand` fail point, by default on the servers that clients use."""
    if arguments.get("member"):
        addresses = [injector.member_address(arguments)]
    elif routers := injector.deployment.layout.of_role("router"):
        addresses = [router.address for router in routers]
    else:
        addresses = [await injector.deployment.client_address()]
    times = arguments.get("times")
    mode: Any = "alwaysOn" if times is None else {"times": times}
    for address in addresses:
        await injector.deployment.command(
            address, {"configureFailPoint": "failCommand", "mode": mode, "data": arguments["data"]}
        )

    async def off() -> None:
        for address in addresses:
            if address in injector.responsive():
                await injector.deployment.command(
                    address, {"configureFailPoint": "failCommand", "mode": "off"}
                )

    return Fault(addresses, off)


async def search_delay(injector: FaultInjector, arguments: Document) -> Fault:
    """Delay the visibility of writes in search indexes, and of new search indexes."""
    number = next(injector.numbers)
    injector.search_delays[number] = arguments["ms"]
    injector.had_search_delay = True

    async def end() -> None:
        del injector.search_delays[number]
        await injector.sync_search_delay()

    try:
        await injector.sync_search_delay()
    except MongoError:  # an invalid delay
        await end()
        raise
    return Fault(list(injector.deployment.processes), end)


async def move_chunk(injector: FaultInjector, arguments: Document) -> Fault:
    """Move the chunk that contains a document to another shard. Undo moves it back."""
    if not injector.deployment.layout.of_role("router"):
        raise DeploymentError("only a sharded cluster has chunks")
    ns, to = arguments["ns"], arguments["to"]
    find = decode(b64decode(arguments["find"]))
    client_address = await injector.deployment.client_address()
    command: Document = {"moveChunk": ns, "find": find, "to": to, "_waitForDelete": True}
    source = await _shard_of(injector.deployment, ns, find)
    await injector.deployment.command(client_address, command, seconds=MOVE_SECONDS_MAX)

    async def move_back() -> None:
        await injector.deployment.command(
            client_address, {**command, "to": source}, seconds=MOVE_SECONDS_MAX
        )

    return Fault(injector.deployment.sets()[to], move_back)


async def _shard_of(deployment: Deployment, ns: str, find: Document) -> str:
    """Return the shard that owns the chunk of a document."""
    database, _, collection = ns.partition(".")
    explained = await deployment.command(
        await deployment.client_address(),
        {"explain": {"find": collection, "filter": find}, "verbosity": "queryPlanner"},
        database,
    )
    shards = explained["queryPlanner"]["winningPlan"]["shards"]
    if len(shards) != 1:
        raise DeploymentError(f"{find} does not identify a single chunk of {ns}")
    return str(shards[0]["shardName"])


type FaultFunction = Callable[[FaultInjector, Document], Awaitable[Fault]]

FAULTS: Final[dict[str, FaultFunction]] = {
    "delay": delay,
    "fail_command": fail_command,
    "full_disk": full_disk,
    "kill": kill,
    "kill_primary": kill_primary,
    "lose_set": lose_set,
    "move_chunk": move_chunk,
    "partition": partition,
    "pause": pause,
    "restart": restart,
    "search_delay": search_delay,
    "slow_disk": slow_disk,
    "step_down": step_down,
}
