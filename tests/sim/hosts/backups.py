"""Backups during the faults of hosts, and restores that start beside the original."""

from __future__ import annotations

import asyncio

from bson.timestamp import Timestamp

from psdb.directory.data_directory import DirectoryError
from psdb.directory.new_cluster import Placement
from psdb.recovery import backup
from psdb.recovery.restore import Restore
from psdb.recovery.times import Limit
from psdb.terminal.argument_types import set_address
from psdb_base.errors import Code, MongoError
from psdb_world.hybrid_clock import timestamp_to_int
from sim.hosts.deployment import Cluster
from sim.operations.model import Change
from sim.operations.restores import check_before
from sim.workloads.backups import load_restored, sources_of
from sim.workloads.replica_workload import DB, Worker
from sim.workloads.workload import expect
from sim.world import SimMachine

START_SECONDS_MAX = 90
TRIMMING_FAULTS = {"force", "lose_voters", "replace_directory"}
"""After these, members continue from snapshots, so that no journal may reach back to a backup."""


class Archivist(Worker):
    """Writes documents of its own, and takes backups between the writes.

    Attributes:
        history: Its writes, which are the model.
        backups: The disk of each backup, with the number of writes before it.
    """

    def __init__(self, trial, cluster):
        super().__init__(trial.books, f"{cluster.name}-archivist", cluster.client())
        self.trial, self.cluster = trial, cluster
        self.history, self.backups = [], []

    async def step(self):
        row = {"_id": f"{self.name}{self.rng.randrange(8)}", "w": self.name, "n": len(self.history)}
        update = {"q": {"_id": row["_id"]}, "u": row, "upsert": True}
        reply = await self.client.write(DB, {"update": "docs", "updates": [update]})
        expect(reply["n"] == 1, f"{self.name}: {reply}")
        after = self.history[-1].by if self.history else Timestamp(0, 0)
        self.history.append(Change(after, reply["operationTime"], {row["_id"]: row}))
        if not self.backups or self.rng.random() < 0.1:
            await self._back_up()

    async def _back_up(self):
        machine = self._operator()

        async def run(command):
            client = self.cluster.client()
            try:
                return await client.command("admin", command)
            finally:
                await client.close()

        try:
            await backup.download(machine.world(), run, "/backup")
        except MongoError as error:
            if error.code != Code.KEY_NOT_FOUND:  # another member has become primary
                raise
        else:
            self.backups.append((machine.disk, len(self.history)))

    def _operator(self):
        return SimMachine(self.trial.loop, self.trial.fabric, "operator", self.trial.plan.seed)

    async def check_restore(self):
        """Restore a backup, as it is or to a later time, and compare the copy with the model."""
        if not self.backups:
            return
        (disk, count), machine = self.rng.choice(self.backups), self._operator()
        work = Restore(machine.world(), disk, "/backup", self.trial.note)
        until = await self._prepare(work, count)
        name, shape = f"copy{self.cluster.name}", self.cluster.shape
        copy = Cluster(name, shape, self.trial.fabric, self.trial.plan.seed)
        hosts = {one.name: ",".join(map(copy.host, one.nodes)) for one in copy.groups.values()}
        work.place(Placement([set_address(f"{name}/{hosts[name]}") for name in hosts]))
        for name, member in (await work.write("/new")).items():
            group = copy.groups[member.config["_id"] if member.config else name]
            load_restored(group.nodes[0], machine.disk, member.dbpath)
        async with asyncio.timeout(START_SECONDS_MAX):
            for node in copy.nodes:
                await node.start()
            reply = await copy.client().sure(DB, {"find": "docs", "filter": {"w": self.name}})
        check_before(
            self.history, until, {row["_id"]: row for row in reply["cursor"]["firstBatch"]}
        )
        # The original's own checks follow, and would notice if this reached it.
        await copy.client().sure(DB, {"delete": "docs", "deletes": [{"q": {}, "limit": 0}]})
        for node in copy.nodes:
            node.cut_power()

    async def _prepare(self, work, count):
        """Choose the first cluster time that is not restored, and return it."""
        ends = [timestamp_to_int(change.by) + 1 for change in self.history[count - 1 :]]
        if len(ends) > 1 and self.rng.random() < 0.8:
            until = self.rng.choice(ends[1:])
            try:
                await work.prepare(sources_of(self.cluster.nodes), Limit(until, is_wall=False))
            except DirectoryError as error:
                faults = [name for name in TRIMMING_FAULTS if self.trial.counts.get(name)]
                is_trimmed = self.cluster.shape.short_logs or faults
                expect(is_trimmed and "without a gap" in str(error), f"{self.name}: {error}")
            else:
                return until
        await work.prepare((), None)
        return ends[0]
