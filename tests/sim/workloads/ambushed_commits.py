"""Cross-shard transactions with faults injected between prepare and commit.

In addition to the workload of `sharded_transactions`, a primary that holds a prepared transaction
loses power or is partitioned from its set, and some clients query the other router while their
commit is in flight.
"""

from __future__ import annotations

import asyncio
import contextlib

from psdb_base.documents.values import Document
from psdb_base.errors import MongoError
from sim.client import ConnectionLost
from sim.cluster import SimNode
from sim.workloads.replica_workload import DB, Worker
from sim.workloads.sharded_transactions import TransactionsOverShards
from sim.workloads.sharded_transfers import ShardedTransfers
from sim.workloads.workload import expect

LOOK_SECONDS = 0.004


class Receipts(ShardedTransfers):
    """Inserts pairs of documents with distant keys, and does not wait long for the commit's reply.

    The transactions never conflict, so many reach the commit. A pair must exist if and only if its
    commit was acknowledged.
    """

    async def attempt(self, mark: str, source: str, target: str) -> bool:
        del mark, source, target
        self.inner, self.token = self.rng.choice(self.routers), {}
        self.txn_number += 1
        pair = [{"_id": f"{side}/{self.name}/{self.txn_number}"} for side in "az"]
        try:
            reply = await self.send({"insert": "receipts", "documents": pair, **self.BEGIN})
        except ConnectionLost:
            return False
        except MongoError as error:
            return self.failed(error)
        expect("writeErrors" not in reply, f"{self.name}: {reply}")
        committed = await (self.ask_both() if self.rng.random() < 0.5 else self.commit())
        if committed:
            self.acknowledged += [row["_id"] for row in pair]
        return committed

    async def ask_both(self) -> bool:
        """Query the other router for the outcome, then send the commit late or twice."""
        own = self.inner
        body = self.part({"commitTransaction": 1, "recoveryToken": self.token})
        if self.rng.random() < 0.5:
            with contextlib.suppress(ConnectionLost, MongoError):
                await own.command("admin", body)
            await asyncio.sleep(self.rng.random() * 0.1)
            return await self.commit()
        self.inner = next(router for router in self.routers if router is not own)
        committed = await self.commit()
        with contextlib.suppress(ConnectionLost, MongoError):
            await own.command("admin", body)
        return committed

    async def step(self) -> None:
        await self.attempt("", "", "")

    def check(self, state: dict[str, dict[str, Document]]) -> None:
        there = {key for key in state["receipts"] if f"/{self.name}/" in key}
        wrong = there.symmetric_difference(self.acknowledged)
        expect(not wrong, f"{self.name} was told otherwise of {sorted(wrong)[:5]}")


class AmbushedCommits(TransactionsOverShards):
    """One run, fully determined by its seed."""

    sharded: Document = {**TransactionsOverShards.sharded, "receipts": {"_id": 1}}  # noqa: RUF012

    async def prepare(self) -> None:
        await super().prepare()
        client, ns, middle = self.router_client(), f"{DB}.receipts", {"_id": "m"}
        await self.surely(client, {"split": ns, "middle": middle})
        await self.surely(client, {"moveChunk": ns, "find": middle, "to": self.shards[-1]})
        await client.close()

    def workers(self) -> list[Worker]:
        client = self.router_client
        return [
            *super().workers(),
            *(Receipts(self.books, f"receipt{n}", client(), client().inner) for n in range(2)),
        ]

    async def chaos(self) -> None:
        await asyncio.gather(super().chaos(), self.ambush())

    async def ambush(self) -> None:
        """Every few seconds, inject a fault into a primary that has a prepared transaction."""
        # much of the cluster stalls after the first fault
        await asyncio.sleep(self.rng.random() * 6)
        while not self.stopping:
            await asyncio.sleep(LOOK_SECONDS)
            group = self.groups[self.rng.choice(self.shards)]
            for node in group:
                if has_prepared(node):
                    self.note(f"ambush {node.name}")
                    self.counts["ambush"] = self.counts.get("ambush", 0) + 1
                    await self.hit(node, group)
                    await asyncio.sleep(self.rng.random() * 6)

    async def hit(self, node: SimNode, group: list[SimNode]) -> None:
        """Partition a primary from its set but not from other machines, then cut its power."""
        others = [other.name for other in group if other is not node]
        for other in others:
            self.fabric.cut(node.name, other, both=True)
        await asyncio.sleep(self.rng.choice([0.0, 0.02, 0.5]))
        node.cut_power()
        for other in others:
            self.fabric.heal(node.name, other)


def has_prepared(node: SimNode) -> bool:
    """Return whether a machine is a primary between prepare and commit."""
    if node.node is None or not node.member.is_primary:
        return False
    return bool(len(node.member.engine.state.prepared))
