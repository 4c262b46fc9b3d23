"""Server CPU time and log size beside MongoDB 7.0 for small changes to a document of 77 kB.

The driver has its default settings, so every write is retryable. The figures are medians of
alternating rounds.
"""

from __future__ import annotations

import statistics
from collections.abc import Callable
from typing import Any

import pairs
from bson import DatetimeMS, ObjectId
from pymongo.database import Database

ROUNDS, CALLS = 5, 20
ONE, INCREMENT = {"_id": 1}, {"$inc": {"n": 1}}
COMMENTS = [
    {"_id": ObjectId(), "by": f"user{n}", "text": "x" * 12, "at": DatetimeMS(10**12 + 7001 * n)}
    for n in range(1000)
]
CASES: dict[str, Callable[[Database, int], Any]] = {
    "`findOneAndUpdate` with `$inc`": lambda db, _: db.c.find_one_and_update(ONE, INCREMENT),
    "The same, with a projection": lambda db, _: db.c.find_one_and_update(ONE, INCREMENT, {"n": 1}),
    "One that changes nothing": lambda db, _: db.c.find_one_and_update(
        ONE, {"$setOnInsert": {"n": 0}}, upsert=True
    ),
    "`$pull` of one element": lambda db, n: db.c.update_one(
        ONE, {"$pull": {"comments": {"_id": COMMENTS[n * 40]["_id"]}}}
    ),
    "`$pop` of the first element": lambda db, _: db.c.update_one(ONE, {"$pop": {"comments": -1}}),
    "`$push` with a negative `$slice`": lambda db, n: db.c.update_one(
        ONE, {"$push": {"comments": {"$each": [COMMENTS[n]], "$slice": -1000}}}
    ),
    "`replaceOne` that changes a number": lambda db, n: db.c.replace_one(
        ONE, {"n": n, "comments": COMMENTS}
    ),
    "`$inc` with pre-images": lambda db, _: db.images.update_one(ONE, INCREMENT),
}


def log_bytes(db: Database) -> int:
    return db.client.local.command("collStats", "oplog.rs")["size"]


def sample(side: pairs.Side, case: Callable[[Database, int], Any]) -> tuple[float, float]:
    """Return the CPU milliseconds and the kilobytes of log for one call."""
    for collection in (side.db.c, side.db.images):
        collection.replace_one(ONE, {"n": -1, "comments": COMMENTS}, upsert=True)
    before = log_bytes(side.db)
    ms, _ = side.run(lambda db: [case(db, n) for n in range(CALLS)])
    return ms / CALLS, (log_bytes(side.db) - before) / CALLS / 1000


def measure(sides: list[pairs.Side]) -> dict[str, list[float]]:
    """Return the time and the log size of PSDB, and then those of MongoDB."""
    for side in sides:
        side.db.create_collection("images", changeStreamPreAndPostImages={"enabled": True})
    rows = {}
    for title, case in CASES.items():
        rounds = [[one for side in sides for one in sample(side, case)] for _ in range(ROUNDS)]
        rows[title] = list(map(statistics.median, zip(*rounds, strict=True)))
    return rows


if __name__ == "__main__":
    pairs.print_rows(__doc__, measure)
