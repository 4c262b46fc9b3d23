"""The ledgers of the backup scenario, beside a continuous backup to a store that fails.

Two followers share the history, and are killed at random. The cluster gains a shard, and the
thresholds are so low that each run merges, takes several full backups, and prunes.
"""

from __future__ import annotations

import asyncio
import math
import random
from collections import Counter
from contextlib import ExitStack, suppress
from unittest.mock import patch

from psdb.archive import follower, upkeep
from psdb.archive.follower import Follower
from psdb.archive.history import History, histories_in
from psdb.recovery import archived
from psdb.recovery.times import Limit
from psdb_base.errors import Code, MongoError
from psdb_store.log.history import entry_times
from psdb_wire.channel import LocalChannel
from sim.client import ConnectionLost
from sim.workloads.backup_scenario import LedgerRestores, WithBackups
from sim.workloads.backups import RestoredCluster, StoredBackup
from sim.workloads.replica_scenario import PORT
from sim.workloads.workload import expect
from sim.world import SimMachine
from support.simdisk import SimDisk

KEEP_SECONDS = 10
_THRESHOLDS = {
    (follower, "STEP_SECONDS"): 0.5,
    (upkeep, "_JOURNAL_BYTES"): 0,
    (upkeep, "_MERGED_OBJECTS"): 3,
    (upkeep, "_PART_BYTES"): 50_000,
    (upkeep, "_RECENT_OBJECTS"): 1,
    (upkeep, "_RETRY_SECONDS"): (0.2, 1.0),
    (upkeep, "_ROUND_SECONDS"): 1.0,
}


class MemoryStore:
    """A destination whose requests fail before or after their effect, or arrive twice.

    Attributes:
        failure: The share of requests with each of those faults.
        room: The number of bytes that it can hold.
        requests: The number of requests of each kind.
    """

    name = "memory"

    def __init__(self, rng=None):
        self.objects: dict[tuple[str, str], bytes] = {}
        self.failure, self.requests, self.deleted = 0.0, Counter(), []
        self.room = math.inf
        self._rng, self._late = rng or random.Random(0), []

    @property
    def size(self):
        return sum(map(len, self.objects.values()))

    def _serve(self, kind, work):
        self.requests[kind] += 1
        if self._late and self._rng.random() < 0.1:
            with suppress(OSError):
                self._late.pop(0)()
        fault = int(self._rng.random() / self.failure) if self.failure else None
        if fault == 0:
            raise OSError("the request is lost")
        result = work()
        if fault == 1:
            raise OSError("the reply is lost")
        if fault == 2:
            self._late.append(work)
        return work() if fault == 3 else result

    def folders(self):
        return self._serve("list", lambda: sorted({history for history, _ in self.objects}))

    def list(self, history):
        return self._serve(
            "list", lambda: {n: len(data) for (h, n), data in self.objects.items() if h == history}
        )

    def get(self, history, name):
        def work():
            if (history, name) not in self.objects:
                raise FileNotFoundError(name)
            return self.objects[history, name]

        return self._serve("get", work)

    def create(self, history, name, data, *, is_first=False):
        def work():
            if (history, name) in self.objects:
                raise FileExistsError(name)
            if data and self.size + len(data) > self.room:
                raise OSError("no space left")
            self.objects[history, name] = data

        self._serve("create", work)

    def delete(self, history, name):
        self.deleted.append(name)
        self._serve("delete", lambda: self.objects.pop((history, name), None))


def cluster_seconds(trial):
    nodes = [node for group in trial.groups.values() for node in group if node.node]
    trial.latest = max([getattr(trial, "latest", 0), *(one.member.clock.now.time for one in nodes)])
    return trial.latest


class Running:
    """A follower on a machine of its own, which reaches the cluster through a router."""

    def __init__(self, trial, store, keep_seconds=None):
        self._trial, self._idle = trial, []
        self.said: list[str] = []
        self._machine = SimMachine(
            trial.loop, trial.fabric, f"backup{trial.clients}", trial.plan.seed
        )
        trial.clients += 1
        self._machine.clock.now_ms = lambda: cluster_seconds(trial) * 1000  # the others are skewed
        self._is_killed, self._stopping = False, asyncio.Event()
        self.follower = Follower(self._machine.world(), self._run, store, keep_seconds, self._say)
        self._task = trial.guarded(self._follow())

    def _say(self, text):
        self._trial.note(f"{self._machine.name}: {text}")
        self.said.append(text)

    async def _follow(self):
        self.is_stored = await self.follower.follow(self._stopping)

    async def _run(self, command):
        client = self._idle.pop() if self._idle else self._trial.router_client()
        try:
            if self._is_killed:
                raise ConnectionLost("killed")
            reply = await client.inner.command("admin", command)
        except BaseException as error:
            client.inner.abort()
            if isinstance(error, ConnectionLost):
                raise MongoError(Code.HOST_UNREACHABLE, str(error)) from None
            raise
        self._idle.append(client)
        return reply

    def kill(self):
        self._is_killed = self._machine.disk.dead = True
        self._task.cancel()
        for client in self._idle:
            client.inner.abort()

    async def stop(self):
        """Return whether everything has been stored."""
        self._stopping.set()
        await self._task
        self.kill()
        return self.is_stored


def fetch(store, until, name=None):
    """Return the arguments with which a `RestoredCluster` restores a history."""
    disk, limit = SimDisk(0), Limit(until, is_wall=False) if type(until) is int else until
    history = History(store, name or histories_in(store)[0])
    found = archived.fetch(history, disk, "", limit, limit, lambda _: None, print)
    return StoredBackup(disk, 0), found.sources, limit


class ArchiveRestores(LedgerRestores):
    async def prepare(self):
        pass

    async def check(self):
        """Cut the original's power. Restore its latest state, and random times of the list."""
        trial, rng, store = self.trial, self.trial.rng, self.trial.store
        for node in [*trial.nodes, *trial.routers]:
            node.cut_power()
        expect(len(histories_in(store)) == 1, f"histories: {histories_in(store)}")
        stretches = archived.stretches(History(store, histories_in(store)[0]))
        trial.note(f"restorable: {[(one.first >> 32, one.last >> 32) for one in stretches]}")
        trial.check_retention(stretches)
        moments = [m + d for m in self.moments() for d in range(-8, 4)]
        moments = rng.choice([moments, trial.checked_cuts()])
        listed = [m for m in moments if any(one.first <= m <= one.last for one in stretches)]
        listed += [time for one in stretches for time in (one.first, one.last)]
        for number, until in enumerate([None, *rng.sample(listed, min(3, len(listed)))]):
            copy = RestoredCluster(trial, f"copy{number}")
            await copy.restore(*fetch(store, until))
            trial.note(f"{copy.name} is restored until {until}: {copy.said}")
            client = await copy.start()
            await self.compare(copy, client, until or 1 << 64)
            await client.close()
            copy.stop()
            self.count += 1


class WithContinuousBackup(WithBackups):
    """One run, fully determined by its seed."""

    def __init__(self, seed):
        super().__init__(seed, seconds=25.0)
        self.store = MemoryStore(random.Random(seed))
        self.followers: list[Running] = []
        self.said: list[list[str]] = []

    def run(self):
        with ExitStack() as stack:
            for (module, name), value in _THRESHOLDS.items():
                stack.enter_context(patch.object(module, name, value))
            return super().run()

    def _start_follower(self):
        self.followers.append(Running(self, self.store, KEEP_SECONDS))
        self.said.append(self.followers[-1].said)

    async def prepare(self):
        await super().prepare(ArchiveRestores)
        self._start_follower()
        while not any(name.endswith("last.zst") for _, name in self.store.objects):
            await asyncio.sleep(0.1)
        self.began = History(self.store, histories_in(self.store)[0]).fulls[0].time

    def workers(self):
        self.store.failure = self.rng.choice([0.0, 0.02, 0.05])
        self._background += [self.guarded(self._kill_followers()), self.guarded(self._add_shard())]
        return [one for one in super().workers() if one is not self.restores.taker]

    async def _kill_followers(self):
        while not self.stopping:
            await asyncio.sleep(self.rng.random() * 6)
            if len(self.followers) > 1 or self.rng.random() < 0.5:
                self.followers.pop(self.rng.randrange(len(self.followers))).kill()
                await asyncio.sleep(self.rng.random())
            self._start_follower()

    async def _add_shard(self):
        await asyncio.sleep(self.rng.random() * self.seconds / 2)
        name, client = "late", self.router_client()
        (node,) = group = self._set(name, 1, self.plan.seed)
        await node.start()
        member = {"_id": 0, "host": f"{node.name}:{PORT}"}
        direct = LocalChannel(node.member.handle, lambda: 0)
        initiate = {"replSetInitiate": {"_id": name, "members": [member]}}
        while node.member.replica_set.config is None:
            with suppress(MongoError):  # the network may refuse its connection to itself
                await node.run(direct.command("admin", initiate))
        self.groups[name] = group
        self._background.append(self.guarded(self.supervise(node)))
        while not self.stopping:
            with suppress(ConnectionLost, MongoError):
                await client.command("admin", {"addShard": self.host_of(name), "name": name})
                break
            await asyncio.sleep(0.5)
        self.shards.append(name)
        await client.close()

    async def check(self, workers):
        self.store.failure = 0.0
        for one in self.followers[1:]:
            one.kill()
        await asyncio.sleep(5)
        expect(await self.followers[0].stop(), self.followers[0].follower.shortfall)
        self.ended = cluster_seconds(self)
        await super().check(workers)

    def checked_cuts(self):
        """Return the ends of the objects. No later one may have an entry before any of them."""
        stored = History(self.store, histories_in(self.store)[0])
        cuts, known = {}, {}
        for log in stored.logs:
            for record in stored.read_log(log):
                if (log.series, record.header.number) in cuts:  # two merged objects overlap
                    continue
                for piece, data in record:
                    cut = known.get((log.series, piece.path), 0)
                    is_late = data and entry_times(data)[0] <= cut
                    expect(not is_late, f"{log.name} has an entry of {piece.path} before its cut")
                    # A new shard's first entries precede the cut, and its registration follows it.
                    if piece.before.index:
                        known[log.series, piece.path] = record.header.time
                cuts[log.series, record.header.number] = record.header.time + 1
        return list(cuts.values())

    def achieved(self):
        """Return the kinds of work that the run has covered."""
        stored = History(self.store, histories_in(self.store)[0])
        logs, deleted = stored.logs, self.store.deleted
        members = {piece.path for piece in stored.read_log(logs[-1])[-1].header.pieces}
        found = {
            "merged": any(
                name.startswith("merged") for name in [*deleted, *(x.name for x in logs)]
            ),
            "pruned": logs[0][:2] > (1, 0) and stored.fulls[0].time > self.began,
            "followed the new shard": "late" in members and logs[-1].series == 1,
        }
        return {kind for kind, is_done in found.items() if is_done}

    def check_retention(self, stretches):
        """Without a gap, each moment of the retention can be restored."""
        if not any("gap" in line for lines in self.said for line in lines):
            since = max(self.began, self.ended - KEEP_SECONDS << 32)
            last = max(step.after for ledger in self.ledgers for step in ledger.steps)
            is_kept = any(one.first <= since and last <= one.last for one in stretches)
            expect(is_kept, f"{stretches} lack a time from {since} to {last}")
