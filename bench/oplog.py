"""Server CPU time beside MongoDB 7.0 for reading the last entry of the oplog.

Each sample is the first read after a new write, so no cache helps it, unless its title says
"again". The figures are medians.
"""

from __future__ import annotations

import re
import statistics
import time
from collections.abc import Callable
from typing import Any, NamedTuple

import pairs
from pymongo.database import Database

SAMPLES = 15
SETTLE_SECONDS = 0.15
"""The work that follows a write's reply is no cost of the read."""
METEOR = {
    "ns": re.compile(r"^(?:bench\.|admin\.\$cmd)"),
    "$or": [
        {"op": {"$in": ["i", "u", "d"]}},
        {"op": "c", "o.drop": {"$exists": True}},
        {"op": "c", "o.dropDatabase": 1},
        {"op": "c", "o.applyOps": {"$exists": True}},
    ],
}


class Case(NamedTuple):
    write: Callable[[Database], Any]
    query: dict[str, Any]
    projection: dict[str, Any] | None
    is_repeated: bool = False


def rows(count: int, size: int = 270) -> list[dict[str, Any]]:
    return [{"n": n, "text": "x" * size} for n in range(count)]


def load(db: Database) -> None:
    db.updated.insert_many(rows(1000))
    for _ in range(100):
        db.loaded.insert_many(rows(1000))


def transaction(db: Database) -> None:
    with db.client.start_session() as session, session.start_transaction():
        db.loaded.insert_many(rows(5000), session=session)


def read(db: Database, case: Case) -> None:
    oplog = db.client.local["oplog.rs"]
    assert oplog.find_one(case.query, case.projection, sort=[("$natural", -1)])


def sample(side: pairs.Side, case: Case) -> float:
    case.write(side.db)
    if case.is_repeated:
        read(side.db, case)
    time.sleep(SETTLE_SECONDS)
    return side.run(read, case)[0]


def measure(sides: list[pairs.Side], case: Case) -> tuple[float, float, str]:
    samples = [[sample(side, case) for side in sides] for _ in range(SAMPLES)]
    ours, theirs = map(statistics.median, zip(*samples, strict=True))
    return ours, theirs, ""


WRITES: dict[str, Callable[[Database], Any]] = {
    "one insert": lambda db: db.loaded.insert_many(rows(1)),
    "1,000 inserts": lambda db: db.loaded.insert_many(rows(1000)),
    "100 inserts of 50 kB": lambda db: db.loaded.insert_many(rows(100, 50_000)),
    "1,000 updates": lambda db: db.updated.update_many({}, {"$inc": {"n": 1}}),
    "a transaction of 5,000 inserts": transaction,
}
READS: dict[str, tuple[Any, ...]] = {
    "`ts`": ({}, {"ts": 1}),
    "`ts`, with Meteor's filter": (METEOR, {"ts": 1}),
    "whole": ({}, None),
    "whole, again": ({}, None, True),
}
CASES = {
    f"After {written}: {title}": Case(write, *arguments)
    for written, write in WRITES.items()
    for title, arguments in READS.items()
}

if __name__ == "__main__":
    pairs.main(__doc__, {"single": pairs.Workload(load, CASES, measure)}, ["single"])
