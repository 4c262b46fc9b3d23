"""Runs a script on a simulated sharded cluster."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Coroutine
from typing import Any

from psdb_base.documents.values import Document
from psdb_base.errors import MongoError
from sim.client import ConnectionLost, SimClient
from sim.cluster import SimNode
from sim.workloads.replica_scenario import PORT
from sim.workloads.sharded import ROUTER_PORT, Plan, ShardedScenario


class Scripted(ShardedScenario):
    """Two shards and a config server set of three machines each, controlled by a script.

    Args:
        script: Runs once all servers are ready.
        first: The initial number of members in each set.
    """

    def __init__(
        self, script: Callable[[Scripted], Coroutine[Any, Any, None]], first: int = 3
    ) -> None:
        super().__init__(1, plan=Plan(1))
        self.script = script
        self.first = first

    def draw_kinds(self):
        return {}

    async def main(self) -> None:
        for node in [*self.nodes, *self.routers]:
            await node.start()
        for group in self.groups.values():
            await self.found(group[: self.first])
        await self.prepare()
        await self.script(self)
        for node in [*self.nodes, *self.routers]:
            node.cut_power()

    def changes(self) -> dict[str, int]:
        return {}

    def host_of(self, name: str) -> str:
        found = self.groups[name][: getattr(self, "first", 3)]
        return f"{name}/{','.join(f'{node.name}:{PORT}' for node in found)}"

    def direct(self, node: SimNode) -> SimClient:
        """Make a client of one machine."""
        port = ROUTER_PORT if node in self.routers else PORT
        return SimClient(self.fabric.network("direct"), (node.name, port), 1)

    async def until(self, what: str, holds: Callable[[], Coroutine[Any, Any, Any]]) -> Any:
        """Poll until the condition holds."""
        end = self.loop.time() + 60
        answer: Any = None
        while self.loop.time() < end:
            try:
                answer = await holds()
            except (ConnectionLost, MongoError) as error:
                answer = error
            else:
                if answer:
                    return answer
            await asyncio.sleep(0.1)
        raise AssertionError(f"{what}: {answer!r}")

    async def leader_of(self, name: str) -> SimNode:
        """Return the primary of a set, once it has one."""

        async def look() -> SimNode | None:
            self.group = [node for node in self.groups[name] if node.is_on]
            found = self.leader()
            self.group = None
            return found

        found: SimNode = await self.until(f"{name} has a primary", look)
        return found

    async def change_members(self, name: str, change: Callable[[list[Document]], None]) -> None:
        """Change the membership of a set."""

        async def send() -> Any:
            client = self.direct(await self.leader_of(name))
            try:
                config = (await client.command("admin", {"replSetGetConfig": 1}))["config"]
                change(config["members"])
                config["version"] += 1
                return await client.command("admin", {"replSetReconfig": config})
            finally:
                await client.close()

        await self.until(f"{name} has other members", send)


def run(script: Callable[[Scripted], Coroutine[Any, Any, None]], **options: Any) -> None:
    from sim.loop import run as run_loop

    trial = Scripted(script, **options)
    trial.scanners, trial.movers = [], []
    run_loop(trial.loop, trial.main())
