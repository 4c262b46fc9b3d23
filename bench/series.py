"""The server CPU time for a time series under a monitoring dashboard, beside MongoDB.

    python bench/series.py [--mongod PATH] [--measurements 1000000]

Both servers are one-member replica sets with equal caches. Each query runs after a restart, and
then again. A measurement of every host arrives before each, and all answers are compared.
"""

from __future__ import annotations

import argparse
import math
import random
import time
from collections.abc import Callable, Iterator
from datetime import datetime, timedelta
from functools import partial
from pathlib import Path
from statistics import geometric_mean
from typing import Any

import bson
import deployments
from documents import FLOOR_SECONDS, load, restart, server_pair
from large import START, Server
from pymongo.collection import Collection

from psdb_base.documents.values import Document

HOSTS, INTERVAL = 100, timedelta(seconds=10)
FIELDS = [f"m{n}" for n in range(10)]


def measurements() -> Iterator[list[Document]]:
    """Yield the measurements of all hosts, for one time after another."""
    rng, at = random.Random(1), START
    hosts = [{field: rng.randrange(100) for field in FIELDS} for _ in range(HOSTS)]
    while True:
        for levels in hosts:
            for field, level in levels.items():
                levels[field] = min(100, max(0, level + rng.randint(-2, 2)))
        yield [
            {"at": at, "source": {"host": f"host{n}", "site": f"site{n % 5}"}, **levels}
            for n, levels in enumerate(hosts)
        ]
        at += INTERVAL


def queries(end: datetime) -> dict[str, list[Document]]:
    def since(minutes: int, host: Any = None) -> Document:
        of_host = {} if host is None else {"source.host": host}
        return {"$match": {"at": {"$gte": end - timedelta(minutes=minutes)}, **of_host}}

    def group(key: Any, accumulator: str = "", *fields: str) -> list[Document]:
        outputs = {field: {accumulator: f"${field}"} for field in fields}
        return [{"$group": {"_id": key, **outputs}}, {"$sort": {"_id": 1}}]

    minute, hour = ({"$dateTrunc": {"date": "$at", "unit": unit}} for unit in ("minute", "hour"))
    latest, plain = {"$sort": {"at": -1}}, {"$project": {"_id": 0, "at": 1, "m0": 1}}
    eight = {"$in": [f"host{n}" for n in range(8)]}
    average = {"m0": {"$avg": "$m0", "window": {"range": [-5, 0], "unit": "minute"}}}
    return {
        "One host's hour, by minute": [since(60, "host7"), *group(minute, "$max", "m0")],
        "Eight hosts' hour, five fields": [since(60, eight), *group(minute, "$max", *FIELDS[:5])],
        "All hosts' last five minutes": [since(5), *group("$source.host", "$avg", "m1")],
        "One host's latest 20": [
            {"$match": {"source.host": "host9"}},
            latest,
            {"$limit": 20},
            plain,
        ],
        "The latest time": [latest, {"$limit": 1}, {"$project": {"_id": 0, "at": 1}}],
        "The last point of each host": [
            {"$sort": {"source": 1, "at": -1}},
            *group("$source", "$first", "m0"),
        ],
        "One host's peaks": [
            {"$match": {"source.host": "host3", "m0": {"$gt": 95}}},
            {"$sort": {"at": 1}},
            plain,
        ],
        "The list of hosts": group("$source.host"),
        "One site's count": [{"$match": {"source.site": "site2"}}, {"$count": "n"}],
        "Everything, by host and hour": group({"h": "$source.host", "t": hour}, "$avg", "m2"),
        "One host's moving average": [
            since(120, "host5"),
            {"$setWindowFields": {"sortBy": {"at": 1}, "output": average}},
            plain,
        ],
    }


def aggregate(pipeline: list[Document], answers: list[Any], c: Collection[Any]) -> None:
    answers.append([row[name] for row in c.aggregate(pipeline) for name in sorted(row)])


def expire_nothing(c: Collection[Any]) -> None:
    def passes() -> int:
        return int(c.database.command("serverStatus")["metrics"]["ttl"]["passes"])

    c.database.command("collMod", c.name, expireAfterSeconds=30 * 365 * 86_400)
    end = passes() + 2
    while passes() < end:
        time.sleep(0.5)
    c.database.command("collMod", c.name, expireAfterSeconds="off")


def disk_bytes(server: Server) -> int:
    sizes = server.client.bench.command("dbStats")
    return int(sizes["storageSize"] + sizes["indexSize"] + sizes.get("blocksSize", 0))


def compare(servers: list[Server], steps: int) -> dict[str, dict[str, float]]:
    """Print and return PSDB's figures over MongoDB's."""
    ratios: dict[str, dict[str, float]] = {"First": {}, "Repeated": {}, "Other": {}}

    def report(group: str, name: str, ours: float, theirs: float) -> None:
        ratios[group][name] = round(ours / theirs, 2)
        print(f"{group:9}{name:40}{ours:9.3f}{theirs:9.3f}{ours / theirs:7.1f}", flush=True)

    def run(group: str, name: str, work: Callable[[Collection[Any]], object]) -> None:
        for server in servers:
            server.cpu = {name: FLOOR_SECONDS}
            server.measure(name, partial(work, server.client.bench.cpu))
        report(group, name, *(server.cpu[name] for server in servers))

    source, options = measurements(), {"timeField": "at", "metaField": "source"}
    raws = [bson.encode(each) for _ in range(steps) for each in next(source)]
    for server in servers:
        server.client.bench.create_collection("cpu", timeseries=options)
    run("Other", "Load", lambda c: load(c, raws))
    report("Other", "Disk space", *(disk_bytes(server) / 2**20 for server in servers))
    for server in servers:
        restart(server)
        server.client.admin.command("setParameter", ttlMonitorSleepSecs=2)
    for group in ("First", "Repeated"):
        for name, pipeline in queries(START + steps * INTERVAL).items():
            arrived, answers = next(source), list[Any]()
            for server in servers:
                server.client.bench.cpu.insert_many(arrived)
            run(group, name, partial(aggregate, pipeline, answers))
            for ours, theirs in zip(*answers, strict=True):
                if not (math.isclose(ours, theirs) if type(ours) is float else ours == theirs):
                    raise SystemExit(f"{name}: PSDB returned {ours}, and MongoDB {theirs}")
        print(f"{group}: geometric mean {geometric_mean(ratios[group].values()):.2f}")
    run("Other", "Two TTL passes with nothing to expire", expire_nothing)
    run("Other", "Delete one host", lambda c: c.delete_many({"source.host": "host11"}))
    return ratios


def measure(mongod: Path, count: int) -> dict[str, dict[str, float]]:
    with server_pair(mongod, cache_mb=1024) as servers:
        return compare(servers, count // HOSTS)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--mongod", type=Path, help="default: as for bench/versus.py")
    parser.add_argument("--measurements", type=int, default=1_000_000)
    options = parser.parse_args()
    if options.measurements < HOSTS:
        parser.error(f"--measurements must be at least {HOSTS}")
    measure(options.mongod or deployments.find_mongod(), options.measurements)


if __name__ == "__main__":
    main()
