"""A healthy deployment in the simulator, for testers that check answers and inject no faults."""

from __future__ import annotations

import asyncio

from psdb_configsvr.server import ConfigServer
from psdb_router.commands.table import ROUTER_COMMANDS
from psdb_router.server import Router
from psdb_server.peers.shards import connect_over_network
from psdb_shardsvr.commands.table import MEMBER_COMMANDS
from psdb_shardsvr.member import Member
from psdb_store.options import StoreOptions
from sim.client import SimClient
from sim.cluster import SimNode
from sim.network import Conditions, Fabric
from sim.world import SimMachine

PORT = 27017
SHARDS = ("shard0", "shard1")


class Deployment:
    """One replica set, or a router with two shards.

    Args:
        members: The size of each replica set.
        parameters: The server parameters of every node.
        delay_seconds: The longest delay of a message or a disk operation.

    Attributes:
        groups: The nodes of each replica set that holds data. The first becomes the primary.
    """

    def __init__(
        self,
        loop,
        seed,
        *,
        sharded,
        members=1,
        parameters=None,
        store_options=None,
        delay_seconds=0.0002,
    ):
        self.loop = loop
        self.fabric = Fabric(loop, seed, Conditions(delay_seconds=delay_seconds, split=0.0))
        self._seed, self._delay_seconds = seed, delay_seconds
        self._options = {"setParameter": {"ttlMonitorEnabled": False, **(parameters or {})}}
        self._store_options = store_options or StoreOptions()
        self.groups = {
            name: [self._member(name, number) for number in range(members)]
            for name in (SHARDS if sharded else ("rs",))
        }
        self.nodes = [node for group in self.groups.values() for node in group]
        self.entry = self.nodes[0]
        if sharded:
            config = self._node("config", lambda world: ConfigServer(world, {}, "/data"))
            self.entry = self._node("router", self._router)
            self.nodes += [config, self.entry]

    @property
    def primaries(self):
        return [group[0].member for group in self.groups.values()]

    def client(self, name, node=None):
        """Return a client of the router or the primary, or else of `node`."""
        address = ((node or self.entry).name, PORT)
        return SimClient(self.fabric.network(name), address, name, timeout_seconds=600.0)

    async def start(self):
        for node in self.nodes:
            await node.start()
        for name, group in self.groups.items():
            await self._initiate(name, group)
        if len(self.groups) > 1:
            admin = self.client("admin")
            for name, group in self.groups.items():
                hosts = ",".join(f"{node.name}:{PORT}" for node in group)
                await admin.command("admin", {"addShard": f"{name}/{hosts}", "name": name})
            await admin.command("admin", {"balancerStop": 1})

    async def _initiate(self, name, group):
        members = [
            {"_id": number, "host": f"{node.name}:{PORT}", "priority": int(number == 0)}
            for number, node in enumerate(group)
        ]
        client = self.client("admin", group[0])
        await client.command("admin", {"replSetInitiate": {"_id": name, "members": members}})
        while not (await client.command("admin", {"hello": 1}))["isWritablePrimary"]:
            await asyncio.sleep(0.05)

    def _member(self, name, number):
        options = {**self._options, "replication": {"replSetName": name}}
        return self._node(
            f"{name}-{number}", lambda world: Member(world, MEMBER_COMMANDS, options, "/data")
        )

    def _router(self, world):
        options = {**self._options, "sharding": {"configDB": f"config:{PORT}"}}
        config = connect_over_network(world, f"config:{PORT}")
        return Router(
            world, ROUTER_COMMANDS, options, config, lambda host: connect_over_network(world, host)
        )

    def _node(self, name, make):
        machine = SimMachine(self.loop, self.fabric, name, self._seed)
        machine.disk.delay_seconds = self._delay_seconds
        return SimNode(machine, PORT, make, store_options=self._store_options)
