"""What a second process gives, where one is the limit and the clients have little to do.

    .venv/bin/python bench/cores.py

Results: `bench/cores.json`, requests a second with one process and with two.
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

RESULTS = Path(__file__).with_suffix(".json")
CLIENTS = 16
SECONDS = 2.0
ROUNDS = 5
Work = Callable[[Any], Any]


def grouping(c: Any) -> Any:
    return list(c.aggregate([{"$group": {"_id": "$k", "n": {"$sum": "$_id"}}}]))


def merging(c: Any) -> Any:
    return c.find_one(sort={"_id": 1}, skip=1000)


def looking_up(c: Any) -> Any:
    return c.find_one({"_id": 1})


def rate(uri: str, work: Work) -> float:
    """Return the requests a second of all clients."""

    def client(_: int) -> int:
        count = 0
        while time.monotonic() < began + SECONDS:
            work(connected.bench.c)
            count += 1
        return count

    with MongoClient(uri) as connected, ThreadPoolExecutor(CLIENTS) as pool:
        began = time.monotonic()
        return sum(pool.map(client, range(CLIENTS))) / (time.monotonic() - began)


def in_turns(uris: list[str], work: Work) -> list[int]:
    """Return the median rate of each connection string."""
    rounds = [[rate(uri, work) for uri in uris] for _ in range(ROUNDS)]
    return [round(statistics.median(rates)) for rates in zip(*rounds, strict=True)]


def fill(uri: str) -> None:
    """Store what is read."""
    with MongoClient(uri) as client:
        if client.is_mongos:
            client.admin.command("shardCollection", "bench.c", key={"_id": "hashed"})
        client.bench.c.insert_many({"_id": n, "k": n % 10} for n in range(10_000))


def main() -> None:
    """Measure, and write the results."""
    found = {}
    with tempfile.TemporaryDirectory() as folder:
        with Cluster(Path(folder, "set"), "--replset", "rs0", "--replicas", "2") as made:
            fill(made.uri)
            uris = [made.uri, f"{made.uri}&readPreference=nearest&localThresholdMS=1000"]
            found["members: `$group` of 10,000"] = in_turns(uris, grouping)
        flags = ("--shards", "2", "--routers", "2", "--sharedPort", "0")
        with Cluster(Path(folder, "routed"), *flags) as made:
            fill(made.uri)
            uris = [made.uri.partition(",")[0], made.read_shared_uri()]
            found["routers: merging 1,000"] = in_turns(uris, merging)
            found["routers: `find_one`"] = in_turns(uris, looking_up)
    RESULTS.write_text(json.dumps(found, indent=1) + "\n")
    print(found)


if __name__ == "__main__":
    main()
