"""An endurance test of a sharded cluster. Run it as `endurance.py SECONDS`.

Clients connect and disconnect, some abruptly, while shards and members are partitioned, frozen and
killed, and packets and disk operations are delayed. Some servers log to a full pipe. Afterward each
acknowledged document must exist exactly once, and no server may have leaked file descriptors,
connections or much memory. Run it with a low open-file limit (`ulimit -n 1024`).
"""

from __future__ import annotations

import contextlib
import itertools
import multiprocessing
import os
import random
import sys
import threading
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

from pymongo import MongoClient
from pymongo.errors import DuplicateKeyError, PyMongoError

from psdb.testing import ShardedCluster
from psdb.testing.faults import Fault
from support import processes
from support.waiting import wait_until

PROCESSES = 4
"""The number of client processes. Each has its own open-file limit."""
CLIENTS = 75
"""In each process."""
DOCUMENTS = 8
WAIT_SECONDS_MAX = 120.0
MEMORY_BYTES_MAX = 200 * 2**20
DESCRIPTORS_MORE_MAX = 60
"""The allowance for connections between servers, which stay pooled for a while."""
PAUSE_SECONDS_MAX = 20.0
"""A client's pause between two documents. The clients model people, not a benchmark."""
Client = MongoClient[dict[str, Any]]


class Visitors:
    """The clients of one process and their acknowledged writes."""

    def __init__(self, uri: str, first: int, over: Any) -> None:
        self.uri = uri
        self.over = over
        self.acknowledged: list[int] = []
        self._numbers = itertools.count(first, PROCESSES)

    def client(self) -> None:
        """Connect, work and disconnect repeatedly until the run ends."""
        while not self.over.is_set():
            client: Client = MongoClient(
                self.uri,
                maxPoolSize=2,
                socketTimeoutMS=10_000,
                heartbeatFrequencyMS=30_000,
                serverSelectionTimeoutMS=20_000,
                serverMonitoringMode=random.choice(["poll", "stream"]),
            )
            for _ in range(DOCUMENTS):
                self._insert(client, next(self._numbers))
                self.over.wait(random.uniform(0, PAUSE_SECONDS_MAX))
            with contextlib.suppress(PyMongoError):
                next(client.life.items.find({}, batch_size=2), None)  # the cursor is left open
            client.close()

    def _insert(self, client: Client, number: int) -> None:
        """Insert a document, retrying until it is acknowledged."""
        while not self.over.is_set():
            try:
                client.life.items.insert_one({"_id": number, "text": "x" * 500})
            except DuplicateKeyError:
                pass  # an earlier attempt succeeded
            except PyMongoError:
                time.sleep(2)
                continue
            self.acknowledged.append(number)
            return


def visit(uri: str, first: int, over: Any, answers: Any) -> None:
    """Run the clients of one process, then report their acknowledged writes."""
    visitors = Visitors(uri, first, over)
    threads = [threading.Thread(target=visitors.client, daemon=True) for _ in range(CLIENTS)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    answers.put(visitors.acknowledged)


def have_faults(cluster: ShardedCluster, seconds: float, seed: int) -> None:
    """Inject faults one after another for the given time."""
    rng, end = random.Random(seed), time.monotonic() + seconds
    while time.monotonic() < end:
        shard = rng.choice(list(cluster.shards))
        members = cluster.shards[shard]
        one = rng.choice(members)
        kinds: list[tuple[Callable[[], Fault], float]] = [
            (lambda members=members: cluster.partition(*([one] for one in members)), 60),  # type: ignore[misc]
            (lambda one=one: cluster.partition([one]), 60),  # type: ignore[misc]
            (lambda one=one: cluster.pause(one), 30),  # type: ignore[misc]
            (lambda shard=shard: cluster.kill_primary(shard), 20),  # type: ignore[misc]
            (lambda one=one: cluster.slow_disk(one, rng.randint(100, 1500)), 30),  # type: ignore[misc]
            (lambda: cluster.delay(100), 20),
        ]
        kind, seconds_max = rng.choice(kinds)
        fault, lasts = kind(), rng.uniform(seconds_max / 3, seconds_max)
        print(f"{time.strftime('%H:%M:%S')} {fault} for {lasts:.0f} s", flush=True)
        time.sleep(lasts)
        fault.end()
        time.sleep(rng.uniform(5, 15))
    cluster.end_faults()


def figures(address: str) -> tuple[int, int]:
    """Return a server's open descriptors and its memory."""
    client: Client = MongoClient(f"mongodb://{address}/?directConnection=true")
    pid = client.admin.command("serverStatus")["pid"]
    client.close()
    process = processes.inspect(pid)
    return process.num_fds(), process.memory_info().rss


def fill_log_pipe(cluster: ShardedCluster, address: str) -> None:
    """Restart a server with its log directed to a full pipe that stays open and is never read."""
    with MongoClient(address, directConnection=True) as client:
        process = processes.inspect(client.admin.command("serverStatus")["pid"])
    log = next(Path(file.path) for file in process.open_files() if file.fd == 2)
    log.unlink()
    os.mkfifo(log)
    pipe = os.open(log, os.O_RDWR | os.O_NONBLOCK)
    with contextlib.suppress(BlockingIOError):
        while True:
            os.write(pipe, bytes(4096))
    cluster.restart(address)


def live(seconds: float, seed: int) -> None:
    """Live a day."""
    with ShardedCluster(shards=2, replicas=3) as cluster:
        client = cluster.client()
        client.admin.command("shardCollection", "life.items", key={"_id": "hashed"})
        servers = [*cluster.routers, *cluster.members]
        for server in (*cluster.routers, *(members[0] for members in cluster.shards.values())):
            fill_log_pipe(cluster, server)
        before = {server: figures(server) for server in servers}
        apart = multiprocessing.get_context("spawn")
        over, answers = apart.Event(), apart.Queue()
        visits = [
            apart.Process(target=visit, args=(cluster.uri, first, over, answers), daemon=True)
            for first in range(PROCESSES)
        ]
        for process in visits:
            process.start()
        have_faults(cluster, seconds, seed)
        over.set()
        acknowledged = list(
            itertools.chain.from_iterable(answers.get(timeout=WAIT_SECONDS_MAX) for _ in visits)
        )
        for shard in cluster.shards:
            cluster.wait_for_primary(shard)
        found = sorted(row["_id"] for row in client.life.items.find({}, {"_id": 1}))
        assert len(set(found)) == len(found), "a document is there twice"
        missing = set(acknowledged) - set(found)
        assert not missing, f"{len(missing)} acknowledged documents are gone"
        client.close()
        for server in servers:
            limit = before[server][0] + DESCRIPTORS_MORE_MAX
            wait_until(
                lambda server=server, limit=limit: figures(server)[0] <= limit,
                f"{server} closes its connections",
                seconds=WAIT_SECONDS_MAX,
                interval=0.5,
                strict=True,
            )
            print(f"{server}: (descriptors, bytes) {before[server]} -> {figures(server)}")
            assert figures(server)[1] < before[server][1] + MEMORY_BYTES_MAX
        print(f"{len(found)} documents, {len(acknowledged)} acknowledged", flush=True)


if __name__ == "__main__":
    live(float(sys.argv[1]), int(sys.argv[2]) if len(sys.argv) > 2 else 1)
