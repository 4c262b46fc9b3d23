"""The bank transfer workload for accounts on several shards.

A client uses either router. If its commit gets no reply, it may ask any router for the outcome, and
it retries the transaction if that was aborted.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import TYPE_CHECKING, Any

from psdb_base.documents.values import Document
from psdb_base.errors import Code, MongoError
from sim.client import ConnectionLost, SimClient
from sim.workloads.replica_workload import DB, MAJORITY, ClientHistory, Worker
from sim.workloads.transaction_workload import TRANSIENT, Transfers, check_total
from sim.workloads.workload import expect

if TYPE_CHECKING:
    from sim.workloads.sharded import RouterClient

SNAPSHOT: Document = {"readConcern": {"level": "snapshot"}}
PAST = {int(Code.SNAPSHOT_TOO_OLD), int(Code.SNAPSHOT_UNAVAILABLE)}


class ShardedTransfers(Transfers):
    """Moves money between accounts, on one shard or on two."""

    BEGIN: Document = {"startTransaction": True, **SNAPSHOT}  # noqa: RUF012

    def __init__(
        self, books: ClientHistory, name: str, client: RouterClient, other: SimClient
    ) -> None:
        super().__init__(books, name, client)  # type: ignore[arg-type]
        self.routers = [client.inner, other]
        self.inner = client.inner
        self.token: Document = {}

    async def attempt(self, mark: str, source: str, target: str) -> bool:
        self.inner = self.rng.choice(self.routers)
        self.token = {}
        return await super().attempt(mark, source, target)

    async def send(self, body: Document, db: str = DB) -> Document:
        reply = await self.inner.command(db, self.part(body))
        self.token = reply.get("recoveryToken", self.token)
        return reply

    async def commit(self) -> bool:
        """Retry the commit on any router until there is a reply."""
        while True:
            body: Document = {
                "commitTransaction": 1,
                "writeConcern": MAJORITY,
                "recoveryToken": self.token,
            }
            try:
                await self.send(body, "admin")
            except (ConnectionLost, MongoError) as error:
                if isinstance(error, MongoError):
                    if TRANSIENT in error.labels:
                        return self.failed(error)
                    if error.code not in self.inner.retry_codes:
                        raise
                self.inner.retries += 1
                self.inner = self.rng.choice(self.routers)
                await asyncio.sleep(self.rng.random() * 0.1)
            else:
                return True

    def failed(self, error: MongoError) -> bool:
        if error.code in self.inner.retry_codes:
            self.conflicts += 1
            return False
        return super().failed(error)

    async def run(self) -> None:
        await super().run()
        await self.routers[1].close()


class ShardedAuditor(Worker):
    """Reads all accounts on all shards in one snapshot."""

    looks = 0

    async def step(self) -> None:
        preference = self.rng.choice(["primary", "secondaryPreferred"])
        body: Document = {"find": "accounts", "$readPreference": {"mode": preference}}
        try:
            reply = await self.client.command(DB, {**body, **SNAPSHOT})
        except MongoError as error:
            if error.code not in PAST:
                raise
            return
        check_total(self.name, reply["cursor"]["firstBatch"])
        self.looks += 1


async def nothing_left(nodes: Callable[[], list[Any]], until: Callable[[], bool]) -> None:
    """Check that no open or prepared transaction and no write intent remains at the end."""
    while True:
        left = []
        for node in nodes():
            engine = node.member.engine
            intents = [c.ns for c in engine.collections(DB) if c.intents is not None]
            if len(engine.transactions) or len(engine.state.prepared) or intents:
                left.append(f"{node.name}: {engine.state.prepared.rows()} {intents}")
        if not left:
            return
        expect(not until(), f"transactions are left: {left}")
        await asyncio.sleep(0.5)
