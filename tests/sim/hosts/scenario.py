"""The hosts scenario: generated deployments under the faults of real hosts.

Clients read and write while `faults` are injected, and Raft's invariants are checked in every set.
Meanwhile an operator asks any member for advice, which must be safe, and makes `mistakes`.
From time to time the faults end. Each set must then become whole and commit a write, or its
findings must name a remedy, which the scenario applies. Only a set that has lost voters may need a
forced reconfiguration. At the end, the clients' histories are compared with the data.
"""

from __future__ import annotations

import asyncio
import contextlib
import random
from collections import Counter, deque
from dataclasses import dataclass
from functools import partial

from sim.hosts import remedies
from sim.hosts.backups import Archivist
from sim.hosts.deployment import DELAY_SECONDS, Cluster, Shape, admin
from sim.hosts.faults import FAULTS
from sim.hosts.mistakes import MISTAKES
from sim.loop import OWNER, START_SECONDS, SimLoop, run
from sim.network import Conditions, Fabric
from sim.replicas import set_of
from sim.workloads import replica_workload
from sim.workloads.replica_invariants import InvariantChecker
from sim.workloads.replica_workload import DB, ClientHistory, Inserter, Registers
from sim.workloads.trial import Trial
from sim.workloads.workload import expect
from support.store_kit import check_consistent

SECONDS = 60.0
RECOVERY_SECONDS_MAX = 90.0
OPERATOR_SECONDS = 8.0
"""How long the operator watches a set that is not whole before each look at its findings."""
_ANY_MEMBER = {"$readPreference": {"mode": "nearest"}}


@dataclass
class Plan:
    seed: int
    seconds: float
    shapes: list
    pause_seconds: float
    faults: dict


@dataclass
class Result:
    trace: str
    virtual_seconds: float
    operations: int
    faults: dict
    remedies: Counter


class Referees(InvariantChecker):
    """Passes each event to the invariant checker of its machine's set, if it has one."""

    _EVENTS = (
        "_took_in", "_cuts", "_commits", "_started", "_changed_role", "_undoes", "_undid",
        "_serves", "_installs",
    )  # fmt: skip

    def __init__(self, rng, groups):
        self.violations, self._checkers, self._has_left = [], {}, {}
        self._nodes = {node.name: node for group in groups for node in group.nodes}
        for group in groups:
            checker = InvariantChecker(rng, lambda name: self._nodes[name].machine.disk)
            checker.violations = self.violations
            self._checkers |= dict.fromkeys(group.fields or (), checker)
        for event in self._EVENTS:
            setattr(self, event, partial(self._pass_on, event))

    @contextlib.contextmanager
    def ignoring(self, node):
        """Let a machine belong to another set for a time."""
        checker = self._checkers.pop(node.name)
        yield
        self._checkers[node.name] = checker

    def _pass_on(self, event, *arguments, **options):
        if event == "_started":
            self._has_left[OWNER.get().name] = arguments[0].engine.has_standalone_writes
        if self._has_left.get(OWNER.get().name):  # its log is no part of the set's history
            return
        if checker := self._checkers.get(OWNER.get().name):
            server = self._nodes[OWNER.get().name].node
            if server is not None and server.replica_set is None:
                return
            # A starting member replays a log that may be a copy. `_started` then verifies it.
            if event != "_commits" or server is not None:
                getattr(checker, event)(*arguments, **options)

    def _sender(self, real):
        senders = {name: checker._sender(real) for name, checker in self._checkers.items()}

        def send(*arguments):
            name = OWNER.get().name
            (senders[name] if name in self._checkers else real)(*arguments)

        return send


class HostsScenario(Trial):
    """One run, fully determined by its seed.

    Attributes:
        groups: Every set, with its cluster.
        may_need_operator: The sets that have lost voters since the last recovery.
    """

    LOOK_SECONDS = 0.1
    FAULTS = FAULTS + MISTAKES

    def __init__(self, seed, *, keep_log=False, seconds=SECONDS, shapes=None):
        rng = random.Random(f"hosts scenario {seed}")
        drawn = [Shape.draw(rng), Shape.draw(rng, small=rng.random() < 0.8)]
        if seed % 4:  # different keys would keep the two apart without any check of identity
            drawn[1].key = drawn[0].key
        shapes = shapes or drawn[: rng.choice([1, 2, 2])]
        weights = {name: rng.choice([0.1, 1, 3]) for name in self.faults}
        plan = Plan(seed, seconds, shapes, rng.choice([1.0, 3.0, 8.0]), weights)
        loop = SimLoop(seed, shuffles=rng.random() < 0.8, seconds_max=3000.0)
        conditions = Conditions(rng.choice([0.0005, 0.005]), split=0.02, silent_seconds=0.5)
        super().__init__(rng, plan, loop, Fabric(loop, seed, conditions))
        self.clusters = [
            Cluster(n, one, self.fabric, seed) for n, one in zip("ab", shapes, strict=False)
        ]
        self.groups = [(one, group) for one in self.clusters for group in one.groups.values()]
        self.books = ClientHistory(random.Random(rng.getrandbits(32)), loop.time)
        self.books.think_seconds = 2.0
        self.may_need_operator, self.remedies = [], Counter()
        for node in self.nodes:
            node.note = self.note
            if keep_log:
                node.machine.log.lines = deque()

    @property
    def nodes(self):
        return [node for cluster in self.clusters for node in cluster.nodes]

    @property
    def stopping(self):
        return self.books.stopping

    @property
    def faults(self):
        return {one.__name__: partial(HostsScenario._inject, fault=one) for one in self.FAULTS}

    def run(self):
        referees = self.referees = Referees(random.Random(0), [group for _, group in self.groups])
        with referees.watching():
            try:
                run(self.loop, self.main())
            finally:
                if referees.violations:
                    raise referees.violations[0]
        loop = self.loop
        trace, seconds = f"{loop.steps}-{loop.checksum:08x}", loop.time() - START_SECONDS
        return Result(trace, seconds, self.books.operations, self.counts, self.remedies)

    async def main(self):
        await self.start()
        workers = {cluster: self.workers(cluster) for cluster in self.clusters}
        everyone = [worker for some in workers.values() for worker in some]
        tasks = [self.guarded(worker.run()) for worker in everyone]
        operator = self.guarded(remedies.keep_consulting(self))
        chaos = self.guarded(self.chaos())
        await asyncio.sleep(self.plan.seconds)
        self.books.stopping = True
        await chaos
        await self.recover()
        operator.cancel()
        await self.answers(everyone, tasks, self.loop.time())
        for cluster in self.clusters:
            await self.check(cluster, workers[cluster])
        for node in self.nodes:
            node.cut_power()

    async def start(self):
        async with asyncio.timeout(RECOVERY_SECONDS_MAX):
            await asyncio.gather(*(cluster.start() for cluster in self.clusters))

    def workers(self, cluster):
        books, name = self.books, cluster.name
        return [
            Archivist(self, cluster),
            Inserter(books, f"{name}-ins", cluster.client()),
            replica_workload.Counter(books, f"{name}-count", cluster.client()),
            *(Registers(books, f"{name}-reg{n}", cluster.client(), [name]) for n in range(2)),
        ]

    async def _inject(self, fault):
        sizes = [len(group.nodes) for _, group in self.groups]
        cluster, group = self.rng.choices(self.groups, sizes)[0]
        self.note(f"in {cluster.name}-{group.name}")
        await fault(self, cluster, group)
        if self.rng.random() < 0.3:
            await asyncio.sleep(self.rng.choice([3, 10, 40]))
            await self.recover()

    async def within(self, seconds, condition):
        """Wait for a condition, and return whether it has come to hold."""
        end = self.loop.time() + seconds
        while not condition() and self.loop.time() < end:
            await asyncio.sleep(self.LOOK_SECONDS)
        return bool(condition())

    async def is_whole(self, cluster, group):
        return await self.within(OPERATOR_SECONDS, lambda: not cluster.defect(group))

    # -- recovery ----------------------------------------------------------------------------------

    async def recover(self):
        """End the faults. Every set must recover, unaided or by the remedy that it names."""
        names = self.fabric.names
        self.note(f"the faults end; stale: {names.stale}, unanswered: {names.unanswered}")
        names.heal()
        self.fabric.bytes_per_second.clear()
        deadline = self.loop.time() + RECOVERY_SECONDS_MAX
        await asyncio.gather(*(self._recover(*pair, deadline) for pair in self.groups))
        self.may_need_operator.clear()
        for router in filter(None, (cluster.router for cluster in self.clusters)):
            while not (reply := await admin(router, {"psdbHealth": 1}))["writable"]:
                expect(self.loop.time() < deadline, f"{router.name} reports {reply['findings']}")
                await asyncio.sleep(1)

    async def _recover(self, cluster, group, deadline):
        title = f"{cluster.name}-{group.name}"
        if not any(
            node.member.replica_set is None or set_of(node).config for node in group.running
        ):
            await asyncio.gather(*(node.start() for node in group.nodes if not node.is_on))
        while defect := await self._defect(cluster, group):
            expect(self.loop.time() < deadline, f"{title} does not recover: {defect}")
            if kind := await remedies.apply_one(cluster, group):
                self.note(f"the operator remedies {kind} in {title}")
                self.remedies[kind] += 1
                is_needless = kind == "lostVoters" and group not in self.may_need_operator
                expect(not is_needless, f"{title} has needed force, but has lost no voter")
        for node in group.having("secondaryDelaySecs"):
            if not node.machine.disk.exists("/data/rollback"):  # an initial sync is not delayed
                expect(DB not in node.member.engine.databases(), f"{node.name} has lost its delay")

    async def _defect(self, cluster, group):
        """Return why a set is not whole, reports a problem, or commits no write; else ""."""

        def defect():
            return cluster.defect(group) or [f for one in group.nodes for f in one.node.findings()]

        if not await self.within(OPERATOR_SECONDS, lambda: not defect()):
            return defect()
        reply = await admin(group.primary, {"psdbHealth": 1, "check": True})
        return "" if reply["writable"] else f"it commits no write: {reply['findings']}"

    # -- final checks ------------------------------------------------------------------------------

    async def check(self, cluster, workers):
        await workers[0].check_restore()
        client, state = cluster.client(), {}
        for name in ("counters", "docs", "registers"):
            find = {"find": name, "batchSize": 10**6, "readConcern": {"level": "majority"}}
            rows = (await client.sure(DB, find))["cursor"]["firstBatch"]
            state[name] = {row["_id"]: row for row in rows}
        for worker in workers:
            worker.check(state)
        strays = [key for key in state["docs"] if not key.startswith(cluster.name)]
        expect(not strays, f"cluster {cluster.name} has the documents {strays}")
        for group in cluster.groups.values():
            await self._check_equal(group)

    async def _check_equal(self, group):
        for node in group.having("secondaryDelaySecs"):
            node.machine.clock.skew_ms += 2000 * DELAY_SECONDS
        nodes = [node for node in group.nodes if node not in group.having("arbiterOnly")]
        end = group.primary.member.engine.log_end
        await self.within(30, lambda: all(n.member.engine.commit_index >= end for n in nodes))
        hashes = {n.name: (await admin(n, {"dbHash": 1, **_ANY_MEMBER}, DB))["md5"] for n in nodes}
        expect(len(set(hashes.values())) == 1, f"members differ: {hashes}")
        for node in nodes:
            check_consistent(node.member.engine)
