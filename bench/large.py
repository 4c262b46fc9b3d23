"""A collection much larger than the cache, on PSDB and on a release build of MongoDB in turn.

    python bench/large.py [--mongod PATH] [--documents 1000000]

Both run as one-member replica sets. PSDB has a cache of 256 MB. MongoDB has 1 GB, because with less
its load takes many times as long. Without `--mongod`, only PSDB runs. The operating system's page
cache stays warm for both. Memory is the anonymous memory of all server processes, sampled five
times a second.
"""

from __future__ import annotations

import argparse
import datetime
import os
import random
import signal
import socket
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import suppress
from pathlib import Path
from typing import Any

import bson
from bson.raw_bson import RawBSONDocument
from pymongo import MongoClient, UpdateOne
from pymongo.collection import Collection
from sides import cpu_seconds

from psdb.launch.ports import Ports

PSDB = str(Path(sys.executable).with_name("psdb"))
BATCH = 5000
WORDS = [
    f"{a}{b}{c}"
    for a in ("ka", "lo", "mi", "ne", "ru", "sa", "ti", "vo")
    for b in ("ban", "dor", "fel", "gim", "hut")
    for c in ("", "a", "en", "is", "ol")
]
START = datetime.datetime(2024, 1, 1, tzinfo=datetime.UTC)
REPORT = [
    {"$group": {"_id": "$kind", "rx": {"$sum": "$stats.rx"}, "hits": {"$sum": "$hits"}}},
    {"$sort": {"_id": 1}},
]
PORTS = Ports()


def batches(total: int, seed: int) -> Iterator[list[RawBSONDocument]]:
    """Yield the events of network devices, 400 bytes each."""
    rng = random.Random(seed)
    texts = [(rng.sample(WORDS, 2), " ".join(rng.choices(WORDS, k=30))) for _ in range(20_000)]

    def event(n: int) -> dict[str, Any]:
        tags, message = rng.choice(texts)
        rx, tx, level = rng.getrandbits(30), rng.getrandbits(30), round(rng.uniform(-90, -30), 1)
        return {
            "_id": n,
            "key": f"{n * 2654435761 % 2**32:08x}-{n:x}",
            "device": rng.randrange(total // 100),
            "at": START + datetime.timedelta(seconds=n * 3),
            "kind": rng.choice(("connect", "roam", "alarm", "leave")),
            "tags": tags,
            "hits": 0,
            "stats": {"rx": rx, "tx": tx, "signal": level},
            "message": message,
        }

    for first in range(0, total, BATCH):
        numbers = range(first, min(first + BATCH, total))
        yield [RawBSONDocument(bson.encode(event(n))) for n in numbers]


def descendants(process: subprocess.Popen[bytes]) -> list[int]:
    """Return the ids of a running process and of all processes below it."""
    found = [] if process.returncode is not None else [process.pid]
    for pid in found:
        for children in Path(f"/proc/{pid}").glob("task/*/children"):
            found += map(int, children.read_text().split())
    return found


def total_of(pids: list[int], file: str, field: str) -> int:
    """Return the sum of a field of /proc/PID/FILE over some processes."""
    texts = [Path(f"/proc/{pid}/{file}").read_text() for pid in pids]
    lines = [line for text in texts for line in text.splitlines() if line.startswith(field)]
    return sum(int(line.split()[1]) for line in lines)


def memory_mb(pids: list[int]) -> float:
    return total_of(pids, "smaps_rollup", "Pss_Anon:") / 1024


def create_indexes(events: Collection[Any], *, unique: bool = True) -> None:
    events.create_index("key", unique=unique)
    events.create_index([("device", 1), ("at", -1)])
    events.create_index("tags")


class Server:
    """A server process that can be stopped and started, with the rows measured on it."""

    def __init__(self, command: list[str], directory: str) -> None:
        self.port, self.directory = PORTS.reserve(), Path(directory)
        self._command = [*command, "--port", str(self.port), "--dbpath", directory]
        self.rows: dict[str, float] = {}
        self.cpu: dict[str, float] = {}
        self.peak_mb = 0.0

    def start(self, *, initiate: bool = False) -> None:
        """Return once a primary has answered a query by a secondary index."""
        self.process = subprocess.Popen(
            self._command, stdout=subprocess.DEVNULL, start_new_session=True
        )
        threading.Thread(target=self._sample, args=(self.process,), daemon=True).start()
        while True:
            with socket.socket() as probe:
                if probe.connect_ex(("127.0.0.1", self.port)) == 0:
                    break
            if self.process.poll() is not None:
                raise SystemExit(f"{self._command[0]} ended with {self.process.returncode}")
            time.sleep(0.02)
        patience = {"serverSelectionTimeoutMS": 1_800_000, "connectTimeoutMS": 1_800_000}
        self.client: MongoClient[Any] = MongoClient(
            "127.0.0.1", self.port, directConnection=True, **patience
        )
        if initiate:
            members = [{"_id": 0, "host": f"127.0.0.1:{self.port}"}]
            self.client.admin.command("replSetInitiate", {"_id": "rs0", "members": members})
        while not self.client.admin.command("hello")["isWritablePrimary"]:
            time.sleep(0.02)
        self.events = self.client.net.events
        self.events.find_one({"device": 1})

    def stop(self, how: signal.Signals) -> None:
        self.client.close()
        # PSDB's member is a descendant in a session of its own, and would stop cleanly.
        for pid in self._pids()[: None if how == signal.SIGKILL else 1][::-1]:
            with suppress(ProcessLookupError):
                os.kill(pid, how)
        self.process.wait()
        time.sleep(0.5)

    def _sample(self, process: subprocess.Popen[bytes]) -> None:
        while process.returncode is None:
            with suppress(OSError):  # a process has just ended
                self.peak_mb = max(self.peak_mb, self.memory_mb())
            time.sleep(0.2)

    def _pids(self) -> list[int]:
        return descendants(self.process)

    def total(self, file: str, field: str) -> int:
        return total_of(self._pids(), file, field)

    def memory_mb(self) -> float:
        return memory_mb(self._pids())

    def measure(self, row: str, work: Callable[[], Any], count: int = 1) -> None:
        """Add the mean time of some calls to a row, in the unit that ends its name."""
        scale = (1000 if row.endswith(", ms") else 1) / count
        began, used = time.monotonic(), sum(map(cpu_seconds, self._pids()))
        for _ in range(count):
            work()
        self.rows[row] = self.rows.get(row, 0) + (time.monotonic() - began) * scale
        used = sum(map(cpu_seconds, self._pids())) - used
        self.cpu[row] = self.cpu.get(row, 0) + used * scale


def run(server: Server, total: int, seed: int) -> list[Any]:
    """Measure all rows, and return the final report."""
    rng, rows, measure = random.Random(seed), server.rows, server.measure
    create_indexes(server.events)
    for batch in batches(total, seed):
        measure("Load, s", lambda batch=batch: server.events.insert_many(batch))
    rows["Memory after the load, MB"] = server.memory_mb()
    measure("Build an index, s", lambda: server.events.create_index([("kind", 1), ("stats.rx", 1)]))
    server.stop(signal.SIGTERM)
    files = [path for path in server.directory.rglob("*") if path.is_file()]
    rows["Disk, MB"] = sum(path.stat().st_blocks * 512 for path in files) / 2**20
    measure("Restart, s", server.start)
    rows["Memory after the restart, MB"] = server.memory_mb()
    events = server.events

    def latest() -> None:
        list(events.find({"device": rng.randrange(total // 100)}).sort("at", -1).limit(20))

    def update() -> None:
        ids = [rng.randrange(total) for _ in range(100)]
        events.bulk_write([UpdateOne({"_id": one}, {"$inc": {"hits": 1}}) for one in ids])

    measure("Find by `_id`, ms", lambda: events.find_one({"_id": rng.randrange(total)}), 3000)
    measure("Latest 20 of a device, ms", latest, 1000)
    written = server.total("io", "write_bytes:")
    measure("100 scattered updates, ms", update, 300)
    server.client.admin.command("fsync")
    rows["Written for 30,000 updates, MB"] = (server.total("io", "write_bytes:") - written) / 2**20
    measure("`$group`, first run, s", lambda: list(events.aggregate(REPORT)))
    measure("`$group`, second run, s", lambda: list(events.aggregate(REPORT)))
    oldest = {"_id": {"$lt": total // 20}}
    measure("Delete the oldest twentieth, s", lambda: events.delete_many(oldest))
    rows["Memory at the end, MB"] = server.memory_mb()
    server.stop(signal.SIGKILL)
    measure("Restart after a crash, s", server.start)
    report = list(server.events.aggregate(REPORT))
    rows["Peak memory, MB"] = server.peak_mb
    return report


def show(servers: dict[str, Server]) -> None:
    print("| | " + " | ".join(f"{name} (server CPU)" for name in servers) + " | Ratio |")
    print("|---|" + "--:|" * (len(servers) + 1))
    ours, theirs = servers["PSDB"], servers.get("MongoDB")
    for row, value in ours.rows.items():
        cells = [
            f"{one.rows[row]:.4g}" + (f" ({one.cpu[row]:.4g})" if row in one.cpu else "")
            for one in servers.values()
        ]
        ratio = "" if theirs is None else f"{value / theirs.rows[row]:.2f}"
        print(f"| {row} | {' | '.join(cells)} | {ratio} |")


def compare(
    psdb: str, mongod: Path | None, documents: int, seed: int = 1, keep: Path | None = None
) -> dict[str, dict[str, float]]:
    """Print and return the rows of each server."""
    commands = {"PSDB": [psdb, "up", "--replset=rs0", "--replicas=1", "--cacheSizeMB=256"]}
    if mongod:
        flags = ["--replSet=rs0", "--wiredTigerCacheSizeGB=1", "--nounixsocket"]
        commands["MongoDB"] = [str(mongod), *flags]
    servers, reports = {}, []
    for name, command in commands.items():
        with tempfile.TemporaryDirectory(prefix="large-") as directory:
            server = servers[name] = Server(command, directory)
            server.start(initiate=name == "MongoDB")
            try:
                reports.append(run(server, documents, seed))
            finally:
                server.stop(signal.SIGTERM)
            if name == "PSDB" and keep:
                Path(directory).rename(keep)
    show(servers)
    if reports[0] != reports[-1]:
        raise SystemExit("the servers' final reports differ")
    return {name: server.rows for name, server in servers.items()}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--psdb", default=PSDB)
    parser.add_argument("--mongod", type=Path)
    parser.add_argument("--documents", type=int, default=1_000_000)
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--keep", type=Path, help="move PSDB's data directory here at the end")
    compare(**vars(parser.parse_args()))


if __name__ == "__main__":
    main()
