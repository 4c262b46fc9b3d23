"""Collection scan benchmark for typical filters and projections.

    .venv/bin/python bench/filters.py [NAME=CHECKOUT]

An optional second checkout, with its own `.venv`, is measured in alternating rounds. To minimize
the client's share, filters run as counts and projections are read without decoding. Writes the
median microseconds per document to `bench/filters.json`.
"""

from __future__ import annotations

import json
import statistics
import sys
import tempfile
from contextlib import ExitStack
from functools import partial
from pathlib import Path
from typing import Any

from bson.datetime_ms import DatetimeMS
from bson.objectid import ObjectId

ROOT = Path(__file__).resolve().parents[1]
sys.path[:0] = [str(ROOT / "tests")]

from sides import Side, timed  # noqa: E402

from support.servers import Server  # noqa: E402

RESULTS = Path(__file__).with_suffix(".json")
DOCUMENTS = 20_000
ROUNDS = 9
IDS = [ObjectId(i.to_bytes(12, "big")) for i in range(DOCUMENTS)]

FILTERS: dict[str, dict[str, Any]] = {
    "one field = number": {"qty": 500},
    "one field > number": {"qty": {"$gt": 500}},
    "one field = string": {"item": "item7"},
    "one field < string": {"item": {"$lt": "item5"}},
    "_id = ObjectId": {"_id": IDS[77]},
    "range on a number": {"qty": {"$gte": 100, "$lt": 200}},
    "range on a date": {"at": {"$gte": DatetimeMS(5000), "$lt": DatetimeMS(9000)}},
    "two fields": {"qty": {"$gt": 500}, "status": "A"},
    "dotted path": {"size.h": {"$lt": 15}},
    "array element = string": {"tags": "red"},
    "array of documents": {"stock.qty": {"$gt": 90}},
    "$elemMatch": {"stock": {"$elemMatch": {"w": "A", "qty": {"$gt": 90}}}},
    "$in of 3 strings": {"status": {"$in": ["A", "B", "C"]}},
    "$in of 1,000 numbers": {"qty": {"$in": list(range(0, 2000, 2))}},
    "$nin": {"status": {"$nin": ["A", "B"]}},
    "$exists: false": {"nothing": {"$exists": False}},
    "= null": {"nothing": None},
    "$or of two fields": {"$or": [{"qty": {"$lt": 10}}, {"status": "D"}]},
    "prefix regex": {"item": {"$regex": "^item1"}},
    "regex with i": {"item": {"$regex": "ITEM1.*5$", "$options": "i"}},
    "$expr of two fields": {"$expr": {"$gt": ["$qty", "$limit"]}},
    "$jsonSchema": {
        "$jsonSchema": {"required": ["qty"], "properties": {"qty": {"bsonType": "int"}}}
    },
}

PROJECTIONS: dict[str, dict[str, Any]] = {
    "include two fields": {"item": 1, "qty": 1},
    "exclude one field": {"stock": 0},
    "include a dotted field": {"size.h": 1},
    "one expression": {"item": 1, "double": {"$multiply": ["$qty", 2]}},
}


def make_documents() -> list[dict[str, Any]]:
    """Return documents of a typical size in which each field has a single type."""
    return [
        {
            "_id": IDS[i],
            "item": f"item{i % 1000}",
            "qty": i % 1000,
            "limit": 400,
            "status": "ABCD"[i % 4],
            "at": DatetimeMS(i),
            "size": {"h": i % 30, "w": 21, "uom": "cm"},
            "tags": ["blank", "red"] if i % 3 else ["blue"],
            "stock": [{"w": "A", "qty": i % 100}, {"w": "B", "qty": i % 50}],
        }
        for i in range(DOCUMENTS)
    ]


def count(c: Any, spec: dict[str, Any]) -> int:
    return c.count_documents(spec, hint={"$natural": 1})


def project(c: Any, spec: dict[str, Any]) -> int:
    return sum(map(len, c.find_raw_batches({}, spec)))


def main() -> None:
    trees = {"PSDB": str(ROOT)} | dict(word.split("=") for word in sys.argv[1:])
    scans = [(name, count, spec) for name, spec in FILTERS.items()]
    scans += [(f"{name} (projection)", project, spec) for name, spec in PROJECTIONS.items()]
    found = {}
    with ExitStack() as stack:
        directory = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        servers = [
            stack.enter_context(Server.up(directory / name, tree=Path(tree)))
            for name, tree in trees.items()
        ]
        collections = [Side(server.port).db.c for server in servers]
        for c in collections:
            c.insert_many(make_documents())
        for what, scan, spec in scans:
            assert len({scan(c, spec) for c in collections}) == 1 or scan is project, what
            rounds = [
                [timed(partial(scan, c, spec), 1) for c in collections] for _ in range(ROUNDS)
            ]
            found[what] = {
                name: round(statistics.median(times) / DOCUMENTS, 3)
                for name, times in zip(trees, zip(*rounds, strict=True), strict=True)
            }
            print(f"{what:38}", found[what])
    RESULTS.write_text(json.dumps(found, indent=1) + "\n")


if __name__ == "__main__":
    main()
