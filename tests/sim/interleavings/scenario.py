"""The interleaving tester: many clients on a few documents, in a deployment without failures.

Thresholds are small, so operations yield after every document or so. Each iteration of the event
loop takes virtual time, so other clients' requests arrive at any of those points, and `loop` delays
an operation at some of them. `model` has the rules for results, and docs/internals/write-path.md
those for the server's code.
"""

from __future__ import annotations

import asyncio
import contextlib
import random
from collections import Counter
from dataclasses import dataclass

from psdb_server.optimizations import OPTIMIZATIONS
from sim.deployment import SHARDS, Deployment
from sim.interleavings import clients, model
from sim.interleavings.clients import DB
from sim.interleavings.loop import DelayingLoop
from sim.loop import START_SECONDS, running
from sim.workloads.workload import expect
from support.store_kit import check_index
from support.thresholds import draw_store_options, draw_thresholds, shrunk

ITERATION_SECONDS = 0.0001
STEPS = 4000
"""The length of a run in callbacks, so that a run with few clients lasts longer."""
INDEX_CHECKS = 10
SUBJECTS = (
    {clients.Reader: 2},
    {clients.Reader: 3},
    {clients.Writer: 3},
    {clients.Indexer: 1},
    {clients.Indexer: 1, clients.Churner: 2},
    {clients.Copier: 1, clients.TargetIndexer: 1},
    {clients.Administrator: 1},
)
"""The numbers of clients that exercise each subject. A run has some subjects, and churners."""


@dataclass
class Result:
    trace: str
    virtual_seconds: float
    checked: Counter

    @property
    def operations(self):
        return self.checked.total()


class InterleavingScenario:
    """One run.

    Attributes:
        drops: Whether the collection is sometimes dropped or renamed.
        absences: Odd while that may be the case, and incremented before and after.
        interruptions: The share of commands that may be interrupted.
        checked: The number of actions of each kind that ended without an error.
    """

    def __init__(self, seed, *, keep_log=False):
        self.seed = seed
        rng = self.rng = random.Random(f"interleavings {seed}")
        self.sharded = rng.random() < 0.25
        self.drops = rng.random() < 0.4
        self.interruptions = rng.choice([0.0, 0.1, 0.5])
        self.think_seconds = ITERATION_SECONDS * rng.choice([3, 10, 40])
        self.thresholds = draw_thresholds(rng)
        parameters = {
            "disabledOptimizations": rng.sample(sorted(OPTIMIZATIONS), rng.choice([0, 0, 1, 4])),
            "internalQueryMaxBlockingSortMemoryUsageBytes": rng.choice([1500, 10**8, 10**8]),
        }
        self.loop = DelayingLoop(seed, shuffles=rng.random() < 0.7)
        self.deployment = Deployment(
            self.loop,
            seed,
            sharded=self.sharded,
            members=1 if self.sharded else rng.choice([1, 1, 2]),
            parameters=parameters,
            store_options=draw_store_options(rng),
            delay_seconds=ITERATION_SECONDS * rng.choice([0.5, 2]),
        )
        self.anchors = [model.document(rng, n) for n in range(rng.choice([4, 10, 20]))]
        self.volatile_ids = [model.FIRST_VOLATILE + n for n in range(rng.choice([6, 12, 24]))]
        self.queries = model.Queries(rng, [d["_id"] for d in self.anchors] + self.volatile_ids)
        self.absences, self.is_over, self.checked = 0, False, Counter()
        self.nodes, self.happened = self.deployment.nodes, []
        self.plan = {"sharded": self.sharded, **parameters, **self.thresholds}

    def run(self):
        with shrunk(self.thresholds), running(self.loop) as loop:
            loop.run_until_complete(loop.create_task(self._main()))
            return Result(f"{loop.checksum:08x}", loop.time() - START_SECONDS, self.checked)

    async def _main(self):
        await self.deployment.start()
        await self._prepare(self.deployment.client("admin"))
        self.loop.iteration_seconds = ITERATION_SECONDS
        self.loop.delayed_share = self.rng.choice([0.0, 0.02, 0.1, 0.3])
        self.loop.delay_seconds = self.think_seconds
        tasks = [
            self.loop.create_task(self._guarded(kind(self, f"{kind.__name__}{number}")))
            for kind, count in self._clients().items()
            for number in range(count)
        ]
        for _ in range(INDEX_CHECKS):
            until = self.loop.steps + STEPS // INDEX_CHECKS
            while self.loop.steps < until:
                await asyncio.sleep(5 * self.think_seconds)
            self.check_indexes()
        self.is_over = True
        await asyncio.gather(*tasks)
        self.loop.delayed_share = 0.0
        await asyncio.sleep(1)
        await self._secondaries_caught_up()
        self.check_indexes()
        self._check_secondaries()

    def _clients(self):
        """Choose how many clients of each kind run. With fewer subjects, each gets more races."""
        counts = {clients.Churner: self.rng.choice([1, 2, 3])}
        counts[clients.Killer] = int(self.interruptions > 0)
        for subject in self.rng.sample(SUBJECTS, self.rng.choice([1, 1, 2, 3, 7])):
            counts |= subject
        return counts

    async def _guarded(self, client):
        try:
            await client.run()
        except Exception as error:
            self.loop.fail(error)

    async def _prepare(self, admin):
        if self.sharded:
            ns, middle = f"{DB}.c", {"_id": model.FIRST_VOLATILE + 3}
            await admin.command("admin", {"enableSharding": DB, "primaryShard": SHARDS[0]})
            if self.rng.random() < 0.5:
                await admin.command("admin", {"shardCollection": ns, "key": {"_id": "hashed"}})
            else:
                await admin.command("admin", {"shardCollection": ns, "key": {"_id": 1}})
                await admin.command("admin", {"split": ns, "middle": middle})
                await admin.command("admin", {"moveChunk": ns, "find": middle, "to": SHARDS[1]})
        await self.fill(admin, "c")
        for name in ("out", "merged", "log"):
            await admin.command(DB, {"create": name})

    async def fill(self, client, name):
        """Give a collection the anchors, some other documents and some indexes."""
        rng = self.rng
        documents = self.anchors + [model.document(rng, each) for each in self.volatile_ids]
        rng.shuffle(documents)
        await client.command(DB, {"insert": name, "documents": documents})
        for index in rng.sample(sorted(model.INDEXES), rng.choice([0, 2, 5])):
            spec = {"name": index, **model.INDEXES[index]}
            await client.command(DB, {"createIndexes": name, "indexes": [spec]})

    @contextlib.contextmanager
    def absence(self):
        self.absences += 1
        yield
        self.absences += 1

    def check_indexes(self):
        """Compare every index of every member with a rebuild, and check the unique ones."""
        for group in self.deployment.groups.values():
            for c in (c for node in group for c in node.member.engine.collections(DB)):
                # Reading the `_id` index would build its tree, and so hide the paths without one.
                for index in (i for i in c.indexes.values() if i is not c.id_index or i.is_built):
                    problems = check_index(c, index)
                    expect(not problems, f"{c.ns}: {problems}")
                    keys = [entry[:-8] for entry in index.entries()] if index.unique else []
                    expect(len(set(keys)) == len(keys), f"{c.ns}: {index.name} has duplicates")

    async def _secondaries_caught_up(self):
        async with asyncio.timeout(60):
            for group in self.deployment.groups.values():
                while len({node.member.engine.commit_index for node in group}) > 1:
                    await asyncio.sleep(0.1)

    def _check_secondaries(self):
        for group in self.deployment.groups.values():
            primary, *others = (
                {
                    c.ns: (sorted(c.indexes), [record.raw for record in c.scan(None, 10**6)])
                    for c in node.member.engine.collections(DB)
                }
                for node in group
            )
            expect(all(each == primary for each in others), "a secondary differs from its primary")
