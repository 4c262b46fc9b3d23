"""The change stream scenario: consumers that replicate data from a sharded cluster under faults.

Each consumer watches a collection, the database or the cluster from before the first write. It
closes and resumes its stream at random, through either router and with any batch size, during
writes, transactions, migrations and faults. Applying its events to an empty state must reproduce
the stored data exactly.
"""

from __future__ import annotations

import asyncio
from dataclasses import dataclass
from typing import Any

from bson.int64 import Int64

from psdb_base.documents.values import Document
from psdb_base.errors import MongoError
from psdb_base.identifiers import resume_tokens
from psdb_world.hybrid_clock import timestamp_to_int
from sim.client import ConnectionLost
from sim.workloads import sharded
from sim.workloads.replica_workload import DB, ClientHistory, Worker
from sim.workloads.sharded import UNKNOWN, Adder, Mover, Upserter
from sim.workloads.sharded_transactions import TOKENS, TokenMover, TransactionsOverShards
from sim.workloads.sharded_transfers import ShardedTransfers
from sim.workloads.trial import SETTLE_SECONDS_MAX
from sim.workloads.workload import expect

RESUMABLE = UNKNOWN | {13, 43, 63, 133, 150, 189, 234, 237}
LEVELS: dict[str, tuple[str, Any]] = {
    "collection": (DB, "accounts"),
    "database": (DB, 1),
    "cluster": ("admin", 1),
}


class Consumer(Worker):
    """One change stream consumer.

    Attributes:
        state: The documents that its events produced, by collection and `_id`.
        token: Its resume token.
    """

    def __init__(self, books: ClientHistory, level: str, clients: list[Any], since: Any) -> None:
        super().__init__(books, f"consumer of a {level}", clients[0])
        self.clients = clients
        self.db, self.target = LEVELS[level]
        self.since = since
        self.token: Document | None = None
        self.state: dict[str, dict[str, Document]] = {}
        self.events = 0

    async def step(self) -> None:
        """Open a stream, read a few batches, and leave it."""
        await self.follow(self.rng.randrange(1, 8))

    async def follow(self, batches: int) -> None:
        client = self.rng.choice(self.clients)
        spec: Document = {}
        if self.token is not None:
            spec["resumeAfter"] = self.token
        else:
            spec["startAtOperationTime"] = self.since
        if self.db == "admin":
            spec["allChangesForCluster"] = True
        size: Document = {"batchSize": self.rng.choice([1, 3, 20, 1000])}
        try:
            reply = await client.command(
                self.db,
                {"aggregate": self.target, "pipeline": [{"$changeStream": spec}], "cursor": size},
            )
            cursor = reply["cursor"]
            self.take(cursor, cursor["firstBatch"])
            name = cursor["ns"].partition(".")[2]
            for _ in range(batches):
                reply = await client.command(
                    self.db,
                    {"getMore": Int64(cursor["id"]), "collection": name, **size, "maxTimeMS": 500},
                )
                self.take(reply["cursor"], reply["cursor"]["nextBatch"])
            if self.rng.random() < 0.7:
                kill: Document = {"killCursors": name, "cursors": [cursor["id"]]}
                await client.command(self.db, kill)
        except MongoError as error:
            if error.code not in RESUMABLE:
                raise
            raise ConnectionLost(str(error.code)) from error

    def take(self, cursor: Document, events: list[Document]) -> None:
        """Apply a batch and take the resume token from its last event or from the reply."""
        for event in events:
            data = event["_id"]["_data"]
            expect(
                self.token is None or self.token["_data"] < data,
                f"{self.name}: {event} comes after {self.token}",
            )
            self.token = event["_id"]
            self.apply(event)
        if not events or self.rng.random() < 0.5:
            self.token = max(
                (one for one in (self.token, cursor["postBatchResumeToken"]) if one is not None),
                key=lambda token: token["_data"],
            )

    def apply(self, event: Document) -> None:
        """Apply an event to the state."""
        kind, ns = event["operationType"], event["ns"]
        expect(kind in _KINDS, f"{self.name}: nobody did {event}")
        self.events += 1
        rows = self.state.setdefault(f"{ns['db']}.{ns['coll']}", {})
        key = repr(event["documentKey"]["_id"])
        expect((key in rows) == (kind != "insert"), f"{self.name}: {event} has {rows.get(key)}")
        if kind == "delete":
            del rows[key]
        elif kind == "update":
            update(rows[key], event["updateDescription"])
        else:
            rows[key] = event["fullDocument"]

    async def finish(self, time: Any, now: Any) -> None:
        """Read events up to a cluster time, after all faults have ended."""
        mark, end = (
            resume_tokens.high_water_mark(timestamp_to_int(time) + 1),
            now() + SETTLE_SECONDS_MAX,
        )
        while self.token is None or self.token["_data"] < mark:
            expect(now() < end, f"{self.name} does not reach {time}, only {self.token}")
            try:
                await self.follow(3)
            except ConnectionLost:
                await asyncio.sleep(0.2)

    def check(self, state: dict[str, dict[Any, Document]]) -> None:
        for name, rows in state.items():
            if self.target not in (1, name):
                continue
            there = {repr(key): row for key, row in rows.items()}
            seen = self.state.get(f"{DB}.{name}", {})
            wrong = {
                key: (seen.get(key), there.get(key))
                for key in {*seen, *there}
                if seen.get(key) != there.get(key)
            }
            some = dict(list(wrong.items())[:3])
            expect(not wrong, f"{self.name}: {name} has (seen, there) {some}")


_KINDS = frozenset({"delete", "insert", "replace", "update"})


def update(row: Document, said: Document) -> None:
    """Apply an `updateDescription` to a document."""
    expect(not said["truncatedArrays"], f"nobody has cut an array: {said}")
    for path, value in said["updatedFields"].items():
        place, last = _place(row, path)
        if type(place) is list:
            place += [None] * (int(last) + 1 - len(place))
            place[int(last)] = value
        else:
            place[last] = value
    for path in said["removedFields"]:
        place, last = _place(row, path)
        del place[last]


def _place(row: Document, path: str) -> tuple[Any, str]:
    """Return the object or array that the last part of a path is in, and that part."""
    *parents, last = path.split(".")
    place: Any = row
    for name in parents:
        place = place[int(name) if type(place) is list else name]
    return place, last


@dataclass
class Result(sharded.Result):
    """The result of a run, with the number of events that its consumers applied."""

    events: int = 0


class Resharder(Mover):
    """Changes data ownership without adding or removing shards."""

    def draw(self) -> Document:
        while True:
            command = super().draw()
            if next(iter(command)) not in ("addShard", "removeShard"):
                return command


class StreamScenario(TransactionsOverShards):
    """Writers, transactions and changes of owners, with a consumer on each level."""

    async def surely(self, client: Any, command: Document) -> None:
        await super().surely(client, command)
        if "balancerStop" in command:  # only the shards exist so far
            reply = await client.command("admin", {"ping": 1})
            self.since = reply["$clusterTime"]["clusterTime"]

    def workers(self) -> list[Worker]:
        books, client = self.books, self.router_client
        self.scanners, self.appending = [], []
        self.movers = [Resharder(books, "mover", client(), self)]
        self.consumers = [
            Consumer(books, level, [client(), client()], self.since) for level in LEVELS
        ]
        return [
            *(ShardedTransfers(books, f"transfer{n}", client(), client().inner) for n in range(3)),
            Adder(books, "add", client(), list(range(20))),
            Upserter(books, "tag", client()),
            TokenMover(books, "token", client(), list(range(TOKENS))),
            *self.movers,
            *self.consumers,
        ]

    async def settle(self, workers: list[Worker], tasks: list[asyncio.Task[None]]) -> None:
        await super().settle(workers, tasks)
        client = self.router_client()
        # The end time is later than every entry on any shard, even one unknown to this router.
        latest = max(node.member.engine.state.last_time for node in self.members())
        for node in self.members():
            node.member.engine.clock.observe(latest)
        await client.write(DB, {"insert": "counters", "documents": [{"_id": "end"}]})
        reply = await client.command("admin", {"ping": 1})
        time = reply["$clusterTime"]["clusterTime"]
        for consumer in self.consumers:
            await consumer.finish(time, self.loop.time)
        await client.close()

    def run(self) -> Result:  # type: ignore[override]
        """Run the scenario, raising any violation."""
        found = super().run()
        return Result(**vars(found), events=sum(one.events for one in self.consumers))
