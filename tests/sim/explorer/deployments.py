"""The simulated cluster of the cases, and the single member that judges them."""

from __future__ import annotations

import asyncio
from contextlib import ExitStack
from types import MappingProxyType

from msgspec.structs import replace

from psdb_configsvr.server import ConfigServer
from psdb_router.commands.table import ROUTER_COMMANDS
from psdb_router.server import Router
from psdb_server.peers.shards import connect_over_network
from psdb_shardsvr.commands.table import MEMBER_COMMANDS
from psdb_shardsvr.member import Member
from sim.client import SimClient
from sim.cluster import SimNode
from sim.explorer.cases import CURRENT, NEW, ROUTERS
from sim.explorer.contexts import CONTEXTS
from sim.explorer.dataset import (
    MAIN,
    MISSING,
    OTHER,
    SECOND_DB,
    SHARD_KEY_INDEXES,
    SHARDS,
    initial_steps,
)
from sim.explorer.driver import Driver
from sim.explorer.messages import TappedFabric
from sim.explorer.scripts import InlineScripts
from sim.explorer.steps import DB, Step, Transaction, by_id, placement
from sim.loop import SimLoop
from sim.world import SimMachine
from support.thresholds import shrunk

PORT = 27017
CONFIG = "config"
PARAMETERS = {"ttlMonitorEnabled": False, "transactionLifetimeLimitSeconds": 7}
THRESHOLDS = {
    "psdb_query.stages.model.BATCH_DOCUMENTS": 3,
    "psdb_query.stages.batch_sizes._FIRST_DOCUMENTS": 2,
    "psdb_query.stages.batch_sizes.BATCH_BYTES": 2000,
    "psdb_query.stages.joins.join_algorithms.LOOKUP_VALUES": 8,
    "psdb_router.pipelines.output._BATCH_DOCUMENTS": 8,
    "psdb_server.sessions.cursors._BATCH_DOCUMENTS": 3,
    "psdb_shardsvr.planning.execution.PULL_MAX": 3,
    "psdb_shardsvr.writes.units.DOCUMENTS_MAX": 3,
}
"""With these, cursors, joins and writes need several batches for sixteen documents."""


async def _search_indexes(driver, db, name):
    """List the search indexes after adding one, which spreads the primary shard's definitions."""
    probe = {"name": "probe", "definition": {"mappings": {"dynamic": True}}}
    await driver.call(Step({"createSearchIndexes": name, "indexes": [probe]}, db))
    rows = (await driver.call(Step({"listSearchIndexes": name}, db)))["rows"]
    return {row["name"]: row["latestDefinition"] for row in rows}


class Deployment:
    """Servers on a loop of their own. They are never stopped, so they belong in a forked process.

    Attributes:
        sets: The machines of each replica set. The first is the primary until a fault.
        operator: The session that loads the data and makes the change.
        keys: The keys with which the servers authenticate to each other.
        options: The configuration that all servers have.
    """

    keys = ()
    options = MappingProxyType({})

    def __init__(self):
        self.loop = SimLoop(1)
        self.fabric = TappedFabric(self.loop)
        self.sets = {}
        self._scripts = InlineScripts()
        self.operator = self.driver("operator", CURRENT)

    def run(self, work):
        return self.loop.run_until_complete(work)

    def primary(self, name):
        return next(node for node in self.sets[name] if node.node and node.member.is_primary)

    async def until_prepared(self, name):
        """Return as soon as a shard has prepared a transaction, and so before its decision."""
        while not self.primary(name).member.engine.state.prepared:
            self.fabric.sent.clear()
            await self.fabric.sent.wait()

    def connect(self, name, machine):
        return SimClient(self.fabric.network(name), (machine, PORT), name, timeout_seconds=600)

    def driver(self, name, router, context="retryable"):
        return Driver(self.connect(name, router), CONTEXTS[context], self.connect(name, NEW))

    async def contents(self, case):
        """Return the documents, options and indexes that a case may have changed."""
        driver, found = self.driver("inspector", NEW), {}
        for db in (DB, SECOND_DB) if case.may_change_data else ():
            for row in (await driver.call(Step({"listCollections": 1}, db)))["rows"]:
                name = row["name"]
                if row["options"]:
                    found[f"{db}.{name} options"] = row["options"]
                if row["type"] == "view" or name == "system.views":
                    continue
                documents = await driver.call(Step({"find": name}, db))
                found |= by_id(documents["rows"], f"{db}.{name}")
                if case.may_change_definitions:
                    for spec in (await driver.call(Step({"listIndexes": name}, db)))["rows"]:
                        if spec["name"] not in SHARD_KEY_INDEXES:
                            found[f"{db}.{name} index {spec['name']}"] = spec
                    if case.changes_search_indexes:
                        found[f"{db}.{name} search"] = await _search_indexes(driver, db, name)
        return found

    async def _start_node(self, name, make):
        machine = SimMachine(self.loop, self.fabric, name, 1)
        machine.disk.delay_seconds, machine.keys = 0.0002, self.keys
        node = SimNode(
            machine, PORT, lambda world: make(replace(world, scripts=lambda: self._scripts))
        )
        await node.start()
        return node

    async def _start_set(self, name, size):
        """Start a replica set, and return its connection string."""
        options = {"replication": {"replSetName": name}, "setParameter": PARAMETERS, **self.options}

        def make(world):
            if name == CONFIG:
                return ConfigServer(world, options, "/data")
            return Member(world, MEMBER_COMMANDS, options, "/data")

        self.sets[name] = [await self._start_node(f"{name}-{n}", make) for n in range(size)]
        hosts = [f"{node.name}:{PORT}" for node in self.sets[name]]
        members = [{"_id": number, "host": host} for number, host in enumerate(hosts)]
        client = self.connect("founder", f"{name}-0")
        await client.command("admin", {"replSetInitiate": {"_id": name, "members": members}})
        while not (await client.command("admin", {"hello": 1}))["isWritablePrimary"]:
            await asyncio.sleep(0.05)
        return f"{name}/{','.join(hosts)}"


class SingleMember(Deployment):
    def __init__(self):
        super().__init__()
        self.run(self._start())

    def connect(self, name, machine):
        return super().connect(name, "judge-0")

    async def _start(self):
        await self._start_set("judge", 1)
        for step in initial_steps("none"):
            if not step.is_placement:
                await self.operator.call(step)


class Cluster(Deployment):
    """Three shards, a config server and three routers, with the balancer stopped."""

    def __init__(self, layout, members):
        super().__init__()
        self._thresholds = ExitStack()
        self._thresholds.enter_context(shrunk(THRESHOLDS))
        self.run(self._start(layout, members))

    async def contents(self, case):
        """Also report what the shards disagree about, which one member never does."""
        driver = self.driver("inspector", NEW)
        if case.may_change_data:
            await driver.call(placement(flushRouterConfig=1))
        found = await super().contents(case)
        if not case.may_change_definitions:
            return found
        check = await driver.call(Step({"checkMetadataConsistency": 1, "checkIndexes": True}))
        return found | {f"inconsistency {row['type']}": row["details"] for row in check["rows"]}

    async def _start(self, layout, members):
        config = await self._start_set(CONFIG, members)

        def router(world):
            def connect(host):
                return connect_over_network(world, host)

            options = {"sharding": {"configDB": config}, **self.options}
            return Router(world, ROUTER_COMMANDS, options, connect(config), connect)

        self.routers = {name: await self._start_node(name, router) for name in ROUTERS}
        for name in SHARDS:
            host = await self._start_set(name, members)
            await self.operator.call(placement(addShard=host, name=name))
        await self.operator.call(placement(balancerStop=1))
        await self._load(layout)
        for name in ROUTERS:
            driver = self.driver("reader", name)
            for collection in (MAIN, OTHER, MISSING, "view", "otherView", "joinView"):
                await driver.call(Step({"find": collection}))
            # A router's first snapshot enables the shards' history, which no case need repeat.
            await driver.result_of(Transaction((Step({"find": "audit"}, SECOND_DB),), "snapshot"))
        await self.driver("reader", NEW).call(placement(flushRouterConfig=1))
        await asyncio.sleep(2.5)  # until all members vote, and the routers know the secondaries

    async def _load(self, layout):
        for step in initial_steps(layout):
            await self.operator.call(step)
