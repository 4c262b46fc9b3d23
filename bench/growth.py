"""What a cluster gains when its shards double, and what the doubling costs, beside MongoDB.

A collection starts on one shard, and each step moves half of every shard's data to a new one. The
figure of a request is the CPU time of the busiest shard, which limits a cluster whose servers have
their own cores. It is the median of three rounds, without the idle use. Needs Linux.
"""

from __future__ import annotations

import argparse
import json
import random
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from datetime import UTC, datetime, timedelta
from functools import partial
from pathlib import Path
from typing import Any

from bson import Int64, MaxKey
from deployments import MongoServers, find_mongod
from pymongo import MongoClient
from pymongo.collection import Collection

USERS, KINDS, BATCH = 20_000, 40, 5000
START = datetime(2026, 1, 1, tzinfo=UTC)
TOTAL = {"sum": {"$sum": "$amount"}}
JOIN = [
    {"$lookup": {"from": "users", "localField": "user", "foreignField": "_id", "as": "u"}},
    {"$group": {"_id": {"$first": "$u.country"}, "n": {"$sum": 1}}},
    {"$sort": {"_id": 1}},
]
BY_KIND = [{"$group": {"_id": "$kind", **TOTAL}}, {"$sort": {"_id": 1}}]
TOP_USERS = [
    {"$group": {"_id": "$user", **TOTAL}},
    {"$sort": {"sum": -1, "_id": 1}},
    {"$limit": 10},
]


def _latest(events: Collection, query: dict[str, int], count: int) -> list[int]:
    return [event["n"] for event in events.find(query).sort("at", -1).limit(count)]


def _user(draw: int) -> dict[str, int]:
    """Return one of 500 active users, who are spread over the ranges of either kind of key."""
    return {"user": draw % 500 * (USERS // 500)}


REQUESTS: dict[str, tuple[int, Callable[[Collection, int], Any]]] = {
    "Find by shard key": (1000, lambda c, n: _latest(c, _user(n), 5)),
    "Update by shard key": (
        500,
        lambda c, n: c.update_one(_user(n), {"$inc": {"seen": 1}}).modified_count,
    ),
    "`$group` of all": (3, lambda c, _: list(c.aggregate(BY_KIND))),
    "Top users": (2, lambda c, _: list(c.aggregate(TOP_USERS))),
    "Join, then `$group`": (
        2,
        lambda c, n: list(
            c.aggregate([{"$match": {"kind": n % KINDS, "amount": {"$lt": 200}}}, *JOIN])
        ),
    ),
    "Scan for rare values": (
        3,
        lambda c, n: sorted(e["n"] for e in c.find({"amount": n, "tags": "t7"})),
    ),
    "Count by an index": (40, lambda c, n: c.count_documents({"kind": n % KINDS})),
    "Latest 20 of all": (150, lambda c, n: _latest(c, {"kind": n % KINDS}, 20)),
}
"""The repetitions in a round, and the request for a random number below 1000."""
SCALING = list(REQUESTS)[:6]
"""The others cost a shard about the same at any size."""


class GrowingCluster:
    """A router, a config server and single-member shards, started from a `mongod` program."""

    def __init__(self, mongod: Path, stack: ExitStack, *, ranged: bool) -> None:
        directory = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        self._servers = servers = MongoServers(mongod, directory, stack, None)
        config = servers.replica_set("config", 1, "--configsvr")
        router = servers.start(mongod.with_name("mongos"), "--configdb", f"config/{config}")
        client = stack.enter_context(MongoClient(router, serverSelectionTimeoutMS=120_000))
        self.events, self._command = client.growth.events, client.admin.command
        self._ranged, self._idle, self.shards = ranged, {}, 0
        self.add_shards(1)
        self._command("balancerStop")

    def add_shards(self, count: int) -> None:
        for name in [f"s{self.shards + n}" for n in range(count)]:
            hosts = self._servers.replica_set(name, 1, "--shardsvr", "--wiredTigerCacheSizeGB", "1")
            self._command("addShard", f"{name}/{hosts}")
        self.shards += count

    def cost(self, work: Callable[[], Any]) -> tuple[Any, list[float]]:
        """Return the result, and the CPU seconds of the config server, router and each shard."""
        before, began = {pid: _cpu(pid) for pid in self._servers.pids}, time.monotonic()
        result = work()
        elapsed = time.monotonic() - began
        used = [_cpu(pid) - at - self._idle.get(pid, 0) * elapsed for pid, at in before.items()]
        return result, [max(seconds, 0.001) for seconds in used]

    def peak_mb(self) -> int:
        """Return the most resident memory that any server has had. A shard's cache is 1 GB."""
        texts = [Path(f"/proc/{pid}/status").read_text() for pid in self._servers.pids]
        return max(int(text.split("VmHWM:")[1].split()[0]) for text in texts) // 1024

    def come_to_rest(self) -> None:
        """Wait for checkpoints, and measure the idle use."""
        self._idle = {}
        for _ in range(30):
            if max(used := self.cost(partial(time.sleep, 2))[1]) < 0.08:
                break
        self._idle = {pid: each / 2 for pid, each in zip(self._servers.pids, used, strict=True)}

    def load(self, documents: int) -> None:
        rng, events = random.Random(1), self.events
        hashed = {"key": {"user": "hashed"}, "numInitialChunks": 1}
        options = {"key": {"user": 1}} if self._ranged else hashed
        self._command("shardCollection", events.full_name, **options)
        for field in ("user", "kind"):
            events.create_index([(field, 1), ("at", -1)])
        events.database.users.insert_many({"_id": n, "country": n % 30} for n in range(USERS))
        for first in range(0, documents, BATCH):
            events.insert_many([_event(n, rng) for n in range(first, first + BATCH)], ordered=False)

    def spread(self, *, settled: bool) -> None:
        """Move the upper half of each old shard's range to a new shard."""
        for n in range(old := self.shards // 2):
            self.move((n + 0.5) / old, (n + 1) / old, old + n, settled=settled)

    def move(self, low: float, high: float, shard: int, *, settled: bool) -> None:
        self._command(
            "moveRange",
            self.events.full_name,
            min=self._bound(low),
            max=self._bound(high),
            toShard=f"s{shard}",
            forceJumbo=True,
            waitForDelete=settled,
        )

    def _bound(self, fraction: float) -> dict[str, Any]:
        if fraction == 1:
            return {"user": MaxKey()}
        return {"user": Int64(fraction * USERS if self._ranged else (fraction - 0.5) * 2**64)}


def _cpu(pid: int) -> float:
    return time.clock_gettime(~pid << 3 | 2)  # the id that `clock_getcpuclockid` returns


def _event(n: int, rng: random.Random) -> dict[str, Any]:
    return {
        "n": n,
        "user": rng.randrange(USERS),
        "kind": rng.randrange(KINDS),
        "at": START + timedelta(seconds=n),
        "amount": rng.randrange(1000),
        "tags": [f"t{rng.randrange(50)}" for _ in range(3)],
        "text": rng.randbytes(120).hex(),
    }


def _requests(cluster: GrowingCluster, answers: list[Any]) -> dict[str, dict[str, float]]:
    """Return the milliseconds of each request on the busiest shard, the router and all servers."""
    rng = random.Random(2)

    def repeat(name: str) -> list[Any]:
        count, request = REQUESTS[name]
        return [request(cluster.events, rng.randrange(1000)) for _ in range(count)]

    answers += map(repeat, REQUESTS)
    cluster.come_to_rest()
    rounds = [{name: cluster.cost(partial(repeat, name)) for name in REQUESTS} for _ in range(3)]
    figures = {}
    for name, (count, _) in REQUESTS.items():
        answers += [each[name][0] for each in rounds]
        by_server = zip(*[each[name][1] for each in rounds], strict=True)
        ms = [1000 * statistics.median(seconds) / count for seconds in by_server]
        figures[name] = {"shard": max(ms[2:]), "router": ms[1], "all": sum(ms)}
    return figures


def _p99_during(cluster: GrowingCluster, work: Callable[[], Any]) -> float:
    """Return the 99th percentile of a client that finds and updates by shard key meanwhile."""
    times, rng = [], random.Random(3)
    with ThreadPoolExecutor(1) as pool:
        running = pool.submit(work)
        while not running.done():
            for name in SCALING[:2]:
                began = time.perf_counter()
                REQUESTS[name][1](cluster.events, rng.randrange(1000))
                times.append(1000 * (time.perf_counter() - began))
        running.result()
    return statistics.quantiles(times, n=100, method="inclusive")[-1]


def grow(
    mongod: Path, documents: int, shards: int, *, settled: bool, ranged: bool
) -> tuple[dict[str, Any], list[Any]]:
    """Return the figures and the answers of one system."""
    with ExitStack() as stack:
        cluster, answers, moves = GrowingCluster(mongod, stack, ranged=ranged), [], 0.0
        load = sum(cluster.cost(partial(cluster.load, documents))[1])
        requests = {"1": _requests(cluster, answers)}
        while cluster.shards < shards:
            cluster.add_shards(cluster.shards)
            cluster.come_to_rest()
            moves += sum(cluster.cost(partial(cluster.spread, settled=settled))[1])
            requests[str(cluster.shards)] = _requests(cluster, answers)
        migrate = partial(cluster.move, 0.25 / shards, 1 / shards, 1, settled=True)
        p99 = [_p99_during(cluster, work) for work in (partial(time.sleep, 2), migrate)]
        figures = {"requests": requests, "load": load, "moves": moves, "p99_ms": p99}
        return figures | {"peak_mb": cluster.peak_mb()}, answers


def measure(documents: int, shards: int, *, settled: bool, ranged: bool = False) -> dict[str, Any]:
    """Return the figures of both systems, whose answers must agree."""
    run = partial(grow, documents=documents, shards=shards, settled=settled, ranged=ranged)
    with tempfile.TemporaryDirectory() as links:
        subprocess.run(
            [sys.executable, "-m", "psdb", "link", links], check=True, capture_output=True
        )
        (ours, answers), (theirs, expected) = run(Path(links, "mongod")), run(find_mongod())
    if answers != expected:
        raise SystemExit("PSDB's answers differ from MongoDB's")
    return {"PSDB": ours, "MongoDB": theirs}


def gain(figures: dict[str, Any], shards: str, names: list[str] = SCALING) -> float:
    """Return the geometric mean of the costs with one shard over those with more."""
    one, more = figures["requests"]["1"], figures["requests"][shards]
    return statistics.geometric_mean(one[name]["shard"] / more[name]["shard"] for name in names)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--documents", type=int, default=200_000)
    parser.add_argument("--shards", type=int, choices=(2, 4, 8, 16), default=8)
    parser.add_argument("--settled", action="store_true", help="wait until orphans are deleted")
    parser.add_argument("--ranged", action="store_true", help="use a ranged key, not a hashed one")
    options = parser.parse_args()
    results = measure(**vars(options))
    for figures in results.values():
        figures["gain"] = gain(figures, str(options.shards))
    print(json.dumps(results, indent=1))


if __name__ == "__main__":
    main()
