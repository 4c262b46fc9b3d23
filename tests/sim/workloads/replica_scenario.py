"""The replica set scenario: real members on simulated machines, determined by one seed.

In the safety phase, clients read and write while machines lose power, pause and restart, disks fail
and hang, the network drops, delays, duplicates, reorders and partitions, clocks are skewed,
leadership is transferred and the membership changes. In the liveness phase, all faults end, and the
set must elect a primary, answer every request and converge. Raft's invariants are checked at every
step of both phases. Finally, the clients' histories are compared with the stored data.
"""

from __future__ import annotations

import asyncio
import contextlib
import errno
import random
from collections.abc import Callable, Coroutine
from dataclasses import dataclass, field
from typing import Any

from msgspec.structs import replace

from psdb_base.documents.values import Document
from psdb_base.errors import MongoError
from psdb_shardsvr.commands.table import MEMBER_COMMANDS
from psdb_shardsvr.member import Member
from psdb_world.ports import World
from sim.client import ConnectionLost
from sim.cluster import SimNode
from sim.loop import START_SECONDS, PowerLost, SimLoop, run
from sim.network import Conditions, Fabric
from sim.replica_client import UNKNOWN, SetClient
from sim.workloads import member_kinds
from sim.workloads.replica_invariants import InvariantChecker
from sim.workloads.replica_workload import (
    CLIENTS_OF_A_KEY,
    DB,
    Causal,
    ClientHistory,
    Counter,
    Inserter,
    Registers,
    Witness,
    Worker,
)
from sim.workloads.scenario import draw_store_options, knobs
from sim.workloads.trial import SETTLE_SECONDS_MAX, Trial
from sim.workloads.workload import Violation, expect
from sim.world import SimMachine
from support.store_kit import check_consistent, check_lines

PORT = 27018
PRIMARY_SECONDS_MAX = 40.0
SECONDS = 60.0


@dataclass
class Plan:
    """The parameters that the seed determines before a run."""

    seed: int
    members: int = 3
    seconds: float = SECONDS
    shuffles: bool = True
    pause_seconds: float = 2.0
    disk_seconds: float = 0.001
    timeout_seconds: float = 3.0
    think_seconds: float = 0.5
    loss: float = 0.0
    again: float = 0.0
    late: float = 0.0
    short_logs: bool = False
    conditions: Conditions = field(default_factory=Conditions)
    faults: dict[str, float] = field(default_factory=dict)

    @classmethod
    def draw(cls, seed: int, rng: random.Random) -> Plan:
        conditions = Conditions(
            delay_seconds=rng.choice([0.0005, 0.002, 0.02]),
            spike=rng.choice([0.0, 0.0, 0.01, 0.05]),
            split=0.05,
            refuse=rng.choice([0.0, 0.0, 0.05]),
            silent=rng.choice([0.0, 0.2, 0.8]),
            silent_seconds=rng.choice([0.5, 3.0]),
            back_off=rng.random() < 0.5,
        )
        return cls(
            seed,
            members=rng.choice([3, 3, 3, 5]),
            shuffles=rng.random() < 0.8,
            pause_seconds=rng.choice([1.0, 2.0, 5.0]),
            disk_seconds=rng.choice([0.0005, 0.002, 0.02]),
            timeout_seconds=rng.choice([1.0, 3.0, 10.0]),
            think_seconds=rng.choice([0.3, 0.8, 1.5]),
            loss=rng.choice([0.0, 0.0, 0.01, 0.1]),
            again=rng.choice([0.0, 0.0, 0.1]),
            late=rng.choice([0.0, 0.0, 0.05]),
            short_logs=rng.random() < 0.6,
            conditions=conditions,
            faults={name: rng.choice([0.0, 0.5, 1.0, 2.0]) for name in FAULTS} | {"cut_power": 2.0},
        )


@dataclass
class Result:
    """The result of a run."""

    seed: int
    trace: str
    checksums: Any
    steps: int
    virtual_seconds: float
    operations: int
    unknown: int
    elections: int
    committed: int
    undone: int
    snapshots: int
    longest_gap: float
    faults: dict[str, int]


class ReplicaScenario(Trial):
    """One run, fully determined by its seed."""

    LOOK_SECONDS = 0.1
    AWAY_SECONDS_MAX = 10.0
    AGAIN = 0.1
    COLLECTIONS: tuple[str, ...] = ("causal", "counters", "docs", "registers")

    def __init__(
        self,
        seed: int,
        *,
        expected: Any = None,
        keep_log: bool = False,
        seconds: float = SECONDS,
        spoil: Callable[[SimNode], None] | None = None,
    ) -> None:
        rng = random.Random(f"replica scenario {seed}")
        plan = Plan.draw(seed, rng)
        plan.seconds = seconds
        loop = SimLoop(seed, shuffles=plan.shuffles, expected=expected, seconds_max=600.0)
        super().__init__(rng, plan, loop, Fabric(loop, seed))
        self._nodes = [self._machine(number, seed) for number in range(self.plan.members)]
        self.kinds = member_kinds.draw(seed, self.nodes)
        for node in self.nodes:
            node.machine.disk.delay_seconds = self.plan.disk_seconds
            node.machine.clock.skew_ms = rng.choice([0, 0, -5000, 60_000])
            node.machine.clock.drift = rng.choice([0.0, 0.0, 0.001])
            # With a trimmed log a lagging member needs a snapshot. With a complete log it never
            # does.
            node.store_options = replace(draw_store_options(rng), oplog_bytes=10**9)
            if self.plan.short_logs:
                node.store_options = replace(
                    node.store_options,
                    oplog_bytes=rng.choice([0, 20_000]),
                    segment_bytes=rng.choice([2000, 20_000]),
                    checkpoint_log_bytes=rng.choice([5000, 50_000]),
                )
            node.note = self.note
            if keep_log:
                from collections import deque

                node.machine.log.lines = deque()
            if spoil is not None:
                spoil(node)
        self.books = ClientHistory(random.Random(rng.getrandbits(32)), self.loop.time)
        self.books.think_seconds = self.plan.think_seconds
        self.referee = InvariantChecker(
            random.Random(rng.getrandbits(32)), lambda name: self.node(name).machine.disk
        )
        self.clients = 0

    @property
    def nodes(self) -> list[SimNode]:
        """The members' machines."""
        return self._nodes

    @property
    def stopping(self) -> bool:
        """Whether the clients stop."""
        return self.books.stopping

    @property
    def faults(self) -> dict[str, Callable[[ReplicaScenario], Coroutine[Any, Any, None]]]:
        """All of them."""
        return FAULTS

    def _machine(self, number: int, seed: int) -> SimNode:
        machine = SimMachine(self.loop, self.fabric, f"m{number}", seed)
        options: Document = {"replication": {"replSetName": "rs0"}}

        def make(world: World) -> Member:
            return Member(world, MEMBER_COMMANDS, options, "/data")

        return SimNode(machine, PORT, make)

    def node(self, name: str) -> SimNode:
        return next(node for node in self.nodes if node.name == name)

    def client(self) -> SetClient:
        """Create a client on a separate machine that never fails."""
        self.clients += 1
        hosts = [(node.name, PORT) for node in self.nodes]
        return SetClient(
            self.fabric,
            f"client{self.clients}",
            hosts,
            self.rng.getrandbits(32),
            self.plan.timeout_seconds,
        )

    def run(self) -> Result:
        """Run the scenario, raising any violation."""
        with knobs(random.Random(self.rng.getrandbits(32))), self.referee.watching():
            try:
                run(self.loop, self.main())
            finally:
                if self.referee.violations:
                    raise self.referee.violations[0]
        loop, books = self.loop, self.books
        return Result(
            self.plan.seed, f"{loop.steps}-{loop.checksum:08x}-{self.rng.getrandbits(32):08x}",
            loop.checksums, loop.steps, loop.time() - START_SECONDS, books.operations,
            books.unknown, self.referee.elections, max(self.referee.committed, default=0),
            self.referee.undone, self.referee.snapshots, books.longest_gap, self.counts,
        )  # fmt: skip

    # -- phases ------------------------------------------------------------------------------------

    async def main(self) -> None:
        """Do everything."""
        for node in self.nodes:
            await node.start()
        await self.initiate()
        plan, referee = self.plan, self.referee
        self.fabric.conditions = plan.conditions
        referee.loss, referee.again, referee.late = plan.loss, plan.again, plan.late
        workers = self.workers()
        tasks = [self.guarded(worker.run()) for worker in workers]
        chaos = self.guarded(self.chaos())
        self._background += [self.guarded(self.supervise(node)) for node in self.nodes]
        await asyncio.sleep(plan.seconds)
        self.books.stopping = True
        await chaos
        await self.heal()
        await self.settle(workers, tasks)
        await self.check(workers)
        for node in self.nodes:
            node.cut_power()

    async def initiate(self) -> None:
        """Found the set."""
        hosts = [{"_id": n, "host": f"{node.name}:{PORT}"} for n, node in enumerate(self.nodes)]
        for row, node in zip(hosts, self.nodes, strict=True):
            row |= {"priority": self.rng.choice([1, 1, 1, 2]), **self.kinds.get(node.name, {})}
        client = self.client()
        first = next(iter(client.members.values()))
        config = {
            "_id": "rs0",
            "members": hosts,
            "settings": {"electionTimeoutMillis": self.rng.choice([1000, 1000, 2000])},
        }
        await first.command("admin", {"replSetInitiate": config})
        async with asyncio.timeout(PRIMARY_SECONDS_MAX):
            await client.find_primary()
        if self.kinds:
            await client.sure("admin", member_kinds.DEFAULT_CONCERN)
        await client.close()

    def workers(self) -> list[Worker]:
        """Choose the workers."""
        books = self.books
        workers: list[Worker] = []
        for group in range(2):
            keys = [f"r{group}a", f"r{group}b"]
            workers += [
                Registers(books, f"reg{group}{n}", self.client(), keys)
                for n in range(self.rng.choice([2, 4, CLIENTS_OF_A_KEY]))
            ]
        workers += [Counter(books, f"count{n}", self.client()) for n in range(2)]
        workers += [Inserter(books, f"ins{n}", self.client()) for n in range(2)]
        workers.append(Witness(books, "witness", self.client()))
        workers.append(Causal(books, "causal", self.client()))
        return workers

    async def heal(self) -> None:
        """End all faults and bring everything up."""
        self.note("heal")
        self.fabric.conditions = Conditions(
            silent_seconds=0.5, back_off=self.plan.conditions.back_off
        )
        self.fabric.heal()
        referee = self.referee
        referee.loss = referee.again = referee.late = 0.0
        for task in self._background:
            await task
        self._background.clear()
        member_kinds.end_delays(self.kinds, self.nodes)
        for node in self.nodes:
            node.machine.disk.before = None
            node.machine.disk.sync_seconds = 0.0
            if node.is_on and node.machine.log.expected:
                node.cut_power()  # its disk failed permanently
            while not node.is_on:
                try:
                    await node.start()
                except PowerLost:
                    continue

    async def settle(self, workers: list[Worker], tasks: list[asyncio.Task[None]]) -> None:
        """Wait for a primary and all replies, which must come soon after the faults end."""
        began = self.loop.time()
        client = self.client()
        try:
            async with asyncio.timeout(PRIMARY_SECONDS_MAX):
                await client.find_primary()
        except TimeoutError:
            raise Violation(f"no primary within {PRIMARY_SECONDS_MAX} s of peace") from None
        await client.close()
        await self.answers(workers, tasks, began)

    # -- faults ------------------------------------------------------------------------------------

    def leader(self) -> SimNode | None:
        """Return a machine whose member leads."""
        for node in self.nodes:
            if node.node is not None and node.member.replica_set.is_primary:  # type: ignore[union-attr]
                return node
        return None

    def victim(self) -> SimNode:
        """Choose the target of a fault, often the leader."""
        leader = self.leader()
        return leader if leader and self.rng.random() < 0.5 else self.rng.choice(self.nodes)

    async def cut_power(self) -> None:
        """Cut the power of one member, of some, or of all, now or at a coming disk operation."""
        roll = self.rng.random()
        victims = [self.victim()]
        if roll > 0.9:
            victims = list(self.nodes)
        elif roll > 0.75:
            victims = self.rng.sample(self.nodes, 2)
        for node in victims:
            keeps_cache = self.rng.random() < 0.2
            if node.is_on and self.rng.random() < 0.5:
                node.cut_power(keeps_cache=keeps_cache)
            elif node.is_on:
                node.cut_power_at(self.rng.randint(1, 30), keeps_cache=keeps_cache)

    async def restart_orderly(self) -> None:
        """Shut a member down cleanly and restart it."""
        node = self.victim()
        if node.is_on and node.node is not None and not node.machine.log.expected:
            await self.during(self.restart(node), 30.0)

    async def during(self, work: Coroutine[Any, Any, None], seconds: float) -> None:
        """Run an action concurrently with the other faults."""

        async def limited() -> None:
            async with asyncio.timeout(seconds):
                await work

        self._background.append(self.guarded(limited()))

    async def checkpoint(self) -> None:
        """Force a checkpoint on a member."""
        node = self.rng.choice(self.nodes)
        if node.node is None or node.machine.log.expected:
            return

        async def save() -> None:
            with contextlib.suppress(PowerLost, MongoError):
                await node.run(node.member.engine.checkpoint())

        self._background.append(self.guarded(save()))

    async def part(self) -> None:
        """Partition a pair, a side or a ring of machines, possibly in one direction."""
        rng, names = self.rng, [node.name for node in self.nodes]
        both = rng.random() < 0.6
        shape = rng.choice(["pair", "alone", "side", "ring", "leader"])
        cuts: list[tuple[str, str]] = []
        if shape == "pair":
            one, other = rng.sample(names, 2)
            cuts = [(one, other)]
        elif shape == "ring":
            cuts = [
                (a, b)
                for i, a in enumerate(names)
                for j, b in enumerate(names)
                if i != j and (j - i) % len(names) != 1
            ]
        else:
            leader = self.leader()
            size = len(names) // 2 if shape == "side" else 1
            side = rng.sample(names, size)
            if shape == "leader" and leader is not None:
                side = [leader.name]
            cuts = [(a, b) for a in side for b in names if b not in side]
        for one, other in cuts:
            self.fabric.cut(one, other, both=both or shape == "ring")
        seconds = rng.random() ** 2 * rng.choice([12, 12, 30])

        async def mend() -> None:
            await asyncio.sleep(seconds)
            for one, other in cuts:
                self.fabric.heal(one, other)

        self._background.append(self.guarded(mend()))

    async def pause(self) -> None:
        """Suspend a process for some time, as SIGSTOP does."""
        node = self.victim()
        owner, seconds = node.owner, self.rng.random() ** 2 * 10
        if owner is None or owner.paused:
            return
        self.loop.pause(owner)

        async def go_on() -> None:
            await asyncio.sleep(seconds)
            self.loop.resume(owner)

        self._background.append(self.guarded(go_on()))

    async def fail_disk(self) -> None:
        """Fail a member's disk permanently at a future operation. The machine restarts later."""
        node = self.victim()
        if not node.is_on or node.node is None:
            return
        node.fail_disk_at(self.rng.randint(1, 20), self.rng.choice([errno.EIO, errno.ENOSPC]))
        owner, seconds = node.owner, self.rng.random() * 8

        async def replace_disk() -> None:
            await asyncio.sleep(seconds)
            if node.owner is owner:
                node.cut_power()

        self._background.append(self.guarded(replace_disk()))

    async def wipe(self) -> None:
        """Wipe a member's disk. It rejoins as a new member, from the log or a snapshot."""
        node = self._dispensable()
        if node is not None:
            node.wipe()

    async def copy_folder(self) -> None:
        """Resynchronize a member by replacing its files with a copy of another member's."""
        node = self._dispensable()
        if node is not None:
            source = self.rng.choice([one for one in self.nodes if one is not node])
            node.wipe(source)
            self.copied(source.name, node.name)

    def copied(self, source: str, target: str) -> None:
        """Make the invariant checker expect one member's log on another's disk."""
        self.referee.logs[target] = dict(self.referee.logs.get(source, {}))

    def _dispensable(self) -> SimNode | None:
        """Return a member whose disk may be lost.

        No acknowledged write may depend on that disk. A disk is therefore not lost until the
        previous victim votes again, or if the set needs all of its voters.
        """
        leader = self.leader()
        if leader is None:
            return None
        replica_set = leader.member.replica_set
        assert replica_set is not None
        config = replica_set.config
        if config is None or len(config.voters) < 3 or replica_set.change_in_progress:
            return None
        for row in config.members:
            node = self.node(row.host.partition(":")[0])
            if node.node is None or row.is_voter != bool(row.votes):
                return None
            known = node.member.replica_set.config  # type: ignore[union-attr]
            if row.member_id != node.member.engine.member.id or known != config:
                return None
        return self.rng.choice([node for node in self.nodes if node is not leader])

    async def hang_disk(self) -> None:
        """Stall a disk thread of a random member for some time."""
        node = self.victim()
        if node.is_on:
            thread = self.rng.choice(["journal", "journal", "checkpoint"])
            node.hang_disk(thread, self.rng.random() * 8)

    async def slow_disk(self) -> None:
        """Slow down every sync on one member or on all of them for some time."""
        nodes = self.nodes if self.rng.random() < 0.3 else [self.victim()]
        sync_seconds, seconds = self.rng.choice([0.05, 0.3, 1.0]), self.rng.random() * 10
        for node in nodes:
            node.machine.disk.sync_seconds = sync_seconds

        async def recover() -> None:
            await asyncio.sleep(seconds)
            for node in nodes:
                node.machine.disk.sync_seconds = 0.0

        self._background.append(self.guarded(recover()))

    async def sleep(self) -> None:
        """Simulate a suspend of all machines: only their wall clocks advance, by hours."""
        hours = self.rng.choice([1, 8])
        for node in self.nodes:
            node.machine.clock.skew_ms += hours * 3_600_000

    async def step_down(self) -> None:
        """Request a leadership transfer from the primary."""
        seconds = self.rng.choice([1, 3, 10])
        await self.administer(
            {
                "replSetStepDown": seconds,
                "secondaryCatchUpPeriodSecs": min(seconds, 2),
                "force": self.rng.random() < 0.5,
            }
        )

    async def administer(self, command: Document) -> None:
        """Send a command to the primary and ignore the outcome."""
        node = self.leader()
        if node is None:
            return
        client = self.client()

        async def ask() -> None:
            with contextlib.suppress(ConnectionLost, MongoError):
                await client.members[node.name, PORT].command("admin", command)
            await client.close()

        await self.during(ask(), 30.0)

    async def reconfigure(self) -> None:
        """Change a member's votes or priority, or add or remove it."""
        node = self.leader()
        config = None if node is None else node.member.replica_set.config  # type: ignore[union-attr]
        if node is None or config is None:
            return
        document = config.document()
        rows = document["members"]
        present = [row["host"] for row in rows]
        absent = [n for n in self.nodes if f"{n.name}:{PORT}" not in present]
        roll = self.rng.random()
        others = [row for row in rows if row["host"] != f"{node.name}:{PORT}"]
        if absent:
            number = max(row["_id"] for row in rows) + 1
            name = absent[0].name
            rows.append({"_id": number, "host": f"{name}:{PORT}", **self.kinds.get(name, {})})
        elif roll < 0.4 and len(rows) > 2:
            rows.remove(self.rng.choice(others))
        elif roll < 0.7:
            self.rng.choice(others)["priority"] = self.rng.choice([1, 2])
        else:
            row = self.rng.choice(others)
            row["votes"], row["priority"] = (0, 0) if row.get("votes", 1) else (1, 1)
        document["version"] += 1
        await self.administer({"replSetReconfig": document})

    # -- final checks ------------------------------------------------------------------------------

    async def check(self, workers: list[Worker]) -> None:
        """Compare the set's data with the clients' histories, and the members with each other."""
        self.note("check")
        client = self.client()
        state = {name: await self.read(client, name) for name in self.COLLECTIONS}
        for worker in workers:
            worker.check(state)
        await self.same_state()
        hashes = {}
        for node in self.present():
            if "arbiterOnly" in self.kinds.get(node.name, ()):
                await self.is_empty(node)
                continue
            member = client.members[node.name, PORT]
            preference: Document = {"$readPreference": {"mode": "secondaryPreferred"}}
            reply = await member.command(DB, {"dbHash": 1, **preference})
            hashes[node.name] = reply["md5"]
        expect(len(set(hashes.values())) == 1, f"members differ: {hashes}")
        await client.close()
        for node in self.nodes:
            check_consistent(node.member.engine)
            check_lines(node.machine.disk, running=True)

    def present(self) -> list[SimNode]:
        """Return the members in the primary's configuration. Others may have been removed."""
        leader = self.leader()
        config = None if leader is None else leader.member.replica_set.config  # type: ignore[union-attr]
        hosts = [] if config is None else [row.host for row in config.members]
        return [node for node in self.nodes if f"{node.name}:{PORT}" in hosts]

    async def is_empty(self, arbiter: SimNode) -> None:
        """Wait until an arbiter has no data. It may have been started on a data member's copy."""
        end = self.loop.time() + SETTLE_SECONDS_MAX
        while found := set(arbiter.member.engine.databases()) - {"local"}:
            expect(self.loop.time() < end, f"an arbiter has {found}")
            await asyncio.sleep(0.1)

    async def same_state(self) -> None:
        """Wait until all members have applied the primary's log."""
        end = self.loop.time() + SETTLE_SECONDS_MAX
        ends: list[Any] = []
        while self.loop.time() < end:
            ends = [
                (node.member.engine.commit_index, node.member.engine.journal.end)
                for node in self.present()
            ]
            if ends and all(one == ends[0] and one[0] == one[1].index for one in ends):
                return
            await asyncio.sleep(0.1)
        raise Violation(f"the members do not come to one state: {ends}")

    async def read(self, client: SetClient, name: str) -> dict[Any, Document]:
        """Read a whole collection with majority read concern."""
        while True:
            try:
                primary = await client.find_primary()
                rows = await primary.find_all(
                    DB, {"find": name, "batchSize": 1000, "readConcern": {"level": "majority"}}
                )
            except (ConnectionLost, MongoError) as error:
                if isinstance(error, MongoError) and error.code not in UNKNOWN:
                    raise Violation(f"reading {name}: {error!r}") from error
                client.primary = None
                await asyncio.sleep(0.1)
                continue
            by_id = {row["_id"]: row for row in rows}
            expect(len(by_id) == len(rows), f"{name} shows a document twice")
            return by_id


FAULTS: dict[str, Callable[[ReplicaScenario], Coroutine[Any, Any, None]]] = {
    "checkpoint": ReplicaScenario.checkpoint,
    "copy_folder": ReplicaScenario.copy_folder,
    "cut_power": ReplicaScenario.cut_power,
    "drop_connections": ReplicaScenario.drop_connections,
    "fail_disk": ReplicaScenario.fail_disk,
    "hang_disk": ReplicaScenario.hang_disk,
    "part": ReplicaScenario.part,
    "pause": ReplicaScenario.pause,
    "reconfigure": ReplicaScenario.reconfigure,
    "restart_orderly": ReplicaScenario.restart_orderly,
    "set_clock": ReplicaScenario.set_clock,
    "sleep": ReplicaScenario.sleep,
    "slow_disk": ReplicaScenario.slow_disk,
    "step_down": ReplicaScenario.step_down,
    "wipe": ReplicaScenario.wipe,
}


def run_seed(seed: int, **options: Any) -> Result:
    """Run the scenario of one seed."""
    return ReplicaScenario(seed, **options).run()
