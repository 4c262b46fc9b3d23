"""The driver operations and the timers that the benchmarks share."""

from __future__ import annotations

import time
from collections.abc import Callable
from typing import Any

from pymongo import MongoClient

POINTS = 1000
"""The number of documents that `find_one` and `update_one` cycle through."""


def timed(work: Callable[[], Any], count: int) -> float:
    """Mean microseconds of `count` calls."""
    begin = time.perf_counter()
    for _ in range(count):
        work()
    return (time.perf_counter() - begin) / count * 1e6


def cpu_seconds(pid: int) -> float:
    """Return the CPU time of a process, or 0 if the platform does not report it."""
    try:  # Linux: the clock ID of another process, as clock_getcpuclockid computes it
        return time.clock_gettime(~pid << 3 | 2)
    except AttributeError, OSError, OverflowError:
        return 0.0


class Side:
    """One side of a comparison: a client of one server, with the operations to measure."""

    def __init__(self, port: int, **options: Any) -> None:
        self.client: MongoClient[Any] = MongoClient("127.0.0.1", port, **options)
        self.db = self.client.bench
        self.next_id = 0
        self.next_point = 0

    def fill(self) -> None:
        """Insert the documents that `find_one` and `update_one` use."""
        self.db.points.insert_many({"_id": i, "name": "Ada", "n": i} for i in range(POINTS))

    def ping(self) -> None:
        self.client.admin.command("ping")

    def insert_one(self) -> None:
        self.next_id += 1
        self.db.inserts.insert_one({"_id": self.next_id, "name": "Ada", "n": self.next_id})

    def find_one(self) -> None:
        self.next_point = (self.next_point + 1) % POINTS
        self.db.points.find_one({"_id": self.next_point})

    def update_one(self) -> None:
        self.next_point = (self.next_point + 1) % POINTS
        self.db.points.update_one({"_id": self.next_point}, {"$inc": {"n": 1}})

    def insert_many(self, count: int = 1000) -> None:
        first = self.next_id
        self.next_id += count
        self.db.batches.insert_many(
            [{"_id": i, "name": "Ada", "n": i} for i in range(first, first + count)]
        )
