"""Concurrent client processes, and the throughput of alternating `find_one` and `insert_one`."""

from __future__ import annotations

import itertools
import multiprocessing
import random
import statistics
import time
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from multiprocessing.synchronize import Barrier

from pymongo import MongoClient
from pymongo.database import Database

DOCUMENTS = 5000
ROUNDS = 3
SECONDS = 1.5

Work = Callable[[Database, random.Random], object]
"""One operation. It must be a module-level function, because it is sent to other processes."""
Round = Callable[[str, Work, float], list[float]]
"""Repeats an operation on the named server for some seconds, and returns the latencies."""

_databases: dict[str, Database] = {}
"""The database of a client process on each server."""
_start: Barrier
_turns = itertools.count()


@contextmanager
def client_processes(uris: Mapping[str, str], database: str, clients: int) -> Iterator[Round]:
    """Start client processes that are connected to every server."""
    context = multiprocessing.get_context("spawn")
    with context.Pool(clients, _connect, (uris, database, context.Barrier(clients))) as pool:

        def run(name: str, work: Work, seconds: float) -> list[float]:
            latencies = pool.starmap(_repeat, [(name, work, seconds)] * clients, chunksize=1)
            return [value for client in latencies for value in client]

        yield run


def _connect(uris: Mapping[str, str], database: str, start: Barrier) -> None:
    global _start  # noqa: PLW0603
    _start = start
    for name, uri in uris.items():
        _databases[name] = MongoClient(uri)[database]
        _databases[name].command("ping")


def _repeat(name: str, work: Work, seconds: float) -> list[float]:
    db, rng = _databases[name], random.Random()
    latencies: list[float] = []
    _start.wait()
    end = time.perf_counter() + seconds
    while (began := time.perf_counter()) < end:
        work(db, rng)
        latencies.append(time.perf_counter() - began)
    return latencies


def measure(uris: Mapping[str, str], clients: int) -> dict[str, dict[str, float]]:
    """Return each server's median round. The servers take turns."""
    for uri in uris.values():
        with MongoClient(uri) as client:
            client.drop_database("versus_load")
            client.versus_load.reads.insert_many({"_id": n, "v": n} for n in range(DOCUMENTS))
            client.versus_load.writes.insert_one({})
    rounds: dict[str, list[list[float]]] = {name: [] for name in uris}
    with client_processes(uris, "versus_load", clients) as run:
        for _ in range(ROUNDS):
            for name in uris:
                rounds[name].append(run(name, _find_or_insert, SECONDS))
    for uri in uris.values():
        with MongoClient(uri) as client:
            client.drop_database("versus_load")
    return {name: _figures(sorted(found, key=len)[ROUNDS // 2]) for name, found in rounds.items()}


def _find_or_insert(db: Database, rng: random.Random) -> None:
    if next(_turns) % 2:
        db.reads.find_one({"_id": rng.randrange(DOCUMENTS)})
    else:
        db.writes.insert_one({"n": rng.randrange(DOCUMENTS), "text": "some text here"})


def _figures(latencies: list[float]) -> dict[str, float]:
    return {
        "operations_per_second": len(latencies) / SECONDS,
        "median_ms": statistics.median(latencies) * 1e3,
        "p99_ms": statistics.quantiles(latencies, n=100)[-1] * 1e3,
    }
