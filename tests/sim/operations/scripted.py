"""A simulated cluster without faults and with the default parameters, for scripted tests."""

from __future__ import annotations

import asyncio
from inspect import Signature, signature

from psdb_base.encoding.bson_codec import decode
from sim.client import SimClient
from sim.loop import run
from sim.workloads.replica_scenario import PORT
from sim.workloads.sharded import CONFIG, Plan, ShardedScenario

DB = "d"
NS = "d.c"
A, B, C = "shard0", "shard1", "shard2"


class Cluster(ShardedScenario):
    """Three shards, of which `A` is the primary shard of `DB`. The balancer is stopped."""

    def __init__(self, members=1):
        super().__init__(1, plan=Plan(1, 3, members, 1, timeout_seconds=600.0))
        self.inner = self.router_client().inner

    def draw_kinds(self):
        return {}

    def parameters(self):
        return {"enableTestCommands": True, "ttlMonitorSleepSecs": 1}

    async def start(self):
        for node in [*self.nodes, *self.routers]:
            await node.start()
        for group in self.groups.values():
            await self.found(group)
        for name in self.shards:
            await self.admin(addShard=self.host_of(name), name=name)
        await self.admin(balancerStop=1)
        await self.admin(enableSharding=DB, primaryShard=A)

    async def other_set(self, name, machines=None):
        """Start a replica set that is not part of the cluster, and return its only machine."""
        group = self._set(name, 1, 2)
        group[0].machine.name = machines or group[0].name
        await group[0].start()
        rows = [{"_id": 0, "host": f"{group[0].name}:{PORT}"}]
        client = self.direct(group[0])
        await client.command("admin", {"replSetInitiate": {"_id": name, "members": rows}})
        await self.until(lambda: group[0].member.is_primary)
        return group[0]

    def direct(self, node):
        return SimClient(
            self.fabric.network("direct"), (node.name, node.port), 1, timeout_seconds=600
        )

    def primary(self, name=CONFIG):
        return next(node for node in self.groups[name] if node.node and node.member.is_primary)

    async def admin(self, **command):
        return await self.inner.command("admin", command)

    async def data(self, **command):
        return await self.inner.command(DB, command)

    async def reply(self, db, client=None, **command):
        """Return the reply to a command, even if it is an error."""
        return decode(await (client or self.inner).reply_to(db, command))

    async def config(self, name, **query):
        return await self.inner.find_all("config", {"find": name, "filter": query})

    async def set(self, identifier, **values):
        update = {"q": {"_id": identifier}, "u": {"$set": values}, "upsert": True}
        return await self.inner.command("config", {"update": "settings", "updates": [update]})

    async def shard(self, documents=(), splits=(), **options):
        """Shard `NS` on `k`, and fill and split it."""
        await self.admin(shardCollection=NS, key={"k": 1}, **options)
        if documents:
            await self.data(insert="c", documents=list(documents))
        for k in splits:
            await self.admin(split=NS, middle={"k": k})

    async def move(self, k, to, **options):
        return await self.admin(moveChunk=NS, find={"k": k}, to=to, **options)

    def part(self, shard):
        return self.primary(shard).member.engine.collection(DB, "c")

    def indexes(self, shard):
        return {name: index.spec for name, index in self.part(shard).indexes.items()}

    async def owned(self):
        """Return the number of documents that each shard owns."""
        stage = {"$shardedDataDistribution": {}}
        reply = await self.admin(aggregate=1, pipeline=[stage], cursor={})
        (row,) = [row for row in reply["cursor"]["firstBatch"] if row["ns"] == NS]
        counts = {part["shardName"]: part["numOwnedDocuments"] for part in row["shards"]}
        return {shard: count for shard, count in counts.items() if count}

    async def balanced(self):
        """Start the balancer, wait until it has nothing to do, and return the status."""
        await self.admin(balancerStart=1)
        count = -1
        while count != (count := len(await self.config("changelog", what="moveChunk.commit"))):
            await asyncio.sleep(12)
        return await self.admin(balancerCollectionStatus=NS)

    async def until(self, holds, seconds=60):
        async with asyncio.timeout(seconds):
            while not holds():
                await asyncio.sleep(0.1)


def scripted(test=None, *, members=1):
    """Turn a coroutine function of a `Cluster` into a test, which keeps its other parameters."""
    if test is None:
        return lambda test: scripted(test, members=members)

    def wrapper(*values, **arguments):
        cluster = Cluster(members)

        async def main():
            await cluster.start()
            await test(cluster, *values, **arguments)

        run(cluster.loop, main())

    parameters = list(signature(test).parameters.values())[1:]
    wrapper.__signature__, wrapper.__doc__ = Signature(parameters), test.__doc__
    return wrapper
