"""Server CPU time beside MongoDB 7.0 for an ordinary use of every operator, stage and index.

    .venv/bin/python bench/features.py [single] [sharded] [--sizes N ...] [--only REGEX]

The rows are in `feature_cases.py`, and the worst ratios come first. A read runs twice with a write
in between, and its cheaper run counts. An update runs once, on fresh documents. Each time includes
10 ms, so that tiny ones do not decide a mean. What MongoDB 7.0 lacks has only PSDB's time.
"""

from __future__ import annotations

import argparse
import re
from collections import defaultdict
from pathlib import Path
from statistics import geometric_mean
from typing import Any

import deployments
import pairs
from bson import encode
from bson.raw_bson import RawBSONDocument
from feature_cases import CASES, Case, depots, parcels
from pymongo.database import Database
from pymongo.errors import OperationFailure

SIZES = (5000, 100_000)
TOPOLOGIES = ("single", "sharded")
_ADDED_MS = 10
_SCRIPTS = ("$accumulator", "$function", "$where")

Row = tuple[str, str, float, float | None]
"""A table, a row of it, and the milliseconds of PSDB and of MongoDB."""


def _fill(db: Database, name: str, documents: list[RawBSONDocument], *, is_sharded: bool) -> None:
    db.drop_collection(name)
    if is_sharded:
        db.client.admin.command("shardCollection", f"{db.name}.{name}", key={"_id": "hashed"})
    db[name].insert_many(documents, ordered=False)


def _load(db: Database, documents: list[RawBSONDocument], *, is_sharded: bool) -> None:
    _fill(db, "parcels", documents, is_sharded=is_sharded)
    _fill(db, "recent", documents[::5], is_sharded=is_sharded)
    db.drop_collection("depots")
    db.depots.insert_many(depots(len(documents)))
    db.parcels.create_index([("door", "2dsphere")])
    db.parcels.create_index([("remark", "text")])
    db.client.admin.command("fsync")


def _cost(side: pairs.Side, case: Case, runs: int) -> float:
    costs = []
    for _ in range(runs):
        side.db.parcels.update_one({"_id": 0}, {"$inc": {"changes": 1}})
        costs.append(side.run(case)[0])
    return min(costs) + _ADDED_MS


def measure(mongod: Path, topology: str, size: int, only: str = "") -> list[Row]:
    documents = [RawBSONDocument(encode(document)) for document in parcels(size)]
    rows: list[Row] = []
    with pairs.both(topology, mongod) as sides:
        for side in sides:
            _load(side.db, documents, is_sharded=topology == "sharded")
        for (table, name), case in CASES.items():
            if not re.search(only, f"{table} {name}"):
                continue
            for side in sides if table == "update" else ():
                _fill(side.db, "recent", documents[::5], is_sharded=topology == "sharded")
                side.db.client.admin.command("fsync")
            runs = 1 if table == "update" else 2
            ours = _cost(sides[0], case, runs)
            try:
                rows.append((table, name, ours, _cost(sides[1], case, runs)))
            except OperationFailure:
                rows.append((table, name, ours, None))
    return sorted(rows, key=lambda row: (row[3] is None, -row[2] / (row[3] or 1)))


def summary(rows: list[Row]) -> dict[str, dict[str, Any]]:
    """Return for each table its number of ratios, their mean, and the worst with its row."""
    ratios = defaultdict(dict)
    for table, name, ours, theirs in rows:
        if theirs is not None:
            ratios["script" if name in _SCRIPTS else table][name] = ours / theirs
    return {
        table: {
            "rows": len(found),
            "mean": geometric_mean(found.values()),
            "worst": max(found.values()),
            "worstRow": max(found, key=found.get),
        }
        for table, found in sorted(ratios.items())
    }


def report(title: str, rows: list[Row]) -> None:
    print(f"\n| {title} | CPU, ms: PSDB | MongoDB | Ratio |\n|---|--:|--:|--:|")
    for table, name, ours, theirs in rows:
        compared = "| |" if theirs is None else f"{theirs:.0f} | {ours / theirs:.1f} |"
        print(f"| {table} {name} | {ours:.0f} | {compared}")
    for table, figures in summary(rows).items():
        line = "{rows} rows, mean {mean:.2f}, worst {worst:.1f} ({worstRow})".format(**figures)
        print(f"{table}: {line}", flush=True)


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("topologies", nargs="*", default=TOPOLOGIES)
    parser.add_argument("--sizes", nargs="+", type=int, default=SIZES, help="numbers of documents")
    parser.add_argument("--only", default="", help="run the rows that match, such as 'stage .sort'")
    parser.add_argument("--mongod", type=Path, help="a release build of MongoDB 7.0")
    options = parser.parse_args()
    mongod = options.mongod or deployments.find_mongod()
    for topology in options.topologies:
        for size in options.sizes:
            report(f"{topology}, {size:,}", measure(mongod, topology, size, options.only))


if __name__ == "__main__":
    main()
