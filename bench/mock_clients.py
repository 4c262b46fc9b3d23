"""The time for a fresh client of `psdb.mock`, and the memory of clients that stay referenced.

    .venv/bin/python bench/mock_clients.py [CLIENTS]

Each time includes the client's first insert. CPU time, which includes a discarded client's removal,
and memory (PSS) are those of this process and its children.
"""

from __future__ import annotations

import statistics
import sys
import time
from typing import Any, Final

import psutil

from psdb import mock

CLIENTS: Final = 1000


def timed_client(number: int) -> tuple[float, Any]:
    began = time.perf_counter()
    client = mock.MongoClient[dict[str, Any]]()
    client.shop.orders.insert_one({"_id": number})
    return (time.perf_counter() - began) * 1000, client


def processes() -> list[psutil.Process]:
    return [psutil.Process(), *psutil.Process().children(recursive=True)]


def megabytes() -> float:
    return sum(process.memory_full_info().pss for process in processes()) / 1e6


def cpu_ms() -> float:
    time.sleep(0.5)  # removals are asynchronous
    return sum(sum(process.cpu_times()[:2]) for process in processes()) * 1000


def summary(times: list[float]) -> str:
    slow = statistics.quantiles(times, n=20)[-1]
    return f"median {statistics.median(times):.0f} ms, 95th percentile {slow:.0f} ms"


def main() -> None:
    count = int(sys.argv[1]) if sys.argv[1:] else CLIENTS
    print(f"first client: {timed_client(0)[0]:.0f} ms")
    before = cpu_ms()
    times = [timed_client(number)[0] for number in range(count // 5)]
    each = (cpu_ms() - before) / len(times)
    print(f"discarded clients: {summary(times)}, {each:.1f} ms of CPU time each")
    times, clients, peak = [], [], 0.0
    for number in range(count):
        taken, client = timed_client(number)
        times.append(taken)
        clients.append(client)
        if number % 50 == 49:
            peak = max(peak, megabytes())
    print(f"{count} referenced clients: {summary(times)}, at most {peak:.0f} MB")
    times = []
    for number, client in enumerate(clients):
        began = time.perf_counter()
        assert client.shop.orders.distinct("_id") == [number]
        times.append((time.perf_counter() - began) * 1000)
    print(f"their next request: {summary(times)}, then {megabytes():.0f} MB")


if __name__ == "__main__":
    main()
