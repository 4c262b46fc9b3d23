"""The bank workload: transactional transfers between accounts, and auditors that read them all.

Accounts start at 0, so the total must be 0 in every snapshot on every member, under any fault. Each
transfer is recorded on both accounts. An acknowledged transfer must be present at the end, and no
transfer may be applied partly or twice.
"""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from typing import Any

from bson.int64 import Int64

from psdb_base.documents.values import Document
from psdb_base.errors import Code, MongoError
from sim.client import ConnectionLost
from sim.replica_client import UNKNOWN, SetClient
from sim.workloads.histories import Appends, check
from sim.workloads.replica_scenario import ReplicaScenario
from sim.workloads.replica_workload import DB, MAJORITY, ClientHistory, Worker
from sim.workloads.workload import expect

LISTS = [f"list{number}" for number in range(4)]
ACCOUNTS = [f"account{number}" for number in range(4)]
TRANSIENT = "TransientTransactionError"


def check_total(who: str, rows: list[Document]) -> None:
    """Check the accounts read in one snapshot."""
    total = sum(row["money"] for row in rows)
    expect(total == 0, f"{who} sees a total of {total}: {rows}")
    marks: dict[str, int] = {}
    for row in rows:
        for mark in row["marks"]:
            marks[mark] = marks.get(mark, 0) + 1
    halves = [mark for mark, count in marks.items() if count != 2]
    expect(not halves, f"{who} sees transfers that are not whole: {halves[:5]}")


class Transfers(Worker):
    """Moves money from one account to another, with reads in between."""

    BEGIN: Document = {"startTransaction": True}  # noqa: RUF012

    def __init__(self, books: ClientHistory, name: str, client: SetClient) -> None:
        super().__init__(books, name, client)
        self.txn_number = 0
        self.acknowledged: list[str] = []
        self.conflicts = 0

    async def step(self) -> None:
        self.number += 1
        mark = f"{self.name}:{self.number}"
        source, target = self.rng.sample(ACCOUNTS, 2)
        while not await self.attempt(mark, source, target):
            if self.books.stopping and self.rng.random() < 0.5:
                return
            await asyncio.sleep(self.rng.random() * 0.1)
        self.acknowledged.append(mark)

    async def upsert(self, key: str, update: Document, first: Document, *, is_legacy: bool) -> None:
        """Change an account, with `update` or with the legacy shell's `findandmodify`."""
        if is_legacy:
            body = {"findandmodify": "accounts", "query": {"_id": key}, "update": update}
            reply = (await self.send({**body, "upsert": True, **first}))["lastErrorObject"]
        else:
            statement = {"q": {"_id": key}, "u": update, "upsert": True}
            reply = await self.send({"update": "accounts", "updates": [statement], **first})
        expect("writeErrors" not in reply and reply["n"] == 1, f"{self.name}: {reply}")

    async def attempt(self, mark: str, source: str, target: str) -> bool:
        """Run one transaction. Return False if it had no effect."""
        self.txn_number += 1
        first = self.BEGIN
        amount = self.rng.randrange(1, 9)
        try:
            for account, change in ((source, -amount), (target, amount)):
                update = {"$inc": {"money": change}, "$push": {"marks": mark}}
                await self.upsert(account, update, first, is_legacy=amount <= 2)
                first = {}
            if self.rng.random() < 0.5:
                reply = await self.send({"find": "accounts"})
                check_total(self.name, reply["cursor"]["firstBatch"])
            if self.rng.random() < 0.1:
                await self.send({"abortTransaction": 1}, "admin")
                return False
        except ConnectionLost:
            return False
        except MongoError as error:
            return self.failed(error)
        return await self.commit()

    async def commit(self) -> bool:
        """Retry the commit until there is a reply."""
        while True:
            try:
                await self.send({"commitTransaction": 1, "writeConcern": MAJORITY}, "admin")
            except ConnectionLost:
                self.client.retries += 1
                await asyncio.sleep(self.rng.random() * 0.1)
            except MongoError as error:
                return self.failed(error)
            else:
                return True

    def failed(self, error: MongoError) -> bool:
        """Ignore an error that guarantees no effect, and raise any other."""
        if TRANSIENT not in error.labels:
            raise error
        self.conflicts += 1
        return False

    def part(self, body: Document) -> Document:
        """Make a command a part of the transaction."""
        return {
            **body,
            "lsid": self.client.lsid,
            "txnNumber": Int64(self.txn_number),
            "autocommit": False,
        }

    async def send(self, body: Document, db: str = DB) -> Document:
        return await self.client.command(db, self.part(body))

    def check(self, state: dict[str, dict[Any, Document]]) -> None:
        rows = list(state["accounts"].values())
        check_total("the end", rows)
        there = {mark for row in rows for mark in row["marks"]}
        lost = [mark for mark in self.acknowledged if mark not in there]
        expect(not lost, f"acknowledged transfers are lost: {lost[:5]}")


class ListAppends(Transfers):
    """Appends to and reads several lists in each transaction.

    Attributes:
        history: The transactions of all such workers.
        skewed: The number of transactions involved in write skew.
    """

    history: list[Appends]
    skewed = 0

    async def attempt(self, mark: str, source: str, target: str) -> bool:
        """Run one transaction. Return False if it had no effect."""
        del source, target
        self.txn_number += 1
        one = Appends(f"{mark}/{self.txn_number}")
        self.history.append(one)
        first = self.BEGIN
        try:
            for number in range(self.rng.randrange(2, 5)):
                key = self.rng.choice(LISTS)
                if self.rng.random() < 0.5:
                    await self.append(one, key, f"{one.name}.{number}", first)
                else:
                    reply = await self.send({"find": "lists", "filter": {"_id": key}, **first})
                    rows = reply["cursor"]["firstBatch"]
                    one.note_read(key, rows[0]["values"] if rows else [])
                first = {}
        except ConnectionLost:
            one.committed = False
        except MongoError as error:
            one.committed = self.failed(error)
        else:
            one.committed = await self.commit()
        return one.committed

    async def append(self, one: Appends, key: str, value: str, first: Document) -> None:
        statement = {"q": {"_id": key}, "u": {"$push": {"values": value}}, "upsert": True}
        reply = await self.send({"update": "lists", "updates": [statement], **first})
        expect("writeErrors" not in reply and reply["n"] == 1, f"{one.name}: {reply}")
        one.appended.append((key, value))

    def check(self, state: dict[str, dict[Any, Document]]) -> None:
        lists = {key: row["values"] for key, row in state["lists"].items()}
        self.skewed = check(self.history, lists)


def together(workers: Sequence[ListAppends]) -> None:
    """Give workers one history."""
    history: list[Appends] = []
    for worker in workers:
        worker.history = history


class Auditor(Worker):
    """Reads all accounts in one snapshot, on any member."""

    async def step(self) -> None:
        body: Document = {"find": "accounts", "readConcern": {"level": "snapshot"}}
        try:
            _, reply = await self.client.on_secondary(DB, body)
        except MongoError as error:
            if error.code not in UNKNOWN | {int(Code.SNAPSHOT_TOO_OLD)}:
                raise
            return
        check_total(self.name, reply["cursor"]["firstBatch"])


class TransactionScenario(ReplicaScenario):
    """A replica set whose clients run transactions, under all replica set faults."""

    COLLECTIONS = ("accounts", "lists")
    appending: list[ListAppends]

    def workers(self) -> list[Worker]:
        books = self.books
        self.appending = [ListAppends(books, f"list{n}", self.client()) for n in range(4)]
        together(self.appending)
        return [
            *(Transfers(books, f"transfer{n}", self.client()) for n in range(4)),
            *(Auditor(books, f"auditor{n}", self.client()) for n in range(2)),
            *self.appending,
        ]

    async def check(self, workers: list[Worker]) -> None:
        await super().check(workers)
        if any(len(node.member.engine.transactions) for node in self.nodes):
            # A client that stopped after losing its connection leaves its transaction to expire.
            await asyncio.sleep(self.nodes[0].member.parameters["transactionLifetimeLimitSeconds"])
        for node in self.nodes:
            engine = node.member.engine
            expect(len(engine.transactions) == 0, f"{node.name} has open transactions")
            for c in engine.collections(DB):
                expect(c.intents is None, f"{node.name}: {c.ns} has claims")
