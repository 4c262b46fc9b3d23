"""Backups of a simulated cluster, and restores that start as clusters of their own.

The tools run through the ports of an operator's machine.
"""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from dataclasses import dataclass

from psdb.directory.new_cluster import Placement
from psdb.directory.new_config import seed_of
from psdb.recovery import backup
from psdb.recovery.journals import Source
from psdb.recovery.restore import Restore
from psdb.recovery.times import Limit, parse_limit
from psdb.terminal.argument_types import set_address
from psdb_base.errors import Code, MongoError
from psdb_router.commands.table import ROUTER_COMMANDS
from psdb_router.server import Router
from psdb_server.peers.shards import connect_over_network
from sim.client import SimClient
from sim.cluster import SimNode
from sim.workloads.replica_scenario import PORT
from sim.workloads.replica_workload import Worker
from sim.workloads.sharded import CONFIG, ROUTER_PORT, RouterClient
from sim.workloads.workload import Violation, expect
from sim.world import SimMachine
from support.simdisk import SimDisk

RECOVERY_SECONDS_MAX = 120
_COORDINATORS = ("ddlCoordinators", "migrationCoordinators", "transaction_coordinators")


@dataclass
class StoredBackup:
    """A backup in `/backup`, and the first cluster time that it does not include."""

    disk: SimDisk
    time: int


async def take_backup(trial, client) -> StoredBackup:
    """Run `psdb backup` through a client's router."""
    machine = SimMachine(trial.loop, trial.fabric, "operator", trial.plan.seed)
    one_at_a_time = asyncio.Lock()

    async def run(command):
        async with one_at_a_time:
            try:
                return await client.command("admin", command)
            except asyncio.CancelledError:
                client.inner.abort()  # its reply would be taken for the next one
                raise

    index = await backup.download(machine.world(), run, "/backup")
    return StoredBackup(machine.disk, parse_limit(index.time).value)


class BackupTaker(Worker):
    """Takes backups now and then. One fails only if a server does."""

    def __init__(self, books, client, trial):
        super().__init__(books, "backups", client)
        self.trial = trial
        self.taken: list[StoredBackup] = []

    async def step(self):
        try:
            self.taken.append(await take_backup(self.trial, self.client))
        except MongoError as error:
            if error.code != Code.KEY_NOT_FOUND:
                raise
        await asyncio.sleep(self.rng.random() * 3)


def sources_of(nodes: Sequence[SimNode]) -> list[Source]:
    """Return copies of the members' directories as they are now."""
    return [Source(node.machine.disk.copy(), "/data") for node in nodes if _has_data(node)]


def _has_data(node):
    return node.machine.disk.exists("/data/journal")


def load_restored(node, disk, dbpath):
    """Give a machine a restored directory as its own."""
    files = {path: data for path, data in disk.files().items() if path.startswith(f"{dbpath}/")}
    node.machine.disk.load({f"/data{path.removeprefix(dbpath)}": files[path] for path in files})


class RestoredCluster:
    """The result of `psdb restore` on machines of its own, whose sets nobody initiates.

    Args:
        name: The prefix of the machines' names.
        members: The number of members in each set.
    """

    def __init__(self, trial, name, members=1):
        self.trial, self.name, self.members = trial, name, members
        self.groups: dict[str, list[SimNode]] = {}
        self.nodes: list[SimNode] = []
        self.said: list[str] = []

    def host_of(self, shard):
        hosts = (f"{self.name}-{shard}-{number}:{PORT}" for number in range(self.members))
        return f"{shard}/{','.join(hosts)}"

    async def restore(self, stored, sources=(), until=None):
        """Restore a backup, and put each set's directory on its first electable member."""
        machine = self._machine("operator")
        limit = Limit(until, is_wall=False) if type(until) is int else until
        work = Restore(machine.world(), stored.disk, "/backup", self.said.append)
        await work.prepare(sources, limit)
        work.place(Placement([set_address(self.host_of(name)) for name in work.members]))
        restored = await work.write("/new")
        for name, member in restored.items():
            make = self.trial.groups[name][0].make
            group = [SimNode(self._machine(f"{name}-{n}"), PORT, make) for n in range(self.members)]
            load_restored(
                group[seed_of(member.config) if member.config else 0], machine.disk, member.dbpath
            )
            self.groups[name] = group

    def _machine(self, name):
        trial = self.trial
        return SimMachine(trial.loop, trial.fabric, f"{self.name}-{name}", trial.plan.seed)

    def _router(self, world):
        host = self.host_of(CONFIG)
        options = {"sharding": {"configDB": host}}
        config = connect_over_network(world, host)
        return Router(
            world, ROUTER_COMMANDS, options, config, lambda one: connect_over_network(world, one)
        )

    async def start(self) -> RouterClient:
        """Start all servers, and return a client."""
        router = SimNode(self._machine("router"), ROUTER_PORT, self._router)
        self.nodes = [*(node for group in self.groups.values() for node in group), router]
        for node in self.nodes:
            await node.start()
        network = self.trial.fabric.network(f"{self.name}-client")
        return RouterClient(SimClient(network, (router.name, ROUTER_PORT), 1, timeout_seconds=30))

    def unfinished(self) -> list[str]:
        """Return what recovery has yet to resolve."""
        left = []
        for name, group in self.groups.items():
            leader = next((node.member for node in group if node.member.is_primary), None)
            if leader is None:
                left.append(f"{name} has no primary")
                continue
            if len(leader.engine.state.prepared):
                left.append(f"{name} has prepared transactions")
            for collection in (*_COORDINATORS, "rangeDeletions"):
                c = leader.engine.collection("config", collection)
                rows = [] if c is None else [one.document() for one in c.scan(None, c.count)]
                if collection in _COORDINATORS or any(row.get("pending") for row in rows):
                    left += [f"{name} {collection} {row}" for row in rows]
        return left

    async def recover(self):
        """Wait until the transactions, migrations and DDL operations of the cut are resolved."""
        end = self.trial.loop.time() + RECOVERY_SECONDS_MAX
        while left := self.unfinished():
            if self.trial.loop.time() > end:
                raise Violation(f"the restored cluster does not recover: {left}")
            await asyncio.sleep(0.5)
        await asyncio.sleep(2)  # in which ranges are deleted

    async def check_placement(self, client, db, name, fields, rows):
        """Check that a query by its shard key finds each document of a scan."""
        for row in rows.values():
            query = {field: row[field] for field in fields}
            found = await client.inner.find_all(db, {"find": name, "filter": query})
            expect(row in found, f"{self.name}: {row} is not on the shard that owns it")

    def stop(self):
        for node in self.nodes:
            node.cut_power()


class Restores:
    """Adds backups to a sharded scenario, and restores them to random times when it is over.

    A subclass supplies the model.

    Attributes:
        taker: The worker that takes the backups.
        count: The number of restored clusters that were compared with the model.
    """

    def __init__(self, trial):
        self.trial = trial
        self.taker = BackupTaker(trial.books, trial.router_client(), trial)
        self.count = 0

    def moments(self) -> list[int]:
        """Return the cluster times of the changes, around which a restore is most likely to err."""
        raise NotImplementedError

    async def compare(self, copy, client, until):
        """Compare a restored cluster that has just started with the model before a time."""
        raise NotImplementedError

    async def prepare(self):
        """Take the first backup, before the faults begin."""
        self.taker.taken.append(await take_backup(self.trial, self.taker.client))

    async def check(self):
        """Cut the original's power. Restore one backup as it is, and two to later times."""
        trial, rng = self.trial, self.trial.rng
        for node in [*trial.nodes, *trial.routers]:
            node.cut_power()
        for number in range(3):
            stored = rng.choice(self.taker.taken)
            copy = RestoredCluster(trial, f"copy{number}", rng.choice([1, 1, 3]))
            until = stored.time
            if number:
                later = [moment for moment in self.moments() if moment > until + 8]
                until = rng.choice(later or [until + 8]) + rng.randint(-8, 3)
            await copy.restore(stored, *((sources_of(trial.nodes), until) if number else ()))
            trial.note(f"{copy.name} is restored until {divmod(until, 1 << 32)}: {copy.said}")
            if "stopping before that" in copy.said[0]:  # by chance, it is the time of a drop
                until = parse_limit(copy.said[0].partition(";")[0].split()[-1]).value
            client = await copy.start()
            await self.compare(copy, client, until)
            reply = await client.command("admin", {"checkMetadataConsistency": 1})
            expect(reply["cursor"]["firstBatch"] == [], f"{copy.name}: {reply}")
            await client.close()
            copy.stop()
            self.count += 1
