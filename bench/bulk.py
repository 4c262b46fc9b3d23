"""Bulk load benchmark: inserts, imports, restores, replication and chunk migration.

    .venv/bin/python bench/bulk.py [NAME=CHECKOUT]

An optional second checkout, with its own `.venv`, is measured in alternating rounds. Writes the
elapsed time and the cluster's CPU time, in microseconds per document, to `bench/results/bulk.json`.
"""

from __future__ import annotations

import json
import shutil
import signal
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from contextlib import ExitStack
from functools import partial
from pathlib import Path
from typing import Any

import bson
from pymongo import InsertOne, WriteConcern

ROOT = Path(__file__).resolve().parents[1]
sys.path[:0] = [str(ROOT / "tests")]

from sides import cpu_seconds  # noqa: E402

from e2e.cluster.up import Cluster  # noqa: E402

RESULTS = Path(__file__).parent / "results/bulk.json"
DOCUMENTS = 30_000
ROUNDS = 9
INSTALLING = "Installing a snapshot"
ROWS = [
    {"_id": n, "k": n * 7919 % 10_007, "name": f"customer {n}", "tags": [n % 5, n % 7]}
    for n in range(1, DOCUMENTS + 1)
]
RESTORE = shutil.which("mongorestore") or shutil.which("mongorestore", path=ROOT / ".tools/bin")
Load = Callable[[Cluster, Any], Callable[[], Any]]
"""Prepares a collection and returns the function to time."""


def insert_many(_cluster: Cluster, c: Any) -> Callable[[], Any]:
    return partial(c.insert_many, ROWS)


def insert_indexed(cluster: Cluster, c: Any) -> Callable[[], Any]:
    c.create_index("k")
    return insert_many(cluster, c)


def bulk_write(_cluster: Cluster, c: Any) -> Callable[[], Any]:
    inserts = [InsertOne(row, namespace=c.full_name) for row in ROWS]
    return partial(c.database.client.bulk_write, inserts)


def insert_hashed(_cluster: Cluster, c: Any) -> Callable[[], Any]:
    c.database.client.admin.command("shardCollection", c.full_name, key={"_id": "hashed"})
    return partial(c.insert_many, ROWS, ordered=False)


def restore(cluster: Cluster, c: Any) -> Callable[[], Any]:
    path = cluster.dbpath.with_suffix(".bson")
    path.write_bytes(b"".join(map(bson.encode, ROWS)))
    command = [str(RESTORE), "--uri", cluster.uri, "-d", c.database.name, "-c", c.name, str(path)]
    return partial(subprocess.run, command, check=True, capture_output=True)


def import_(cluster: Cluster, c: Any) -> Callable[[], Any]:
    path = cluster.dbpath.with_suffix(".jsonl")
    path.write_text("".join(json.dumps(row) + "\n" for row in ROWS))
    command = [
        cluster.python,
        "-m",
        "psdb",
        "import",
        "--uri",
        cluster.uri,
        "-d",
        c.database.name,
        "-c",
        c.name,
        "--file",
        str(path),
    ]
    return partial(subprocess.run, command, check=True, capture_output=True, cwd=cluster.checkout)


def catch_up(cluster: Cluster, c: Any, noise: int = 0) -> Callable[[], Any]:
    """Time a secondary's catch-up, which is complete when a later `w: 3` write returns."""
    members = cluster.addresses("rs0")
    behind = next(member for member in members if member != cluster.primary(members))
    cluster.signal(behind, signal.SIGSTOP)
    for _ in range(noise):
        c.database.get_collection("noise", write_concern=WriteConcern(2)).insert_one({})
    c.with_options(write_concern=WriteConcern(2)).insert_many(ROWS[1:])

    def resume() -> None:
        cluster.signal(behind, signal.SIGCONT)
        c.with_options(write_concern=WriteConcern(3)).insert_one(ROWS[0])

    return resume


def initial_sync(cluster: Cluster, c: Any) -> Callable[[], Any]:
    """Time an initial sync, forced by letting a secondary fall behind the start of the log."""
    time.sleep(10)  # the primary retains the log this long after sending a snapshot
    resume = catch_up(cluster, c, noise=300)  # more than the primary's in-flight window
    c.database.client.admin.command("fsync")

    def installed() -> int:
        return sum(log.read_text().count(INSTALLING) for log in cluster.dbpath.glob("*.log"))

    def resume_from_snapshot(before: int = installed()) -> None:
        resume()
        assert installed() > before, "the member caught up from the log"

    return resume_from_snapshot


def migrate(_cluster: Cluster, c: Any) -> Callable[[], Any]:
    admin = c.database.client.admin
    admin.command("enableSharding", c.database.name, primaryShard="shard0")
    admin.command("shardCollection", c.full_name, key={"_id": 1})
    c.insert_many(ROWS)
    return partial(admin.command, "moveChunk", c.full_name, find={"_id": 1}, to="shard1")


LOADS: dict[tuple[str, ...], dict[str, Load]] = {
    ("--logpath", "{}.log"): {
        "`insert_many`": insert_many,
        "`insert_many` with an index": insert_indexed,
        "`bulkWrite`": bulk_write,
        "`psdb import`": import_,
        **({"`mongorestore`": restore} if RESTORE else {}),
    },
    ("--replset", "rs0", "--replicas", "3"): {"secondary catch-up": catch_up},
    ("--replset", "rs0", "--replicas", "3", "--oplogSize", "1"): {"initial sync": initial_sync},
    # The migration runs first, because it takes several times as long after the hashed load.
    ("--shards", "2"): {"chunk migration": migrate, "`insert_many`, hashed": insert_hashed},
}


def measure(cluster: Cluster, load: Load) -> tuple[float, float]:
    """Return the elapsed and CPU microseconds per document."""
    client, pids = cluster.client(), cluster.tree()
    c = client.bench.c
    work = load(cluster, c)
    began, cpu_before = time.perf_counter(), sum(map(cpu_seconds, pids))
    work()
    seconds = time.perf_counter() - began, sum(map(cpu_seconds, pids)) - cpu_before
    assert c.count_documents({}) == DOCUMENTS
    client.drop_database("bench")
    client.close()
    return seconds[0] / DOCUMENTS * 1e6, seconds[1] / DOCUMENTS * 1e6


def main() -> None:
    trees = {"PSDB": str(ROOT)} | dict(word.split("=") for word in sys.argv[1:])
    found: dict[str, dict[str, list[float]]] = {}
    for flags, loads in LOADS.items():
        with ExitStack() as stack:
            directory = Path(stack.enter_context(tempfile.TemporaryDirectory()))
            clusters = [
                stack.enter_context(
                    Cluster(
                        directory / name,
                        *(flag.format(directory / name) for flag in flags),
                        checkout=Path(tree),
                    )
                )
                for name, tree in trees.items()
            ]
            for title, load in loads.items():
                rounds = [[measure(cluster, load) for cluster in clusters] for _ in range(ROUNDS)]
                found[title] = {
                    name: [round(statistics.median(times), 1) for times in zip(*seen, strict=True)]
                    for name, seen in zip(trees, zip(*rounds, strict=True), strict=True)
                }
                print(title, found[title], flush=True)
    RESULTS.write_text(json.dumps(found, indent=1) + "\n")


if __name__ == "__main__":
    main()
