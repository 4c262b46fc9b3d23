"""The sharded scenario with only transactions and ownership changes as its workload.

Clients transfer between accounts and append to and read lists, within one shard and across shards.
They also move documents to other shards by updating the shard key.
"""

from __future__ import annotations

from typing import Any

from psdb_base.documents.values import Document
from psdb_base.errors import Code, MongoError
from sim.workloads.replica_workload import DB, ClientHistory, Worker
from sim.workloads.sharded import SHARDED, TOKEN_KEYS, Mover, ShardedScenario
from sim.workloads.sharded_transfers import ShardedAuditor, ShardedTransfers
from sim.workloads.transaction_workload import ACCOUNTS, LISTS, ListAppends, together
from sim.workloads.workload import expect

TOKENS = 6
_OPEN = {
    int(Code.DUPLICATE_KEY),
    int(Code.INCOMPLETE_TRANSACTION_HISTORY),
    int(Code.NO_SUCH_TRANSACTION),
    int(Code.WRITE_CONFLICT),
}
"""Errors from an orphan, a conflict, a failover, or the retry of a converted write."""


class ShardedAppends(ShardedTransfers, ListAppends):
    """Appends to lists that lie on several shards, by either router."""


class TokenMover(Worker):
    """Changes the shard key of documents, with a retryable write, and counts how often."""

    def __init__(self, books: ClientHistory, name: str, client: Any, tokens: list[int]) -> None:
        super().__init__(books, name, client)
        self.least = dict.fromkeys(tokens, 0)
        self.most = dict.fromkeys(tokens, 0)

    async def step(self) -> None:
        token = self.rng.choice(list(self.least))
        change: Document = {"$set": {"k": self.rng.randrange(TOKEN_KEYS)}, "$inc": {"n": 1}}
        self.most[token] += 1
        try:
            reply = await self.client.write(
                DB, {"update": "tokens", "updates": [{"q": {"_id": token}, "u": change}]}
            )
        except MongoError as error:
            if error.code not in _OPEN:
                raise
            return
        errors = [row["code"] for row in reply.get("writeErrors", ())]
        expect(_OPEN.issuperset(errors), f"{self.name}: {reply}")
        if not errors:
            expect(reply["n"] == 1, f"{self.name}: token {token} was not found: {reply}")
            self.least[token] += 1

    def check(self, state: dict[str, dict[Any, Document]]) -> None:
        for token, least in self.least.items():
            there = state["tokens"][token]["n"]
            expect(least <= there <= self.most[token], f"token {token}: {least} {there}")


class TransactionsOverShards(ShardedScenario):
    """One run, fully determined by its seed."""

    sharded: Document = {  # noqa: RUF012
        **SHARDED,
        "accounts": {"_id": 1},
        "lists": {"_id": 1},
        "tokens": {"k": 1},
    }
    appending: list[ShardedAppends]

    async def prepare(self) -> None:
        await super().prepare()
        client = self.router_client()
        for name, middle in (
            ("accounts", {"_id": ACCOUNTS[2]}),
            ("lists", {"_id": LISTS[2]}),
            ("tokens", {"k": TOKEN_KEYS // 2}),
        ):
            ns = f"{DB}.{name}"
            await self.surely(client, {"split": ns, "middle": middle})
            await self.surely(client, {"moveChunk": ns, "find": middle, "to": self.shards[-1]})
        await client.write(
            DB,
            {
                "insert": "tokens",
                "documents": [{"_id": token, "k": token, "n": 0} for token in range(TOKENS)],
            },
        )
        await client.close()

    def workers(self) -> list[Worker]:
        books, client = self.books, self.router_client
        self.scanners = []
        self.movers = [Mover(books, "mover", client(), self)]
        self.appending = [
            ShardedAppends(books, f"list{n}", client(), client().inner) for n in range(4)
        ]
        together(self.appending)
        tokens = [list(range(first, TOKENS, 2)) for first in range(2)]
        return [
            *(ShardedTransfers(books, f"transfer{n}", client(), client().inner) for n in range(4)),
            ShardedAuditor(books, "auditor", client()),  # type: ignore[arg-type]
            *(TokenMover(books, f"token{n}", client(), own) for n, own in enumerate(tokens)),
            *self.appending,
            *self.movers,
        ]
