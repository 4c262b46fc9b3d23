"""Throughput with concurrent client processes that alternate `find_one` and `insert_one`."""

from __future__ import annotations

import multiprocessing
import statistics
import time
from collections.abc import Mapping
from multiprocessing.synchronize import Barrier

from pymongo import MongoClient

DOCUMENTS = 5000
ROUNDS = 3
SECONDS = 1.5

_clients: dict[str, MongoClient] = {}
"""The connections of a worker process, by server."""
_start: Barrier


def measure(uris: Mapping[str, str], clients: int) -> dict[str, dict[str, float]]:
    """Return each server's median round. The servers take turns."""
    for uri in uris.values():
        with MongoClient(uri) as client:
            client.drop_database("versus_load")
            client.versus_load.reads.insert_many({"_id": n, "v": n} for n in range(DOCUMENTS))
    rounds: dict[str, list[list[float]]] = {name: [] for name in uris}
    context = multiprocessing.get_context("spawn")
    with context.Pool(clients, _connect, (uris, context.Barrier(clients))) as pool:
        for _ in range(ROUNDS):
            for name in uris:
                latencies = pool.map(_work, [name] * clients, chunksize=1)
                rounds[name].append([value for worker in latencies for value in worker])
    for uri in uris.values():
        with MongoClient(uri) as client:
            client.drop_database("versus_load")
    return {name: _figures(sorted(found, key=len)[ROUNDS // 2]) for name, found in rounds.items()}


def _figures(latencies: list[float]) -> dict[str, float]:
    return {
        "operations_per_second": len(latencies) / SECONDS,
        "median_ms": statistics.median(latencies) * 1e3,
        "p99_ms": statistics.quantiles(latencies, n=100)[-1] * 1e3,
    }


def _connect(uris: Mapping[str, str], start: Barrier) -> None:
    global _start  # noqa: PLW0603
    _start = start
    for name, uri in uris.items():
        _clients[name] = MongoClient(uri)
        _clients[name].versus_load.writes.insert_one({})


def _work(name: str) -> list[float]:
    """Send requests for one round, and return their latencies in seconds."""
    db = _clients[name].versus_load
    latencies: list[float] = []
    _start.wait()
    end = time.perf_counter() + SECONDS
    while (began := time.perf_counter()) < end:
        number = len(latencies)
        if number % 2:
            db.reads.find_one({"_id": number * 7919 % DOCUMENTS})
        else:
            db.writes.insert_one({"n": number, "text": "some text here"})
        latencies.append(time.perf_counter() - began)
    return latencies
