"""The start time of `psdb.open` against that of mongod, and `restore` against inserting again.

    .venv/bin/python bench/open_and_restore.py [--mongod PATH] [--runs N]

Every start is measured in a new Python process, from before its first import to its first
acknowledged write. The servers take turns, and each figure is a median.
"""

from __future__ import annotations

import argparse
import shutil
import socket
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from statistics import median
from typing import Any, Final

from psdb.testing import ReplicaSet, ShardedCluster, Standalone

DOCUMENTS: Final = 10_000
_PSDB: Final = """
import sys, time
began = time.perf_counter()
import psdb
with psdb.open({path}) as client:
    client.shop.items.insert_one({{}})
    print(time.perf_counter() - began)
"""
_MONGOD: Final = """
import sys, time
began = time.perf_counter()
import socket, subprocess
directory, port, program = sys.argv[1:]
server = subprocess.Popen(
    [program, "--replSet=rs", "--nounixsocket", "--dbpath", directory, "--port", port],
    stdout=subprocess.DEVNULL,
)
try:
    import pymongo  # while the server starts, as in psdb.open
    while socket.socket().connect_ex(("127.0.0.1", int(port))) and server.poll() is None:
        time.sleep(0.005)
    client = pymongo.MongoClient("127.0.0.1", int(port), directConnection=True)
    members = [{"_id": 0, "host": "127.0.0.1:" + port}]
    client.admin.command("replSetInitiate", {"_id": "rs", "members": members})
    while not client.admin.command("hello")["isWritablePrimary"]:
        time.sleep(0.005)
    client.shop.items.insert_one({})
    print(time.perf_counter() - began)
finally:
    server.kill()
    server.wait()
"""


def start_seconds(script: str, mongod: str | None) -> float:
    with socket.create_server(("127.0.0.1", 0)) as free:
        port = free.getsockname()[1]
    with tempfile.TemporaryDirectory() as directory:
        command = [sys.executable, "-c", script, directory, str(port), str(mongod)]
        return float(subprocess.check_output(command))


def compare_starts(mongod: str | None, runs: int) -> None:
    scripts = {
        "`psdb.open()`": _PSDB.format(path=""),
        "`psdb.open(path)`, new directory": _PSDB.format(path="sys.argv[1]"),
    }
    if mongod is not None:
        version = subprocess.check_output([mongod, "--version"], text=True).split()[2]
        scripts[f"`mongod` {version.removeprefix('v')}, one-member replica set"] = _MONGOD
    rounds = [[start_seconds(script, mongod) for script in scripts.values()] for _ in range(runs)]
    print("| Server | First acknowledged write |\n|---|---:|")
    for name, seconds in zip(scripts, zip(*rounds, strict=True), strict=True):
        print(f"| {name} | {median(seconds):.2f} s |")


def milliseconds(work: Callable[..., object], *arguments: Any) -> float:
    began = time.perf_counter()
    work(*arguments)
    return (time.perf_counter() - began) * 1000


def restore_row(deployment: Standalone | ReplicaSet | ShardedCluster, runs: int) -> str:
    """Time `insert_many` into an empty collection, and `restore` after ten mixed changes."""
    items = deployment.client().shop.items
    seed = [{"_id": n, "name": f"item {n}", "stock": n % 7} for n in range(DOCUMENTS)]
    inserts, restores = [], []
    for _ in range(runs):
        items.drop()
        items.create_index("name")
        inserts.append(milliseconds(items.insert_many, seed))
    snapshot = deployment.snapshot()
    for run in range(runs):
        for number in range(6):
            items.update_one({"_id": 1000 * number + run}, {"$inc": {"stock": 1}})
        items.delete_many({"_id": {"$in": [7000 + run, 8000 + run]}})
        items.insert_many([{}, {}])
        restores.append(milliseconds(deployment.restore, snapshot))
    assert list(items.find(sort=[("_id", 1)])) == seed
    insert, restore = median(inserts), median(restores)
    return f"{insert:.0f} ms | {restore:.1f} ms | {insert / restore:.0f}"


def compare_restores(runs: int) -> None:
    print("| Deployment | `insert_many` | `restore` | Ratio |\n|---|---:|---:|---:|")
    for kind in (Standalone, ReplicaSet, ShardedCluster):
        with kind() as deployment:
            print(f"| `{kind.__name__}()` | {restore_row(deployment, runs)} |", flush=True)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--mongod", default=shutil.which("mongod"), help="MongoDB's mongod")
    parser.add_argument("--runs", type=int, default=9)
    parser.add_argument("--only", choices=("open", "restore"))
    options = parser.parse_args()
    if options.only != "restore":
        compare_starts(options.mongod, options.runs)
        print()
    if options.only != "open":
        compare_restores(options.runs)


if __name__ == "__main__":
    main()
