"""Live copy benchmark: resharding, `movePrimary` to an external shard, and `psdb sync`.

    .venv/bin/python bench/live_copies.py

One client updates the collection throughout, as fast as it can.
Writes `bench/results/live_copies.json`.
"""

from __future__ import annotations

import itertools
import json
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

from pymongo.errors import OperationFailure

from psdb.testing import ReplicaSet, ShardedCluster

RESULTS = Path(__file__).parent / "results/live_copies.json"
DOCUMENTS = 100_000
WRITES_BLOCKED = 371


def write_during(collection: Any, work: Callable[[], object]) -> list[float]:
    """Write while `work` runs. Return its start, each write's completion, and its end time."""
    times = [time.perf_counter()]
    with ThreadPoolExecutor() as pool:
        working = pool.submit(work)
        try:
            while not working.done():
                collection.update_one({"_id": len(times) * 7919 % DOCUMENTS}, {"$inc": {"n": 1}})
                times.append(time.perf_counter())
        except OperationFailure as error:
            if error.code != WRITES_BLOCKED:
                raise
        working.result()
    return [*times, time.perf_counter()]


def measure(collection: Any, copy: Callable[[], object]) -> dict[str, int]:
    """Fill a collection, and measure `copy` under write load."""
    collection.insert_many({"_id": n, "n": 0, "text": "x" * 170} for n in range(DOCUMENTS))
    before = write_during(collection, lambda: time.sleep(3))
    times = write_during(collection, copy)
    seconds = times[-1] - times[0]
    return {
        "documents_per_second": round(DOCUMENTS / seconds),
        "writes_before": round(len(before) / (before[-1] - before[0])),
        "writes_meanwhile": round(len(times) / seconds),
        "held_ms": round(1000 * max(b - a for a, b in itertools.pairwise(times))),
    }


def sync(source: str, target: str) -> None:
    """Run `psdb sync`, and commit as soon as the copy is complete."""
    with tempfile.TemporaryDirectory() as directory:
        tool = [sys.executable, "-m", "psdb", "sync", "--state", directory]
        with subprocess.Popen(
            [*tool, "--from", source, "--to", target], stderr=subprocess.PIPE
        ) as copying:
            assert copying.stderr is not None
            copying.stderr.readline()
            subprocess.run([*tool, "commit"], check=True)
            copying.communicate()


def main() -> None:
    found = {}
    with ShardedCluster() as cluster, ReplicaSet(1) as other:
        client = cluster.client()
        admin = client.admin.command
        admin("shardCollection", "keys.c", key={"_id": 1})
        found["`reshardCollection`, one shard to two"] = measure(
            client["keys"].c, lambda: admin("reshardCollection", "keys.c", key={"_id": "hashed"})
        )
        name = other.client().admin.command("hello")["setName"]
        admin("addShard", f"{name}/{other.members[0]}", name="far", foreign=True)
        found["`movePrimary` to an external shard (also PSDB)"] = measure(
            client.moved.c, lambda: admin("movePrimary", "moved", to="far")
        )
    with ReplicaSet(1) as source, ReplicaSet(1) as target:
        found["`psdb sync` and `commit` between one-member replica sets"] = measure(
            source.client().shop.c, lambda: sync(source.uri, target.uri)
        )
    RESULTS.write_text(json.dumps(found, indent=1) + "\n")
    print(json.dumps(found, indent=1))


if __name__ == "__main__":
    main()
