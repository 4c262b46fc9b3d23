"""What a transaction of one insert costs beside a plain insert, and what open ones cost.

    .venv/bin/python bench/transactions.py

One pymongo client; rounds of plain inserts and of transactions alternate, so that a noisy machine
is noisy for both. On one shard a transaction inserts one document, over two shards one into each.
Then 1,000 transactions stay open, each with an insert, while plain inserts go on. Results:
`bench/transactions.json`.
"""

from __future__ import annotations

import json
import statistics
import sys
import tempfile
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any, Final

from pymongo.client_session import ClientSession

ROOT: Final = Path(__file__).resolve().parents[1]
sys.path.insert(0, str(ROOT / "tests"))

from e2e.cluster.up import Client, Cluster  # noqa: E402

RESULTS: Final = ROOT / "bench" / "transactions.json"
ROUNDS: Final = 45
EACH: Final = 60
OPEN: Final = 1000


def microseconds(work: Callable[[], Any]) -> float:
    """Return how long one takes, of some in a row."""
    began = time.perf_counter()
    for _ in range(EACH):
        work()
    return (time.perf_counter() - began) / EACH * 1e6


def compare(collection: Any, session: ClientSession, keys: tuple[int, ...]) -> dict[str, float]:
    """Return the medians of a plain insert and of a transaction with one for each key."""

    def plain() -> None:
        collection.insert_one({"k": keys[0], "name": "Ada"})

    def transaction() -> None:
        with session.start_transaction():
            for k in keys:
                collection.insert_one({"k": k, "name": "Ada"}, session=session)

    microseconds(plain), microseconds(transaction)
    pairs = [(microseconds(plain), microseconds(transaction)) for _ in range(ROUNDS)]
    return {
        "plain_us": round(statistics.median(pair[0] for pair in pairs)),
        "transaction_us": round(statistics.median(pair[1] for pair in pairs)),
        "ratio": round(statistics.median(second / first for first, second in pairs), 2),
    }


def on_one_shard(folder: Path) -> dict[str, Any]:
    """Measure `psdb up`, and how it does with many open transactions."""
    with Cluster(folder / "one", "--logpath", str(folder / "one.log")) as cluster:
        client = cluster.client()
        client.bench.c.insert_one({"k": 0})
        with client.start_session() as session:
            found: dict[str, Any] = {"one shard": compare(client.bench.c, session, (1,))}
        found["open"] = with_open_ones(cluster, client)
    return found


def with_open_ones(cluster: Cluster, client: Client) -> dict[str, float]:
    """Return what 1,000 open transactions take, and a plain insert before and beside them."""

    def plain() -> None:
        client.bench.c.insert_one({"k": 1, "name": "Ada"})

    before_us = statistics.median(microseconds(plain) for _ in range(ROUNDS))
    before = cluster.memory_bytes()
    sessions = [client.start_session() for _ in range(OPEN)]
    for session in sessions:
        session.start_transaction()
        client.bench.c.insert_one({"k": 2}, session=session)
    memory = cluster.memory_bytes() - before
    beside_us = statistics.median(microseconds(plain) for _ in range(ROUNDS))
    for session in sessions:
        session.end_session()
    return {
        "transactions": OPEN,
        "kib_each": round(memory / OPEN / 1024, 1),
        "before_us": round(before_us),
        "beside_us": round(beside_us),
    }


def over_two_shards(folder: Path) -> dict[str, float]:
    """Measure transactions that write to both of two shards."""
    with Cluster(folder / "two", "--shards", "2") as cluster:
        client = cluster.client()
        client.admin.command("shardCollection", "bench.c", key={"k": 1})
        client.admin.command("split", "bench.c", middle={"k": 0})
        for k, shard in ((-1, "shard0"), (0, "shard1")):
            client.admin.command("moveChunk", "bench.c", find={"k": k}, to=shard)
        with client.start_session() as session:
            return compare(client.bench.c, session, (-1, 1))


def main() -> None:
    """Measure, and write what was found."""
    with tempfile.TemporaryDirectory() as folder:
        results = {**on_one_shard(Path(folder)), "two shards": over_two_shards(Path(folder))}
    RESULTS.write_text(json.dumps(results, indent=1) + "\n", encoding="utf-8")
    sys.stdout.write(json.dumps(results, indent=1) + "\n")


if __name__ == "__main__":
    main()
