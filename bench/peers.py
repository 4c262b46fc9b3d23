"""Compares running servers on twelve operations and on throughput with sixteen clients.

    python bench/peers.py NAME=PORT ...

All servers must accept the installed PyMongo version. The read benchmarks skip a server that stores
no documents, such as the null server. Writes `bench/peers.json`.
"""

from __future__ import annotations

import json
import multiprocessing
import statistics
import sys
import time
from collections import defaultdict
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Any

from sides import Side, timed

RESULTS = Path(__file__).with_suffix(".json")
DOCUMENTS = 20_000
ROUNDS = 40
CLIENTS = 16
LOADS = 13
SECONDS = 2.0
LOAD = "16 clients, requests per second"
Samples = dict[str, dict[str, list[float]]]


def modify(side: Side) -> None:
    side.db.points.find_one_and_update({"_id": 0}, {"$inc": {"n": 1}})


CALLS: dict[str, tuple[Callable[[Side], Any], int]] = {
    "`ping`": (Side.ping, 50),
    "`find_one` by `_id`": (Side.find_one, 50),
    "`insert_one`": (Side.insert_one, 50),
    "`update_one`": (Side.update_one, 50),
    "`find_one_and_update`": (modify, 50),
    "`insert_many` of 1,000": (Side.insert_many, 1),
}
"""Each operation with its number of calls per round."""
READS: dict[str, Callable[[Any], Any]] = {
    "indexed find of 20": lambda c: list(c.find({"shelf": 7})),
    "count by two fields": lambda c: c.count_documents(
        {"title": {"$regex": "7$"}, "size.pages": {"$lt": 400}}
    ),
    "read all": lambda c: list(c.find()),
    "`$match` and `$group`": lambda c: list(
        c.aggregate(
            [
                {"$match": {"price": {"$gte": 500}}},
                {
                    "$group": {
                        "_id": "$size.form",
                        "sum": {"$sum": "$price"},
                        "last": {"$max": "$shelf"},
                    }
                },
            ]
        )
    ),
    "top 10": lambda c: list(c.find().sort([("price", -1), ("_id", 1)]).limit(10)),
    "`$lookup` for 1,000": lambda c: list(
        c.aggregate(
            [
                {"$match": {"shelf": {"$lt": 50}}},
                {
                    "$lookup": {
                        "from": "shelves",
                        "localField": "shelf",
                        "foreignField": "_id",
                        "as": "on",
                    }
                },
                {"$unwind": "$on"},
                {"$sortByCount": "$on.room"},
            ]
        )
    ),
}


def fill(side: Side) -> bool:
    """Load the test data, and return whether the server stored it."""
    side.client.drop_database(side.db)
    side.fill()
    side.db.books.create_index("shelf")
    side.db.shelves.insert_many({"_id": n, "room": f"room {n}"} for n in range(50))
    side.db.books.insert_many(
        {
            "_id": n,
            "shelf": n % 1000,
            "price": n * 13 % 9973,
            "title": f"book {n}",
            "marks": [n % 3, n % 11],
            "size": {"form": f"form {n % 50}", "pages": n % 800},
        }
        for n in range(DOCUMENTS)
    )
    return side.db.books.find_one({"_id": 0})["_id"] == 0


def change_some(side: Side, number: int) -> None:
    """Update documents throughout the collection, so that scans cannot reuse cached results."""
    for n in range(number, DOCUMENTS, 100):
        side.db.books.update_one({"_id": n}, {"$inc": {"price": 1}})


def load_client(port: int) -> int:
    """Alternate finds and inserts, and return the number of completed requests."""
    side, count = Side(port), 0
    side.find_one()
    end = time.monotonic() + SECONDS
    while time.monotonic() < end:
        side.find_one()
        side.db.load.insert_one({"name": "Ada"})
        count += 2
    side.client.close()
    return count


def measure_latency(sides: dict[str, Side], samples: Samples) -> None:
    """Time each operation on all servers, in alternating rounds."""
    storing = {name: side for name, side in sides.items() if fill(side)}
    for number in range(ROUNDS):
        for row, (call, count) in CALLS.items():
            for name, side in sides.items():
                samples[row][name].append(timed(partial(call, side), count))
        for side in storing.values():
            change_some(side, number)
        for row, read in READS.items():
            for name, side in storing.items():
                samples[row][name].append(timed(partial(read, side.db.books), 1))


def main() -> None:
    ports = {name: int(port) for name, _, port in (one.rpartition("=") for one in sys.argv[1:])}
    samples: Samples = defaultdict(lambda: defaultdict(list))
    with multiprocessing.Pool(CLIENTS) as pool:
        measure_latency({name: Side(port) for name, port in ports.items()}, samples)
        for _ in range(LOADS):  # runs last, when a JVM has warmed up
            for name, port in ports.items():
                samples[LOAD][name].append(
                    sum(pool.map(load_client, [port] * CLIENTS, 1)) / SECONDS
                )
    found = {
        row: {name: round(statistics.median(values)) for name, values in servers.items()}
        for row, servers in samples.items()
    }
    RESULTS.write_text(json.dumps(found, indent=1) + "\n")
    for row, servers in found.items():
        print(f"{row:30}", servers)


if __name__ == "__main__":
    main()
