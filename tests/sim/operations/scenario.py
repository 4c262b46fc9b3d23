"""The operations scenario: operators administer a cluster while applications use it, under faults.

Safety: the data and the catalog equal a model, and all owners have the same definition. Liveness:
after the faults, zones hold, drains finish, data is even, orphans are gone, and no lock is held.
Where that is impossible, the status names the chunks in the way. Backups that are restored to
random times equal the model at those times.
"""

from __future__ import annotations

import asyncio
import random
from collections import Counter
from unittest.mock import patch

from psdb_base.errors import MongoError
from psdb_configsvr.balancer import setbacks
from sim.client import ConnectionLost
from sim.operations import checks, model
from sim.operations.clients import SlowReader, Transactor, Watcher, Writer
from sim.operations.commands import DB, document
from sim.operations.operators import Operator, Tenant
from sim.operations.restores import OperationsRestores
from sim.workloads.sharded import CONFIG, Plan, ShardedScenario
from sim.workloads.sharded_transfers import nothing_left
from sim.workloads.workload import Violation, expect

SECONDS = 15.0
CONVERGE_SECONDS_MAX = 150.0
DOCUMENTS = 90


class OperationsScenario(ShardedScenario):
    """One run, fully determined by its seed.

    Attributes:
        collections: The sharded collections that last throughout.
        initial: The `_id`s that each of them has from the start, and keeps.
        is_over: The final checks have ended.
    """

    CHUNK_SIZES = (1500 / 2**20, 2500 / 2**20)
    collections = ("a", "b")
    initial = tuple(f"d{number}" for number in range(DOCUMENTS))
    is_over = False

    def __init__(self, seed, *, seconds=SECONDS, **options):
        rng = random.Random(f"operations scenario {seed}")
        plan = Plan.draw(seed, rng)
        plan.shards, plan.members, plan.config_servers = rng.choice(
            [(3, 1, 1), (3, 1, 1), (4, 1, 1), (3, 1, 3), (3, 3, 1)]
        )
        # With few faults, most commands are answered and the model is exact.
        plan.pause_seconds = rng.choice([1.0, 3.0, seconds])
        plan.timeout_seconds = 40.0
        super().__init__(seed, seconds=seconds, plan=plan, **options)
        self.catalog, self.data = model.Catalog(), model.Data()

    def run(self):
        # A jumbo chunk can gain other keys. The balancer must look again before the checks give up.
        with patch.object(setbacks, "_JUMBO_SECONDS", CONVERGE_SECONDS_MAX / 3):
            return super().run()

    def parameters(self):
        return super().parameters() | {"ttlMonitorSleepSecs": 2}

    async def prepare(self):
        """Add all shards but the last, and fill the collections."""
        client = self.router_client()
        for name in self.shards[:-1]:
            await self.surely(client, {"addShard": self.host_of(name), "name": name})
            self.catalog.set({("shard", name): True})
        await self.surely(client, {"enableSharding": DB, "primaryShard": self.shards[0]})
        await self.surely(client, {"balancerStart": 1})
        self.catalog.set({("primary",): self.shards[0], ("balancer",): True})
        for name in self.collections:
            ns, size = f"{DB}.{name}", self.rng.choice([*self.CHUNK_SIZES, 1])
            await self.surely(client, {"shardCollection": ns, "key": {"k": 1}})
            await self.surely(client, {"configureCollectionBalancing": ns, "chunkSize": size})
            self.catalog.set({("key", ns): {"k": 1}, ("chunk size", ns): int(size * 2**20)})
            index = {"key": {"k": 1, "j": 1}, "name": "k_1_j_1"}
            before = await client.command(DB, {"createIndexes": name, "indexes": [index]})
            rows = [document(self.rng, identifier) for identifier in self.initial]
            reply = await client.write(DB, {"insert": name, "documents": rows})
            written = {(name, row["_id"]): row for row in rows}
            self.data.apply(before["operationTime"], reply, written)
        self.since_start = {
            "readConcern": {"level": "local", "afterClusterTime": reply["operationTime"]},
            "$clusterTime": reply["$clusterTime"],
        }
        await client.close()
        self.restores = OperationsRestores(self)
        await self.restores.prepare()

    def workers(self):
        self.tenant = Tenant(self, "tenant")
        self.movers = [Operator(self, "op0"), Operator(self, "op1"), self.tenant]
        self.scanners = [SlowReader(self, "reader")]
        self.guarded(Watcher(self, "watcher").run())
        writers = [Writer(self, "w0"), Writer(self, "w1"), Transactor(self, "transactor")]
        return [*self.movers, *self.scanners, *writers, self.restores.taker]

    def terms(self):
        """Return a value that changes with every failover, after which routers repeat commands."""
        return [node.node and node.member.engine.writer.term for node in self.nodes]

    def changes(self):
        return dict(sum((mover.done for mover in self.movers), Counter()))

    async def settle(self, workers, tasks):
        """Wait for all replies. A migration may wait for the cursor of a client that has gone."""
        end = self.loop.time() + CONVERGE_SECONDS_MAX
        while not all(task.done() for task in tasks):
            late = [each.name for each, task in zip(workers, tasks, strict=True) if not task.done()]
            expect(self.loop.time() < end, f"no answer for {late}")
            await asyncio.sleep(0.5)

    # -- final checks ------------------------------------------------------------------------------

    async def check(self, workers):
        self.note("check")
        self.admin = self.router_client()
        await self._close_abandoned_cursors()
        await self._eventually(self._operations_have_ended)
        await self._check_safety()
        await self._restore_settings()
        await self._eventually(self._is_balanced)
        await self._eventually(self._drains_have_finished)
        await self._eventually(self._is_at_rest)
        await self._check_data()
        end = self.loop.time() + CONVERGE_SECONDS_MAX
        await nothing_left(self.members, lambda: self.loop.time() > end)
        self.is_over = True
        await self.restores.check()

    async def _eventually(self, problem_of):
        """Wait until a function has no problem to report."""
        end = self.loop.time() + CONVERGE_SECONDS_MAX
        while True:
            try:
                problem = await problem_of()
            except (ConnectionLost, MongoError) as error:
                problem = repr(error)
            if not problem:
                return
            if self.loop.time() > end:
                raise Violation(f"after {CONVERGE_SECONDS_MAX} s: {problem}")
            await asyncio.sleep(2)

    async def _close_abandoned_cursors(self):
        """Close the cursors of disconnected clients, which would remain for half an hour."""
        for node in self.nodes:
            for cursor in list(node.member.cursors.open.values()):
                if not cursor.await_data:
                    await node.run(node.member.cursors.kill(cursor.id))

    def _primary(self, name):
        self.group = self.groups[name]
        leader, self.group = self.leader(), None
        if leader is None or not leader.member.is_primary:
            raise ConnectionLost(f"{name} has no primary")
        return leader.member

    def _config(self):
        store = self._primary(CONFIG).cluster.store
        return {name: store.documents(name) for name in checks.CONFIG_COLLECTIONS}

    def _layouts(self):
        config = self._config()
        return [
            checks.Layout(
                config, row["_id"], self.data.collections[row["_id"][len(DB) + 1 :]].values()
            )
            for row in config["collections"]
            if not row.get("unsplittable")
        ]

    async def _operations_have_ended(self):
        for name in self.groups:
            self._primary(name)
        return self._primary(CONFIG).cluster.store.documents("ddlCoordinators")

    async def _check_safety(self):
        config = self._config()
        namespaces = [f"{DB}.{name}" for name in self.collections]
        parts = {ns: checks.definition(config, ns, self._primary) for ns in namespaces}
        self.catalog.check(checks.registers(config, parts))
        await self._check_data()

    async def _check_data(self):
        for name in list(self.data.collections):
            self.data.check(name, await self.read_all(self.admin, name, DB))
        for layout in self._layouts():
            layout.check_coverage()
        await self._eventually(self._inconsistencies)

    async def _inconsistencies(self):
        command = {"checkMetadataConsistency": 1, "checkIndexes": True}
        return (await self.admin.command("admin", command))["cursor"]["firstBatch"]

    async def _restore_settings(self):
        """Do what the status advises if the balancer is stopped or outside its window."""
        update = {"q": {"_id": "balancer"}, "u": {"$unset": {"activeWindow": 1}}}
        await self.admin.write("config", {"update": "settings", "updates": [update]})
        await self.surely(self.admin, {"balancerStart": 1})

    async def _is_balanced(self):
        for layout in self._layouts():
            ns = layout.row["_id"]
            for chunk in layout.outdated_flags():
                bounds = [chunk["min"], chunk["max"]]
                await self.admin.command("admin", {"clearJumboFlag": ns, "bounds": bounds})
            status = await self.admin.command("admin", {"balancerCollectionStatus": ns})
            if problem := layout.unexplained(status):
                return f"{ns}: {problem}"
        return ""

    async def _drains_have_finished(self):
        """Move what the balancer leaves to the operator, and remove the shards that are empty."""
        shards = self._config()["shards"]
        to = next(row["_id"] for row in shards if not row.get("draining"))
        for name in [row["_id"] for row in shards if row.get("draining")]:
            reply = await self.admin.command("admin", {"removeShard": name})
            for ns in reply.get("collectionsToMove", ()):
                await self.admin.command("admin", {"moveCollection": ns, "toShard": to})
            for db in reply.get("dbsToMove", ()):
                await self.admin.command("admin", {"movePrimary": db, "to": to})
            left = reply.get("remaining", {}).get("chunks", 0)
            is_explained = left and min(left, 20) == len(reply.get("blocked", ()))
            if reply["state"] != "completed" and not is_explained:
                return f"{name} is not removed: {reply}"
        return ""

    async def _is_at_rest(self):
        """Return what remains of orphans, locks and unfinished operations."""
        for node in self.members():
            if problem := checks.unfinished(node):
                return problem
        shards = [self._primary(row["_id"]) for row in self._config()["shards"]]
        for name in self.collections:
            parts = filter(None, [member.engine.collection(DB, name) for member in shards])
            held, wanted = sum(part.count for part in parts), len(self.data.collections[name])
            if held != wanted:
                return f"the shards hold {held} documents of {name}, not {wanted}"
        return ""
