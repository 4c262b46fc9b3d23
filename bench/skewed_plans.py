"""Server CPU time beside another checkout, for queries on which an optimization can lose.

    .venv/bin/python bench/skewed_plans.py CHECKOUT [--topology sharded] [--only TEXT]

The data is skewed, so that an index exists but selects far more than the query keeps. The last
joins are the opposite case, in which the index wins. Each figure is the lowest of up to five runs,
and the answers must agree. The checkout needs its own `.venv`.
"""

from __future__ import annotations

import argparse
import tempfile
from contextlib import ExitStack
from pathlib import Path
from typing import Any

import deployments
from pairs import Side
from pymongo import MongoClient
from pymongo.database import Database
from query_spellings import Request, Spec, aggregate, measure, top, where

EVENTS = 30_000
RARE = {"$match": {"rare": True}}
TOTALS = {"$group": {"_id": "$k", "s": {"$sum": "$n"}}}


def load(db: Database, *, sharded: bool) -> None:
    if sharded:
        db.client.admin.command("shardCollection", db.events.full_name, key={"_id": "hashed"})
    db.events.insert_many(
        {"_id": n, "k": n % 20, "u": n % 2000, "w": n % 1999, "n": n % 7, "rare": n % 1001 == 0}
        for n in range(EVENTS)
    )
    for field in "kuw":
        db.events.create_index(field)
    db.local.insert_many(
        {"_id": n, "k": n % 20, "keys": [(n + step) % 20 for step in (0, 3, 7)]}
        for n in range(2000)
    )
    for name, stage in {"totals": TOTALS, "few": RARE, "short": {"$unset": "w"}}.items():
        db.command("create", name, viewOn="events", pipeline=[stage])
    db.blobs.insert_many({"_id": n, "t": n, "blob": "x" * 1_200_000} for n in range(120))
    db.uneven.insert_many({"_id": n, "text": "x" * (1 if n else 4_000_000)} for n in range(4000))


def join(count: int, name: str, *stages: Spec, **fields: str) -> Request:
    inner = {"let": {"i": "$_id", "k": "$k", "keys": "$keys"}, "pipeline": stages} if stages else {}
    lookup = {"$lookup": {"from": name, "as": "j", **inner, **fields}}
    return aggregate("local", {"$limit": count}, lookup, {"$project": {"j": {"$sum": "$j._id"}}})


def beside_open_cursor(db: Database) -> list[Any]:
    """Fetch two first batches. The second must not wait for a spill of the first cursor."""
    slow = [{"$limit": 300}, where({"$gt": ["$_id", "$$i"]}), {"$count": "n"}]
    stages = [
        {"$group": {"_id": "$_id", "all": {"$push": "$text"}}},
        {"$lookup": {"from": "local", "let": {"i": "$_id"}, "pipeline": slow, "as": "j"}},
    ]
    with db.uneven.aggregate(stages, batchSize=2), db.uneven.aggregate(stages, batchSize=2):
        return []


SAME_K, SAME_U = {"$eq": ["$k", "$$k"]}, {"$eq": ["$u", "$$i"]}
BY_KEYS = {"localField": "keys", "foreignField": "_id"}
REQUESTS: dict[str, Request] = {
    "join a grouped view by a key and a range": join(
        500, "totals", where({"$and": [{"$eq": ["$_id", "$$k"]}, {"$gt": ["$s", "$$i"]}]})
    ),
    "join it by an array, and project": join(300, "totals", {"$project": {"s": 1}}, **BY_KEYS),
    "join it by an array": join(2000, "totals", **BY_KEYS),
    "join a selective view by a range": join(200, "few", where({"$gt": ["$u", "$$i"]})),
    "join rare documents by `$or`": join(100, "events", RARE, where({"$or": [SAME_K, SAME_U]})),
    "join rare documents by a range": join(
        100, "events", RARE, where({"$gt": ["$u", {"$add": ["$$i", 1]}]})
    ),
    "page without a large field": aggregate("blobs", {"$unset": "blob"}, *top(100, t=-1)),
    "page of a selective filter": aggregate(
        "events", {"$match": {"rare": True, "n": 1}}, {"$project": {"k": 1}}, *top(10, _id=-1)
    ),
    "group most of two indexes": aggregate(
        "events", where({"$or": [{"$gt": ["$u", 10]}, {"$gt": ["$w", 10]}]}), TOTALS
    ),
    "first batch beside an open cursor": beside_open_cursor,
    "indexed join of one group": join(1, "totals", localField="k", foreignField="_id"),
    "indexed join into a view": join(500, "short", localField="_id", foreignField="_id"),
    "indexed join of the next document": join(
        100, "events", where({"$gt": ["$_id", "$$i"]}), *top(1, _id=1)
    ),
    "indexed join by `$or`": join(100, "events", where({"$or": [SAME_U, {"$eq": ["$w", "$$i"]}]})),
    "indexed join by `$in`": join(1000, "events", where({"$in": ["$_id", ["$$i", "$$k"]]})),
    "indexed join of a view's first match": join(
        100, "short", where({"$gt": ["$_id", "$$i"]}), *top(1, _id=1)
    ),
}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("checkout", type=Path)
    parser.add_argument("--topology", choices=("single", "sharded"), default="single")
    parser.add_argument("--only", default="", help="run the cases whose title contains this text")
    options = parser.parse_args()
    with ExitStack() as stack:
        sides = []
        for checkout in (None, options.checkout.resolve()):
            directory = Path(stack.enter_context(tempfile.TemporaryDirectory()))
            server = stack.enter_context(deployments.psdb(options.topology, directory, checkout))
            client = stack.enter_context(MongoClient(server.uri))
            load(client.bench, sharded=options.topology == "sharded")
            client.admin.command("fsync")  # a later checkpoint would count for some query
            list(client.bench.totals.find())  # so would the import of NumPy
            sides.append(Side(server, client.bench))
        print("| Query | CPU, ms | Other checkout | Ratio |\n|---|--:|--:|--:|")
        for title in (title for title in REQUESTS if options.only in title):
            ours, theirs, note = measure(sides, REQUESTS[title])
            print(
                f"| {title} | {ours:.1f} | {theirs:.1f}{note} | {ours / theirs:.2f} |", flush=True
            )


if __name__ == "__main__":
    main()
