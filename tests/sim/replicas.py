"""A simulated replica set that a scripted test controls step by step."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable

from psdb_base.documents.values import Document
from psdb_shardsvr.commands.table import MEMBER_COMMANDS
from psdb_shardsvr.member import Member
from psdb_shardsvr.replication.config import ReplSetConfig
from psdb_shardsvr.replication.replica_set import ReplicaSet
from sim.cluster import SimNode
from sim.loop import SimLoop, run
from sim.network import Fabric
from sim.replica_client import SetClient
from sim.workloads.replica_scenario import PORT
from sim.world import SimMachine

OPTIONS: Document = {"replication": {"replSetName": "rs0"}}
WAIT_SECONDS_MAX = 60.0


class SimReplicas:
    """Replica set members on simulated machines.

    Attributes:
        nodes: The machines.
        client: A client that discovers the primary and retries unanswered requests.
    """

    def __init__(self, count: int, seed: int = 7) -> None:
        self.loop = SimLoop(seed)
        self.fabric = Fabric(self.loop, seed)
        self.nodes: list[SimNode] = []
        for _ in range(count):
            self.add_machine()
        self.client = self.connect()

    def add_machine(self) -> SimNode:
        """Add a machine that is off."""
        machine = SimMachine(self.loop, self.fabric, f"m{len(self.nodes)}", 7)
        node = SimNode(
            machine, PORT, lambda world: Member(world, MEMBER_COMMANDS, OPTIONS, "/data")
        )
        self.nodes.append(node)
        return node

    def connect(self, *nodes: SimNode) -> SetClient:
        """Make a client of some members, or of all."""
        hosts = [(node.name, PORT) for node in nodes or self.nodes]
        return SetClient(self.fabric, f"client{'-'.join(h for h, _ in hosts)}", hosts, 7, 60.0)

    def run(self, script: Callable[[SimReplicas], Awaitable[None]], fields=()) -> None:
        """Start all members, initiate the set with more `fields` for each, and run the script."""

        async def main() -> None:
            for node in self.nodes:
                await node.start()
            rows = [{"_id": n, "host": address(node)} for n, node in enumerate(self.nodes)]
            for row, more in zip(rows, fields, strict=False):
                row |= more
            first = next(iter(self.client.members.values()))
            await first.command("admin", {"replSetInitiate": {"_id": "rs0", "members": rows}})
            await self.settled()
            await script(self)

        run(self.loop, main())

    def primary(self) -> SimNode:
        """Return the one primary."""
        (found,) = [node for node in self.nodes if node.is_on and set_of(node).is_primary]
        return found

    def others(self) -> list[SimNode]:
        """Return all but the primary."""
        return [node for node in self.nodes if node is not self.primary()]

    async def until(self, condition: Callable[[], bool]) -> float:
        """Wait until a condition holds, and return the elapsed virtual seconds."""
        began = self.loop.time()
        async with asyncio.timeout(WAIT_SECONDS_MAX):
            while not condition():
                await asyncio.sleep(0.01)
        return self.loop.time() - began

    async def settled(self) -> None:
        """Wait until the primary's configuration has all running members, and they are equal."""
        await self.until(self._is_settled)

    def _is_settled(self) -> bool:
        on = [node for node in self.nodes if node.node is not None]
        primaries = [node for node in on if set_of(node).is_primary]
        config = set_of(primaries[0]).config if len(primaries) == 1 else None
        if config is None:
            return False
        ids = {node.member.engine.member.id: address(node) for node in on}
        engines = [node.member.engine for node in on]
        return (
            len(ids) == len(on)
            and all(_votes(config, id_, host) for id_, host in ids.items())
            and len({engine.log_end for engine in engines}) == 1
            and all(
                one.commit_index == one.log_end or config.by_member_id(one.member.id).delay_seconds
                for one in engines
            )
        )


def _votes(config: ReplSetConfig, member_id: str, host: str) -> bool:
    row = config.by_member_id(member_id)
    return row is not None and row.host == host and row.is_voter


def set_of(node: SimNode) -> ReplicaSet:
    """Return the replication component of a machine."""
    assert node.member.replica_set is not None
    return node.member.replica_set


def address(node: SimNode) -> str:
    """Return a machine's address."""
    return f"{node.name}:{PORT}"
