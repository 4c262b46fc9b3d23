"""Writes, transactions and migrations under faults, with backups that are restored to random times.

Unlike in the operations scenario, the exact cluster time of most writes is known.
"""

from __future__ import annotations

import asyncio
from dataclasses import dataclass

from bson.binary import Binary
from bson.int64 import Int64

from psdb_base.errors import MongoError
from psdb_world.hybrid_clock import timestamp_to_int
from sim.client import ConnectionLost
from sim.workloads.backups import RECOVERY_SECONDS_MAX, Restores
from sim.workloads.replica_workload import DB, Worker
from sim.workloads.sharded import ITEMS, UNKNOWN, Mover, ShardedScenario
from sim.workloads.transaction_workload import TRANSIENT
from sim.workloads.workload import Violation, expect

LEDGER = "ledger"
KEYS = 8
"""The number of keys of each client. They alternate, so that each client writes to all shards."""
CLIENTS_MAX = 10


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
        client.inner.gossips = True
        self.inner = client.inner
        self._session = {"id": Binary(self.rng.randbytes(16), 4)}

    async def step(self):
        keys = self.rng.sample(self.keys, self.rng.choice([1, 1, 3]))
        values = {key: None if self.rng.random() < 0.2 else len(self.steps) for key in keys}
        after = timestamp_to_int(self.inner.cluster_time)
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

    def _statement(self, key, value):
        if value is None:
            return {"delete": LEDGER, "deletes": [{"q": {"_id": key}, "limit": 1}]}
        update = {"q": {"_id": key}, "u": {"$set": {"n": value}}, "upsert": True}
        return {"update": LEDGER, "updates": [update]}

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
        except ConnectionLost, MongoError:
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


class LedgerMover(Mover):
    """Also moves the chunks of the ledger."""

    def draw(self):
        if self.rng.random() < 0.4:
            return super().draw()
        key = {"_id": self.rng.randrange(KEYS * CLIENTS_MAX)}
        if self.rng.random() < 0.2:
            return {"split": f"{DB}.{LEDGER}", "middle": key}
        return {
            "moveChunk": f"{DB}.{LEDGER}",
            "find": key,
            "to": self.rng.choice(self.trial.shards),
        }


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


class LedgerRestores(Restores):
    def moments(self):
        return [step.by for ledger in self.trial.ledgers for step in ledger.steps]

    async def compare(self, copy, client, until):
        for _ in range(2):  # clients do not wait for recovery
            rows = await _read_ledger(client)
            for ledger in self.trial.ledgers:
                ledger.check_before(until, rows)
            await copy.recover()
        await copy.check_placement(client, DB, LEDGER, ["_id"], rows)
        items = await self.trial.read_all(client, "items")
        expect(sorted(items) == list(range(ITEMS)), f"{copy.name} has the items {sorted(items)}")


class WithBackups(ShardedScenario):
    """One run, fully determined by its seed."""

    sharded = ShardedScenario.sharded | {LEDGER: {"_id": 1}}

    async def prepare(self, restores=LedgerRestores):
        await super().prepare()
        client, ns = self.router_client(), f"{DB}.{LEDGER}"
        middle = {"_id": KEYS * CLIENTS_MAX // 2}
        await self.surely(client, {"split": ns, "middle": middle})
        await self.surely(client, {"moveChunk": ns, "find": middle, "to": self.shards[-1]})
        await client.close()
        self.restores = restores(self)
        await self.restores.prepare()

    def workers(self):
        self.scanners = []
        self.movers = [LedgerMover(self.books, "mover", self.router_client(), self)]
        self.ledgers = [Ledger(self.books, number, self.router_client()) for number in range(3)]
        return [*self.ledgers, self.restores.taker, *self.movers]

    async def check(self, workers):
        await super().check(workers)
        await self.restores.check()
