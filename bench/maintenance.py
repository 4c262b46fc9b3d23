"""The time and memory of maintenance operations on a collection much larger than the cache.

    python bench/maintenance.py [--documents 1000000] [--only replica-set|cluster]

The data is that of `large.py`, and each server has a cache of 256 MB. Memory is the peak anonymous
memory of the largest process that takes part, server or tool, sampled ten times a second.
"""

from __future__ import annotations

import argparse
import shutil
import signal
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any

from bson import MinKey
from large import PORTS, batches, create_indexes, descendants, memory_mb
from pymongo import MongoClient

PSDB = str(Path(sys.executable).with_name("psdb"))
CACHE = "--cacheSizeMB=256"


class Session:
    """The processes that are running, and the rows measured on them."""

    def __init__(self) -> None:
        self.rows: dict[str, dict[str, float]] = {}
        self._processes: list[subprocess.Popen[bytes]] = []

    def run(self, *arguments: Any) -> None:
        process = self._start(arguments)
        if process.wait():
            raise SystemExit(f"psdb {arguments[0]} ended with {process.returncode}")

    @contextmanager
    def server(self, port: int, *arguments: Any) -> Iterator[MongoClient[Any]]:
        process = self._start((*arguments, "--port", port, CACHE))
        patience = {"serverSelectionTimeoutMS": 1_800_000, "connectTimeoutMS": 1_800_000}
        try:
            with MongoClient("127.0.0.1", port, directConnection=True, **patience) as client:
                yield client
        finally:
            process.send_signal(signal.SIGTERM)
            process.wait()

    def _start(self, arguments: tuple[Any, ...]) -> subprocess.Popen[bytes]:
        process = subprocess.Popen([PSDB, *map(str, arguments)], stdout=subprocess.DEVNULL)
        self._processes.append(process)
        return process

    @contextmanager
    def measuring(self, row: str) -> Iterator[None]:
        samples, done = [0.0], threading.Event()

        def sample() -> None:
            while not done.wait(0.1):
                with suppress(OSError):  # a process has just ended
                    pids = [pid for each in self._processes for pid in descendants(each)]
                    samples.extend(memory_mb([pid]) for pid in pids)

        threading.Thread(target=sample, daemon=True).start()
        began = time.monotonic()
        try:
            yield
        finally:
            done.set()
        self.rows[row] = {"seconds": time.monotonic() - began, "peakMB": max(samples)}
        print(f"| {row} | {self.rows[row]['seconds']:.1f} | {max(samples):.0f} |", flush=True)


def wait_until(condition: Callable[[], Any]) -> None:
    while not condition():
        time.sleep(0.1)


def check(is_right: bool, what: str) -> None:
    if not is_right:
        raise SystemExit(f"{what} gave a wrong result")


def load(client: MongoClient[Any], total: int, *, unique: bool) -> None:
    create_indexes(client.net.events, unique=unique)
    for batch in batches(total, seed=1):
        client.net.events.insert_many(batch)


def replica_set(session: Session, directory: Path, total: int) -> None:
    first, second = PORTS.reserve(), PORTS.reserve()
    member = ("shardsvr", "--replSet=rs0", "--dbpath")
    members = [{"_id": 0, "host": f"127.0.0.1:{first}"}]
    with session.server(first, *member, directory / "first") as client:
        client.admin.command("replSetInitiate", {"_id": "rs0", "members": members})
        wait_until(lambda: client.admin.command("hello")["isWritablePrimary"])
        load(client, total, unique=True)
        with session.measuring("`validate`"):
            check(client.net.command("validate", "events", full=True)["valid"], "validate")
        client.net.events.update_many({"_id": {"$mod": [20, 0]}}, {"$inc": {"hits": 1}})
        with session.measuring("`compact`"):
            client.net.command("compact", "events", force=True)
        with session.measuring("`psdb backup` of a running server"):
            session.run("backup", "--uri", f"mongodb://127.0.0.1:{first}", directory / "backup")
        members.append({"_id": 1, "host": f"127.0.0.1:{second}", "priority": 0, "votes": 0})
        with (
            session.server(second, *member, directory / "second") as joining,
            session.measuring("Initial sync"),
        ):
            config = client.admin.command("replSetGetConfig")["config"]
            config |= {"members": members, "version": config["version"] + 1}
            client.admin.command("replSetReconfig", config)
            wait_until(lambda: joining.admin.command("hello").get("secondary"))
            wait_until(lambda: joining.net.events.estimated_document_count() == total)
    shutil.rmtree(directory / "first")
    shutil.rmtree(directory / "second")


def offline(session: Session, directory: Path, total: int) -> None:
    restored = directory / "restored"
    with session.measuring("`psdb restore`"):
        session.run("restore", directory / "backup", "--dbpath", restored)
    shutil.rmtree(directory / "backup")
    with session.measuring("`psdb backup` of a stopped server"):
        session.run("backup", "--dbpath", restored, directory / "backup")
    damaged = max(restored.glob("**/data/**/*.json*"), key=lambda path: path.stat().st_size)
    with damaged.open("r+b") as file:
        file.seek(damaged.stat().st_size // 2)
        file.write(b"#" * 20)
    with session.measuring("`psdb repair` of a damaged data file"):
        session.run("repair", restored)
    with (
        session.measuring("Startup without derived files"),
        session.server(PORTS.reserve(), "shardsvr", "--dbpath", restored) as client,
    ):
        check(total - 2 <= client.net.events.estimated_document_count() <= total, "repair")


def cluster(session: Session, directory: Path, total: int) -> None:
    with session.server(PORTS.reserve(), "up", "--shards=2", "--dbpath", directory) as client:
        client.admin.command("balancerStop")
        client.admin.command("shardCollection", "net.events", key={"_id": 1})
        load(client, total, unique=False)
        owner = client.config.databases.find_one({"_id": "net"})["primary"]
        other = client.config.shards.find_one({"_id": {"$ne": owner}})["_id"]
        with session.measuring("Migration of a range of 128 MB"):
            options = {"min": {"_id": MinKey()}, "toShard": other, "waitForDelete": True}
            client.admin.command("moveRange", "net.events", **options)
        check(client.net.events.count_documents({}) == total, "the migration")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--documents", type=int, default=1_000_000)
    parser.add_argument("--only", choices=("replica-set", "cluster"))
    options = parser.parse_args()
    session = Session()
    print("| Operation | Time, s | Peak memory, MB |\n|---|--:|--:|")
    with tempfile.TemporaryDirectory(prefix="maintenance-") as directory:
        if options.only != "cluster":
            replica_set(session, Path(directory), options.documents)
            offline(session, Path(directory), options.documents)
        if options.only != "replica-set":
            cluster(session, Path(directory, "cluster"), options.documents)


if __name__ == "__main__":
    main()
