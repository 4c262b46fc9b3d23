"""Transactions, migrations and faults with backups, which are restored to random times."""

from __future__ import annotations

from sim.backups import CLIENTS_MAX, KEYS, LEDGER, Backups
from sim.replica_workload import DB
from sim.sharded import ITEMS, Mover
from sim.sharded_transactions import TransactionsOverShards
from sim.workload import expect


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


class WithBackups(TransactionsOverShards):
    async def prepare(self):
        await super().prepare()
        self.backups = Backups(self)
        await self.backups.prepare()

    def workers(self):
        self.scanners = []
        self.movers = [LedgerMover(self.books, "mover", self.router_client(), self)]
        return [*self.backups.workers(), *self.movers]

    async def check(self, workers):
        await super().check([])
        client = self.router_client()
        rows = await self.read_all(client, LEDGER)
        await client.close()
        for ledger in self.backups.ledgers:
            ledger.check({LEDGER: rows})
        for node in [*self.nodes, *self.routers]:
            node.cut_power()
        await self.backups.check(self.nodes, self.check_items)

    async def check_items(self, copy, client, until):
        items = await self.read_all(client, "items")
        expect(sorted(items) == list(range(ITEMS)), f"{copy.name} has the items {sorted(items)}")
