"""Backups of a simulated cluster, and restores that start as clusters of their own.

The tools run through the ports of an operator's machine. `Ledger` is a client whose writes have
known cluster times, so it can tell what a cluster that was restored to any time must hold.
"""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from dataclasses import dataclass

from bson.binary import Binary
from bson.int64 import Int64

from psdb.cli.argument_types import set_address
from psdb.recovery import backup
from psdb.recovery.journals import Source
from psdb.recovery.new_cluster import Placement
from psdb.recovery.restore import Restore
from psdb.recovery.times import Limit, parse_limit
from psdb_base.documents.values import Document
from psdb_base.errors import Code, MongoError
from psdb_router.commands.table import ROUTER_COMMANDS
from psdb_router.server import Router
from psdb_router.servers.shards import connect_over_network
from psdb_world.hybrid_clock import timestamp_to_int
from sim.client import ConnectionLost, SimClient
from sim.cluster import SimNode
from sim.replica_scenario import PORT
from sim.replica_workload import DB, Worker
from sim.sharded import CONFIG, ROUTER_PORT, UNKNOWN, RouterClient
from sim.transaction_workload import TRANSIENT
from sim.workload import Violation, expect
from sim.world import SimMachine
from support.simdisk import SimDisk

LEDGER = "ledger"
KEYS = 8
"""The number of keys of each client. They alternate, so that each client writes to all shards."""
CLIENTS_MAX = 10
RECOVERY_SECONDS_MAX = 120
_COORDINATORS = ("ddlCoordinators", "migrationCoordinators", "transaction_coordinators")


# -- the model -------------------------------------------------------------------------------------


@dataclass
class Step:
    """A write or transaction, which takes effect after one cluster time and by another."""

    values: dict[int, int | None]
    after: int
    by: int = 1 << 64


class Ledger(Worker):
    """Sets and deletes its own keys, one step after another. Each step can be repeated."""

    def __init__(self, books, number, client):
        super().__init__(books, f"ledger{number}", client)
        self.keys = [k * CLIENTS_MAX + number for k in range(KEYS)]
        self.steps: list[Step] = []
        self.seen: Document = {}
        self.inner = client.inner
        self._session = {"id": Binary(self.rng.randbytes(16), 4)}

    async def step(self):
        keys = self.rng.sample(self.keys, self.rng.choice([1, 1, 3]))
        values = {key: None if self.rng.random() < 0.2 else len(self.steps) for key in keys}
        after = timestamp_to_int(self.seen["$clusterTime"]["clusterTime"]) if self.seen else 0
        self.steps.append(step := Step(values, after))
        if len(keys) == 1:
            reply = await self.inner.write(DB, self._statement(keys[0], values[keys[0]]))
            expect("writeErrors" not in reply, f"{self.name}: {reply}")
            if reply["n"] and "retriedStmtIds" not in reply:  # so the time is that of its entry
                step.after = timestamp_to_int(reply["operationTime"]) - 1
        else:
            while (reply := await self._transaction(values)) is None:
                await asyncio.sleep(self.rng.random() * 0.2)
        step.by = timestamp_to_int(reply["operationTime"])
        self.seen = {"$clusterTime": reply["$clusterTime"]}

    def _statement(self, key, value):
        if value is None:
            return {"delete": LEDGER, "deletes": [{"q": {"_id": key}, "limit": 1}], **self.seen}
        update = {"q": {"_id": key}, "u": {"$set": {"n": value}}, "upsert": True}
        return {"update": LEDGER, "updates": [update], **self.seen}

    async def _transaction(self, values):
        """Return the reply to the commit, or None if the transaction has been aborted."""
        self.number += 1
        fields = {"lsid": self._session, "txnNumber": Int64(self.number), "autocommit": False}
        start = {"startTransaction": True}
        try:
            for key, value in values.items():
                reply = await self.inner.command(DB, self._statement(key, value) | fields | start)
                if "writeErrors" in reply:
                    return None
                start = {}
        except (ConnectionLost, MongoError):
            return None
        commit = {"commitTransaction": 1, "recoveryToken": reply["recoveryToken"], **fields}
        while True:
            try:
                return await self.inner.command("admin", commit)
            except ConnectionLost:
                pass
            except MongoError as error:
                if TRANSIENT in error.labels:
                    return None
                if error.code not in UNKNOWN:
                    raise
            await asyncio.sleep(0.2)

    def check(self, state):
        self.check_before(1 << 64, state[LEDGER])

    def check_before(self, until, rows):
        """Check that the rows are the result of exactly the steps before a cluster time."""
        found = {key: rows[key]["n"] for key in self.keys if key in rows}
        least = max((n + 1 for n, step in enumerate(self.steps) if step.by < until), default=0)
        model, possible = {}, []
        for number, step in enumerate([*self.steps, None]):
            if number >= least:
                possible.append({key: value for key, value in model.items() if value is not None})
                if step is None or step.after + 1 >= until:
                    break
            model |= step.values
        expect(found in possible, f"{self.name} before {until}: {found}, not one of {possible}")


# -- the tools -------------------------------------------------------------------------------------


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
        """Restore a backup, and put each set's directory on the machine of its first member."""
        machine = self._machine("operator")
        limit = Limit(until, is_wall=False) if type(until) is int else until
        work = Restore(machine.world(), stored.disk, "/backup", self.said.append)
        await work.prepare(sources, limit)
        work.place(Placement([set_address(self.host_of(name)) for name in work.members]))
        restored = await work.write("/new")
        files = machine.disk.files()
        for name, member in restored.items():
            make = self.trial.groups[name][0].make
            group = [SimNode(self._machine(f"{name}-{n}"), PORT, make) for n in range(self.members)]
            group[0].machine.disk.load(
                {
                    f"/data{path.removeprefix(member.dbpath)}": data
                    for path, data in files.items()
                    if path.startswith(f"{member.dbpath}/")
                }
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

    async def check_placement(self, client, name, field, rows):
        """Check that a query by its shard key finds each document of a scan."""
        for row in rows.values():
            found = await client.inner.find_all(DB, {"find": name, "filter": {field: row[field]}})
            expect(row in found, f"{self.name}: {row} is not on the shard that owns it")

    def stop(self):
        for node in self.nodes:
            node.cut_power()


# -- the part of a scenario ------------------------------------------------------------------------


async def _read_ledger(client):
    """Read with causal consistency, which waits for the decisions of prepared transactions."""
    for _ in range(RECOVERY_SECONDS_MAX):
        try:
            seen = (await client.inner.command(DB, {"count": LEDGER}))["$clusterTime"]
            after = {"readConcern": {"afterClusterTime": seen["clusterTime"]}}
            rows = await client.inner.find_all(DB, {"find": LEDGER, **after})
        except MongoError as error:
            if error.code not in UNKNOWN:
                raise
            await asyncio.sleep(1)
        else:
            expect(len({row["_id"] for row in rows}) == len(rows), f"duplicates in {rows}")
            return {row["_id"]: row for row in rows}
    raise Violation("the restored cluster cannot be read")


class Backups:
    """Adds backups to a sharded scenario, and restores them to random times when it is over.

    Attributes:
        restores: The number of restored clusters that were compared with the model.
    """

    def __init__(self, trial):
        self.trial = trial
        self.ledgers = [Ledger(trial.books, n, trial.router_client()) for n in range(3)]
        self.taker = BackupTaker(trial.books, trial.router_client(), trial)
        self.restores = 0

    async def prepare(self):
        """Spread the ledger over the shards, and take the first backup."""
        trial, client, ns = self.trial, self.trial.router_client(), f"{DB}.{LEDGER}"
        middle = {"_id": KEYS * CLIENTS_MAX // 2}
        await trial.surely(client, {"shardCollection": ns, "key": {"_id": 1}})
        await trial.surely(client, {"split": ns, "middle": middle})
        await trial.surely(client, {"moveChunk": ns, "find": middle, "to": trial.shards[1]})
        self.taker.taken.append(await take_backup(trial, client))
        await client.close()

    def workers(self):
        return [*self.ledgers, self.taker]

    async def check(self, nodes, check_more=None, count=3):
        """Restore one backup as it is, and others to later times, from the stopped `nodes`.

        `check_more` is given each restored cluster, its client and its time.
        """
        rng, taken = self.trial.rng, self.taker.taken
        moments = [step.by for ledger in self.ledgers for step in ledger.steps]
        for number in range(count):
            stored = rng.choice(taken)
            copy = RestoredCluster(self.trial, f"copy{number}", rng.choice([1, 1, 3]))
            until = stored.time
            if number:
                later = [moment for moment in moments if moment > until + 8] or [until + 8]
                until = rng.choice(later) + rng.randint(-8, 3)
            await copy.restore(stored, *((sources_of(nodes), until) if number else ()))
            self.trial.note(f"{copy.name} is restored until {until}: {copy.said}")
            client = await copy.start()
            for _ in range(2):  # clients do not wait for recovery
                rows = await _read_ledger(client)
                for ledger in self.ledgers:
                    ledger.check_before(until, rows)
                await copy.recover()
            await copy.check_placement(client, LEDGER, "_id", rows)
            reply = await client.command("admin", {"checkMetadataConsistency": 1})
            expect(reply["cursor"]["firstBatch"] == [], f"{copy.name}: {reply}")
            if check_more is not None:
                await check_more(copy, client, until)
            await client.close()
            copy.stop()
            self.restores += 1
