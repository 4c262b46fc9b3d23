"""The delay of clients while a cluster of two shards is backed up during a drain.

    .venv/bin/python bench/backup.py [--documents 100000] [--replicas 1]

Three clients read, insert and update throughout. The balancer drains one shard, and `psdb backup`
runs again and again during every second period, so that the two rows differ only by the backups.
The last backup of the drain is restored, and must have every document.
"""

from __future__ import annotations

import argparse
import itertools
import shutil
import statistics
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from pymongo import MongoClient

PSDB = str(Path(sys.executable).with_name("psdb"))
PAUSE_SECONDS = 0.005
Span = tuple[float, float]


@contextmanager
def cluster(dbpath: Path, replicas: int) -> Iterator[str]:
    """Run `psdb up`, and yield its connection string."""
    flags = ["--shards=2", f"--replicas={replicas}", "--port=0", f"--dbpath={dbpath}"]
    with subprocess.Popen([PSDB, "up", *flags], stdout=subprocess.PIPE, text=True) as process:
        try:
            assert process.stdout is not None
            yield next(line for line in process.stdout if "is ready" in line).split()[-1]
        finally:
            process.terminate()


def load(client: MongoClient[Any], documents: int) -> None:
    """Give the second shard all documents, in chunks that the drain moves one at a time."""
    client.admin.command("enableSharding", "shop", primaryShard="shard0")
    client.admin.command("balancerStop")
    client.admin.command("shardCollection", "shop.orders", key={"_id": 1})
    client.admin.command("moveChunk", "shop.orders", find={"_id": 0}, to="shard1")
    for middle in range(0, documents, max(1, documents // 20)):
        client.admin.command("split", "shop.orders", middle={"_id": middle})
    client.shop.orders.insert_many({"_id": n, "n": 0, "text": "x" * 400} for n in range(documents))


def repeat(request: Callable[[int], object], is_over: threading.Event) -> list[Span]:
    """Send requests until the stop signal, and return their start and end times."""
    spans = []
    for number in itertools.count(1):
        began = time.monotonic()
        request(number)
        spans.append((began, time.monotonic()))
        if is_over.wait(PAUSE_SECONDS):
            break
    return spans


def back_up_during_drain(client: MongoClient[Any], uri: str, target: Path) -> list[Span]:
    """Drain the second shard, and return when each backup ran."""
    backups: list[Span] = []
    client.admin.command("removeShard", "shard1")
    client.admin.command("balancerStart")
    while client.config.chunks.count_documents({"shard": "shard1"}):
        shutil.rmtree(target, ignore_errors=True)
        began = time.monotonic()
        subprocess.run(
            [PSDB, "backup", target, "--uri", uri], check=True, stdout=subprocess.DEVNULL
        )
        backups.append((began, time.monotonic()))
        time.sleep(backups[-1][1] - began)
    return backups


def report(requests: list[Span], backups: list[Span]) -> None:
    rows: dict[str, list[float]] = {"Drain alone": [], "Drain and backup": []}
    for began, ended in requests:
        overlaps = any(began < end and start < ended for start, end in backups)
        rows["Drain and backup" if overlaps else "Drain alone"].append((ended - began) * 1000)
    print("| During | Requests | Median, ms | 99 %, ms | Longest, ms |\n|---|--:|--:|--:|--:|")
    for name, times in rows.items():
        cuts = statistics.quantiles(times, n=100, method="inclusive")
        print(f"| {name} | {len(times)} | {cuts[49]:.1f} | {cuts[98]:.0f} | {max(times):.0f} |")
    seconds = statistics.median(end - start for start, end in backups)
    print(f"{len(backups)} backups, with a median of {seconds:.1f} s")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--documents", type=int, default=100_000)
    parser.add_argument("--replicas", type=int, default=1)
    options = parser.parse_args()
    total, is_over = options.documents, threading.Event()
    with tempfile.TemporaryDirectory(prefix="backup-") as directory:
        root = Path(directory)
        with cluster(root / "data", options.replicas) as uri, MongoClient[Any](uri) as client:
            load(client, total)
            orders = client.shop.orders
            clients: list[Callable[[int], object]] = [
                lambda n: orders.find_one({"_id": n * 7919 % total}),
                lambda n: orders.update_one({"_id": n * 104_729 % total}, {"$inc": {"n": 1}}),
                lambda n: orders.insert_one({"_id": -n}),
            ]
            with ThreadPoolExecutor() as pool:
                running = [pool.submit(repeat, request, is_over) for request in clients]
                try:
                    backups = back_up_during_drain(client, uri, root / "backup")
                finally:
                    is_over.set()
            report([span for one in running for span in one.result()], backups)
        restore = [PSDB, "restore", str(root / "backup"), f"--dbpath={root / 'restored'}"]
        subprocess.run(restore, check=True, stdout=subprocess.DEVNULL)
        with cluster(root / "restored", options.replicas) as uri, MongoClient[Any](uri) as client:
            if client.shop.orders.count_documents({"_id": {"$gte": 0}}) != total:
                raise SystemExit("the restored cluster lacks documents")


if __name__ == "__main__":
    main()
