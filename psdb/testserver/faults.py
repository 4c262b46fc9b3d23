"""The faults that tests order, each with the way back.

A fault is a function of `Disturbances` and its arguments that does it and returns whom it concerns
and how it is undone. `FAULTS` is the table of them: to add one, write the function and its row.
"""

from __future__ import annotations

import asyncio
import itertools
import signal
from base64 import b64decode
from collections.abc import Awaitable, Callable
from typing import Any, Final, TypeAlias

from msgspec import Struct

from psdb.testserver.deployment import REPLICA_SET, Deployment, DeploymentError
from psdb_base.bson_codec import decode
from psdb_base.errors import MongoError
from psdb_base.values import Document

MOVE_SECONDS_MAX: Final = 120.0
CONFIG: Final = "config"


class Fault(Struct, frozen=True):
    """What was done.

    Attributes:
        members: The addresses of those that it concerns.
        undo: Ends it; None where nothing is left to be ended.

    """

    members: list[str]
    undo: Callable[[], Awaitable[object]] | None = None


class Disturbances:
    """What is wrong with a deployment now.

    Attributes:
        deployment: The processes.
        paused: Those that are stopped with their sockets open.
        cuts: Groups that do not reach each other, by fault.
        delays: Milliseconds between processes, by fault.
        full: Those whose disk is full.
        slow: How much longer a sync takes those whose disk is slow, in milliseconds.

    """

    def __init__(self, deployment: Deployment) -> None:
        self.deployment = deployment
        self.paused: set[str] = set()
        self.cuts: dict[int, list[list[str]]] = {}
        self.delays: dict[int, int] = {}
        self.full: set[str] = set()
        self.slow: dict[str, int] = {}
        self.numbers = itertools.count(1)
        self._under_way: dict[int, Fault] = {}

    async def order(self, name: str, arguments: Document) -> Document:
        """Carry out a fault; return its number and whom it concerns."""
        if name not in FAULTS:
            raise DeploymentError(f"there is no fault '{name}'")
        fault = await FAULTS[name](self, arguments)
        number = next(self.numbers)
        if fault.undo is not None:
            self._under_way[number] = fault
        return {"fault": number, "members": fault.members}

    async def end(self, number: int) -> None:
        """Undo a fault; one that has ended is left alone."""
        fault = self._under_way.pop(number, None)
        if fault is not None and fault.undo is not None:
            await fault.undo()

    async def end_all(self) -> None:
        """Undo all, the last one first."""
        for number in sorted(self._under_way, reverse=True):
            await self.end(number)

    async def heal(self) -> None:
        """End the faults of the network."""
        for number in (*self.cuts, *self.delays):
            self.cuts.pop(number, None)
            self.delays.pop(number, None)
        await self.tell()

    # -- what the functions below use --------------------------------------------------------------

    def chosen(self, arguments: Document, *, role: str = "member") -> str:
        """Return the address of the process that the arguments name."""
        wanted = arguments[role]
        if wanted in self.deployment.processes:
            return str(wanted)
        for address, process in self.deployment.processes.items():
            if process.name == wanted:
                return address
        known = ", ".join(self.deployment.processes)
        raise DeploymentError(f"'{wanted}' is none of the members: {known}")

    def set_name(self, arguments: Document) -> str:
        """Return the replica set that is meant: the only one, or the shard that is named."""
        sets = self.deployment.sets()
        wanted = arguments.get("shard") or REPLICA_SET
        if wanted in sets:
            return str(wanted)
        if not sets:
            raise DeploymentError("a standalone server has no primary to lose")
        shards = ", ".join(name for name in sets if name != CONFIG)
        if arguments.get("shard") is None:
            raise DeploymentError(f"say which shard: {shards}")
        raise DeploymentError(f"'{wanted}' is none of the shards: {shards}")

    async def primary(self, arguments: Document) -> str:
        """Wait for the primary of the set that is meant; return its address."""
        name = self.set_name(arguments)
        return await self.deployment.until(
            f"{name} has a primary",
            lambda: self.deployment.primary(name),
            arguments.get("seconds") or 30.0,
        )

    async def begin(self, addresses: list[str]) -> None:
        """Start processes that have ended, and tell them what is wrong."""
        self.paused.difference_update(addresses)
        await self.deployment.begin(addresses)
        if self.cuts or self.delays or self.slow:
            for address in addresses:
                await self.tell_one(address)

    async def tell(self) -> None:
        """Tell all processes that can hear it what is wrong with network and disk."""
        await asyncio.gather(
            *(
                self.tell_one(address)
                for address in self.deployment.processes
                if self.deployment.runs(address) and address not in self.paused
            )
        )

    async def tell_one(self, address: str) -> None:
        """Tell one process."""
        others = {
            other
            for groups in self.cuts.values()
            for own in groups
            if address in own
            for group in groups
            if group is not own
            for other in group
        }
        await self.deployment.command(
            address,
            {
                "_psdbFaults": 1,
                "cutOff": sorted(others),
                "delayMS": max(self.delays.values(), default=0),
                "diskFull": address in self.full,
                "syncMS": self.slow.get(address, 0),
            },
        )


# -- processes -------------------------------------------------------------------------------------


async def _lose(now: Disturbances, addresses: list[str]) -> Fault:
    await now.deployment.kill(addresses)
    return Fault(addresses, lambda: now.begin(addresses))


async def kill(now: Disturbances, arguments: Document) -> Fault:
    """End a member at once; undone, it is started again."""
    return await _lose(now, [now.chosen(arguments)])


async def kill_primary(now: Disturbances, arguments: Document) -> Fault:
    """End a set's primary at once."""
    return await _lose(now, [await now.primary(arguments)])


async def lose_set(now: Disturbances, arguments: Document) -> Fault:
    """End all members of a shard, or all config servers."""
    return await _lose(now, now.deployment.sets()[now.set_name(arguments)])


async def pause(now: Disturbances, arguments: Document) -> Fault:
    """Stop a process with its sockets open; nobody is told."""
    address = now.chosen(arguments)
    now.deployment.signal([address], signal.SIGSTOP)
    now.paused.add(address)

    async def resume() -> None:
        now.paused.discard(address)
        now.deployment.signal([address], signal.SIGCONT)
        if now.deployment.runs(address):
            await now.tell_one(address)

    return Fault([address], resume)


async def restart(now: Disturbances, arguments: Document) -> Fault:
    """End a member in order and start it again; one that does not run is started."""
    address = now.chosen(arguments)
    await now.deployment.end(address)
    await now.begin([address])
    return Fault([address])


async def step_down(now: Disturbances, arguments: Document) -> Fault:
    """Have the primary step down; undone, it may be elected again."""
    address = await now.primary(arguments)
    seconds = arguments["down_seconds"]
    await now.deployment.command(
        address,
        {"replSetStepDown": seconds, "secondaryCatchUpPeriodSecs": min(10, seconds)},
        seconds=20.0,
    )

    async def thaw() -> None:
        if now.deployment.runs(address) and address not in now.paused:
            try:
                await now.deployment.command(address, {"replSetFreeze": 0})
            except MongoError:  # it is the primary again
                return

    return Fault([address], thaw)


# -- network and disk ------------------------------------------------------------------------------


async def partition(now: Disturbances, arguments: Document) -> Fault:
    """Cut groups of members off from each other; those of no group are with the last one."""
    groups = [[now.chosen({"member": one}) for one in group] for group in arguments["groups"]]
    named = [address for group in groups for address in group]
    if len(named) != len(set(named)):
        raise DeploymentError("a member is in two groups")
    rest = [address for address in now.deployment.processes if address not in named]
    if len(groups) < 2:
        groups.append(rest)
    else:
        groups[-1] = groups[-1] + rest
    number = next(now.numbers)
    now.cuts[number] = groups
    await now.tell()

    async def heal() -> None:
        if now.cuts.pop(number, None) is not None:
            await now.tell()

    return Fault(named, heal)


async def delay(now: Disturbances, arguments: Document) -> Fault:
    """Make everything between the processes late."""
    number = next(now.numbers)
    now.delays[number] = arguments["ms"]
    await now.tell()

    async def heal() -> None:
        if now.delays.pop(number, None) is not None:
            await now.tell()

    return Fault(list(now.deployment.processes), heal)


async def full_disk(now: Disturbances, arguments: Document) -> Fault:
    """Fill a member's disk; undone, there is room, and the member is started again."""
    address = now.chosen(arguments)
    if now.deployment.processes[address].role == "router":
        raise DeploymentError("a router has no data")
    now.full.add(address)
    await now.tell_one(address)

    async def make_room() -> None:
        now.full.discard(address)
        await now.deployment.kill([address])  # it trusts its disk again only after a start
        await now.begin([address])

    return Fault([address], make_room)


async def slow_disk(now: Disturbances, arguments: Document) -> Fault:
    """Have every sync of a member's disk take longer."""
    address = now.chosen(arguments)
    if now.deployment.processes[address].role == "router":
        raise DeploymentError("a router has no data")
    now.slow[address] = arguments["ms"]
    await now.tell_one(address)

    async def hurry() -> None:
        now.slow.pop(address, None)
        if now.deployment.runs(address) and address not in now.paused:
            await now.tell_one(address)

    return Fault([address], hurry)


# -- commands --------------------------------------------------------------------------------------


async def fail_command(now: Disturbances, arguments: Document) -> Fault:
    """Have commands fail where clients send them."""
    if arguments.get("member"):
        addresses = [now.chosen(arguments)]
    elif routers := now.deployment.layout.of_role("router"):
        addresses = [router.address for router in routers]
    else:
        addresses = [await now.deployment.front()]
    times = arguments.get("times")
    mode: Any = "alwaysOn" if times is None else {"times": times}
    for address in addresses:
        await now.deployment.command(
            address, {"configureFailPoint": "failCommand", "mode": mode, "data": arguments["data"]}
        )

    async def off() -> None:
        for address in addresses:
            if now.deployment.runs(address) and address not in now.paused:
                await now.deployment.command(
                    address, {"configureFailPoint": "failCommand", "mode": "off"}
                )

    return Fault(addresses, off)


async def move_chunk(now: Disturbances, arguments: Document) -> Fault:
    """Move the chunk of a document to another shard; undone, it moves back."""
    if not now.deployment.layout.of_role("router"):
        raise DeploymentError("only a sharded cluster has chunks")
    ns, to = arguments["ns"], arguments["to"]
    find = decode(b64decode(arguments["find"]))
    front = await now.deployment.front()
    command: Document = {"moveChunk": ns, "find": find, "to": to, "_waitForDelete": True}
    source = await _shard_of(now.deployment, ns, find)
    await now.deployment.command(front, command, seconds=MOVE_SECONDS_MAX)

    async def back() -> None:
        await now.deployment.command(front, {**command, "to": source}, seconds=MOVE_SECONDS_MAX)

    return Fault(now.deployment.sets()[to], back)


async def _shard_of(deployment: Deployment, ns: str, find: Document) -> str:
    """Return the shard that has a document's chunk."""
    database, _, collection = ns.partition(".")
    explained = await deployment.command(
        await deployment.front(),
        {"explain": {"find": collection, "filter": find}, "verbosity": "queryPlanner"},
        database,
    )
    shards = explained["queryPlanner"]["winningPlan"]["shards"]
    if len(shards) != 1:
        raise DeploymentError(f"{find} does not say which chunk of {ns} is meant")
    return str(shards[0]["shardName"])


Function: TypeAlias = Callable[[Disturbances, Document], Awaitable[Fault]]

FAULTS: Final[dict[str, Function]] = {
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
    "slow_disk": slow_disk,
    "step_down": step_down,
}
