"""Multi-core benchmark: the throughput gained from a second member or router.

    .venv/bin/python bench/cores.py

Writes the requests per second with one process and with two to `bench/results/cores.json`.
"""

from __future__ import annotations

import json
import statistics
import sys
import tempfile
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

from pymongo import MongoClient

sys.path[:0] = [str(Path(__file__).resolve().parents[1] / "tests")]

from e2e.cluster.up import Cluster  # noqa: E402

RESULTS = Path(__file__).parent / "results/cores.json"
CLIENTS = 16
SECONDS = 2.0
ROUNDS = 5
Work = Callable[[Any], Any]


def grouping(c: Any) -> Any:
    return list(c.aggregate([{"$group": {"_id": "$k", "n": {"$sum": "$_id"}}}]))


def merging(c: Any) -> Any:
    return c.find_one(sort={"_id": 1}, skip=1000)


def lookup(c: Any) -> Any:
    return c.find_one({"_id": 1})


def rate(uri: str, work: Work) -> float:
    """Return the total requests per second of all clients."""

    def client(_: int) -> int:
        count = 0
        while time.monotonic() < began + SECONDS:
            work(connected.bench.c)
            count += 1
        return count

    with MongoClient(uri) as connected, ThreadPoolExecutor(CLIENTS) as pool:
        began = time.monotonic()
        return sum(pool.map(client, range(CLIENTS))) / (time.monotonic() - began)


def median_rates(uris: list[str], work: Work) -> list[int]:
    """Return the median rate for each connection string, measured in alternating rounds."""
    rounds = [[rate(uri, work) for uri in uris] for _ in range(ROUNDS)]
    return [round(statistics.median(rates)) for rates in zip(*rounds, strict=True)]


def fill(uri: str) -> None:
    with MongoClient(uri) as client:
        if client.is_mongos:
            client.admin.command("shardCollection", "bench.c", key={"_id": "hashed"})
        client.bench.c.insert_many({"_id": n, "k": n % 10} for n in range(10_000))


def main() -> None:
    found = {}
    with tempfile.TemporaryDirectory() as directory:
        with Cluster(Path(directory, "set"), "--replset", "rs0", "--replicas", "2") as cluster:
            fill(cluster.uri)
            uris = [cluster.uri, f"{cluster.uri}&readPreference=nearest&localThresholdMS=1000"]
            found["members: `$group` of 10,000"] = median_rates(uris, grouping)
        flags = ("--shards", "2", "--routers", "2", "--sharedPort", "0")
        with Cluster(Path(directory, "routed"), *flags) as cluster:
            fill(cluster.uri)
            uris = [cluster.uri.partition(",")[0], cluster.read_shared_uri()]
            found["routers: merging 1,000"] = median_rates(uris, merging)
            found["routers: `find_one`"] = median_rates(uris, lookup)
    RESULTS.write_text(json.dumps(found, indent=1) + "\n")
    print(found)


if __name__ == "__main__":
    main()
