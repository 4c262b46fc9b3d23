"""Every way in which many documents come in, beside another work tree.

    .venv/bin/python bench/bulk.py NAME=TREE

TREE has its own `.venv`, and is measured in turns. Results: `bench/bulk.json`, microseconds a
document that the client waits, and that all processes of the cluster work.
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

from against import processor_seconds  # noqa: E402

from e2e.cluster.up import Cluster  # noqa: E402

RESULTS = Path(__file__).with_suffix(".json")
DOCUMENTS = 30_000
ROUNDS = 9
INSTALLING = "Installing a snapshot"
ROWS = [
    {"_id": n, "k": n * 7919 % 10_007, "name": f"customer {n}", "tags": [n % 5, n % 7]}
    for n in range(1, DOCUMENTS + 1)
]
RESTORE = shutil.which("mongorestore") or shutil.which("mongorestore", path=ROOT / ".tools/bin")
Load = Callable[[Cluster, Any], Callable[[], Any]]
"""Gets a collection ready, and returns what is timed."""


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
    words = [str(RESTORE), "--uri", cluster.uri, "-d", c.database.name, "-c", c.name, str(path)]
    return partial(subprocess.run, words, check=True, capture_output=True)


def import_(cluster: Cluster, c: Any) -> Callable[[], Any]:
    path = cluster.dbpath.with_suffix(".jsonl")
    path.write_text("".join(json.dumps(row) + "\n" for row in ROWS))
    words = [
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
    return partial(subprocess.run, words, check=True, capture_output=True, cwd=cluster.checkout)


def catch_up(cluster: Cluster, c: Any, noise: int = 0) -> Callable[[], Any]:
    """Have a secondary miss the documents; it has applied them when all confirm one more."""
    members = cluster.addresses("rs0")
    behind = next(one for one in members if one != cluster.primary(members))
    cluster.signal(behind, signal.SIGSTOP)
    for _ in range(noise):
        c.database.get_collection("noise", write_concern=WriteConcern(2)).insert_one({})
    c.with_options(write_concern=WriteConcern(2)).insert_many(ROWS[1:])

    def come_back() -> None:
        cluster.signal(behind, signal.SIGCONT)
        c.with_options(write_concern=WriteConcern(3)).insert_one(ROWS[0])

    return come_back


def sync_files(cluster: Cluster, c: Any) -> Callable[[], Any]:
    """Have a secondary miss more than the log keeps, so that it gets the data files."""
    time.sleep(10)  # so long a primary keeps the log behind the files that it has sent last
    come_back = catch_up(cluster, c, noise=300)  # more than it sends without an answer
    c.database.client.admin.command("fsync")

    def installed() -> int:
        return sum(log.read_text().count(INSTALLING) for log in cluster.dbpath.glob("*.log"))

    def by_files(before: int = installed()) -> None:
        come_back()
        assert installed() > before, "it came another way"

    return by_files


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
    ("--replset", "rs0", "--replicas", "3"): {"a member catches up": catch_up},
    ("--replset", "rs0", "--replicas", "3", "--oplogSize", "1"): {"initial sync": sync_files},
    # The migration is first: after the hashed load it takes several times as long.
    ("--shards", "2"): {"a migration": migrate, "`insert_many`, hashed": insert_hashed},
}


def measure(cluster: Cluster, load: Load) -> tuple[float, float]:
    """Return the microseconds a document that were waited, and worked."""
    client, pids = cluster.client(), cluster.tree()
    c = client.bench.c
    work = load(cluster, c)
    began, worked = time.perf_counter(), sum(map(processor_seconds, pids))
    work()
    seconds = time.perf_counter() - began, sum(map(processor_seconds, pids)) - worked
    assert c.count_documents({}) == DOCUMENTS
    client.drop_database("bench")
    client.close()
    return seconds[0] / DOCUMENTS * 1e6, seconds[1] / DOCUMENTS * 1e6


def main() -> None:
    """Measure in turns, and write the medians."""
    trees = {"PSDB": str(ROOT)} | dict(one.split("=") for one in sys.argv[1:])
    found: dict[str, dict[str, list[float]]] = {}
    for flags, loads in LOADS.items():
        with ExitStack() as stack:
            folder = Path(stack.enter_context(tempfile.TemporaryDirectory()))
            clusters = [
                stack.enter_context(
                    Cluster(
                        folder / name,
                        *(one.format(folder / name) for one in flags),
                        checkout=Path(tree),
                    )
                )
                for name, tree in trees.items()
            ]
            for what, load in loads.items():
                rounds = [[measure(one, load) for one in clusters] for _ in range(ROUNDS)]
                found[what] = {
                    name: [round(statistics.median(times), 1) for times in zip(*seen, strict=True)]
                    for name, seen in zip(trees, zip(*rounds, strict=True), strict=True)
                }
                print(what, found[what], flush=True)
    RESULTS.write_text(json.dumps(found, indent=1) + "\n")


if __name__ == "__main__":
    main()
