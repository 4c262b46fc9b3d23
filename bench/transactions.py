"""Transaction benchmark: latency relative to a plain insert, and the cost of open transactions.

    .venv/bin/python bench/transactions.py

One client alternates rounds of plain inserts and of transactions that insert one document per
shard. Then 1,000 transactions stay open while plain inserts continue. Writes
`bench/results/transactions.json`.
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

RESULTS: Final = ROOT / "bench/results/transactions.json"
ROUNDS: Final = 45
EACH: Final = 60
OPEN: Final = 1000


def microseconds(work: Callable[[], Any]) -> float:
    """Return the mean duration of `EACH` consecutive calls."""
    began = time.perf_counter()
    for _ in range(EACH):
        work()
    return (time.perf_counter() - began) / EACH * 1e6


def compare(collection: Any, session: ClientSession, keys: tuple[int, ...]) -> dict[str, float]:
    """Return the median times of a plain insert and of a transaction with one insert per key."""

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


def on_one_shard(directory: Path) -> dict[str, Any]:
    """Measure `psdb up`, without and with many open transactions."""
    with Cluster(directory / "one", "--logpath", str(directory / "one.log")) as cluster:
        client = cluster.client()
        client.bench.c.insert_one({"k": 0})
        with client.start_session() as session:
            found: dict[str, Any] = {"one shard": compare(client.bench.c, session, (1,))}
        found["open"] = with_open_transactions(cluster, client)
    return found


def with_open_transactions(cluster: Cluster, client: Client) -> dict[str, float]:
    """Return the memory per open transaction, and insert latency without and with them."""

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


def over_two_shards(directory: Path) -> dict[str, float]:
    """Measure transactions that write to both of two shards."""
    with Cluster(directory / "two", "--shards", "2") as cluster:
        client = cluster.client()
        client.admin.command("shardCollection", "bench.c", key={"k": 1})
        client.admin.command("split", "bench.c", middle={"k": 0})
        for k, shard in ((-1, "shard0"), (0, "shard1")):
            client.admin.command("moveChunk", "bench.c", find={"k": k}, to=shard)
        with client.start_session() as session:
            return compare(client.bench.c, session, (-1, 1))


def main() -> None:
    with tempfile.TemporaryDirectory() as directory:
        results = {**on_one_shard(Path(directory)), "two shards": over_two_shards(Path(directory))}
    RESULTS.write_text(json.dumps(results, indent=1) + "\n", encoding="utf-8")
    sys.stdout.write(json.dumps(results, indent=1) + "\n")


if __name__ == "__main__":
    main()
