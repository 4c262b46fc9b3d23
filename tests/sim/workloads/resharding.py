"""The resharding scenario: collections are resharded and moved during the sharded workloads.

Consecutive seeds rotate through the workloads: plain clients, transactions, and change streams.
"""

from __future__ import annotations

import asyncio
from typing import Any

from psdb_base.documents.values import Document
from psdb_shardsvr.resharding.recipient import PREFIX
from sim.workloads.replica_workload import DB, Worker
from sim.workloads.sharded import BAD_CHANGES, Mover, RouterClient, ShardedScenario
from sim.workloads.sharded_transactions import TransactionsOverShards
from sim.workloads.stream_consumers import StreamScenario
from sim.workloads.trial import SETTLE_SECONDS_MAX
from sim.workloads.workload import expect

KINDS = ("moveCollection", "reshardCollection", "unshardCollection")
REFUSALS = BAD_CHANGES | {61, 118, 338, 339, 340, 341, 405, 656451, 4952606}


class KeyChanger(Mover):
    """Reshards, unshards and moves collections, and aborts some of these operations."""

    def draw(self) -> Document:
        rng, shard = self.rng, self.rng.choice(self.trial.shards)
        name = rng.choice(self.trial.busy)
        ns, key = f"{DB}.{name}", self.trial.sharded[name]
        other = rng.choice([key, {"_id": 1}, {"_id": "hashed"}, dict.fromkeys(key, "hashed")])
        return rng.choices(
            [
                {
                    "reshardCollection": ns,
                    "key": other,
                    "forceRedistribution": rng.random() < 0.4,
                    "numInitialChunks": rng.randint(1, 3),
                },
                {"unshardCollection": ns, "toShard": shard},
                {"shardCollection": ns, "key": {"_id": 1}},
                {"moveCollection": f"{DB}.counters", "toShard": shard},
                {"abortReshardCollection": ns},
            ],
            [8, 1, 1, 1, 2],
        )[0]


class WithReshardings(ShardedScenario):
    """Adds them to a scenario; `busy` are the collections that its clients write to."""

    busy = ("docs", "items", "items", "registers", "tags")

    def workers(self) -> list[Worker]:
        workers = super().workers()
        changers = [KeyChanger(self.books, f"key{n}", self.router_client(), self) for n in range(2)]
        self.movers += changers
        for mover in self.movers:
            mover.refusals = REFUSALS | {23}
        return [*workers, *changers]

    async def settle(self, workers: list[Worker], tasks: list[asyncio.Task[None]]) -> None:
        await super().settle(workers, tasks)
        end = self.loop.time() + 2 * SETTLE_SECONDS_MAX
        while (
            left := [
                change.describe()
                for node in self.groups["config"]
                for change in node.member.coordinators.running
            ]
            + [  # work that a primary has yet to resume
                row
                for node in self.groups["config"]
                if not any(one.member.replica_set.is_primary for one in self.groups["config"])
                for row in node.member.sharding.records.all("ddlCoordinators")
            ]
            + [
                (node.name, one.ns)
                for node in self.members()
                for one in node.member.engine.collections(DB)
                if one.name.startswith(PREFIX)
            ]
        ):
            expect(self.loop.time() < end, f"left of reshardings: {left}")
            await asyncio.sleep(0.5)

    async def check_changes(self, client: RouterClient) -> None:
        ns = f"{DB}.items"
        await self.surely(client, {"unshardCollection": ns, "toShard": self.shards[0]})
        await self.surely(client, {"shardCollection": ns, "key": {"k": 1}})
        await super().check_changes(client)


class WithTransactions(WithReshardings, TransactionsOverShards):
    busy = ("accounts", "lists", "tokens")


class WithStreams(WithReshardings, StreamScenario):
    busy = ("accounts", "items", "tags", "tokens")


def scenario(seed: int, **options: Any) -> WithReshardings:
    """Make the run of a seed."""
    return (WithReshardings, WithTransactions, WithStreams)[seed % 3](seed, **options)
