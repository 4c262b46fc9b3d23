"""Server CPU time beside MongoDB 7.0 for queries whose spelling can hide their cheapest plan.

    .venv/bin/python bench/query_spellings.py [default sharded] [--mongod PATH] [--only TEXT]

The pipelines imitate those that Prisma and Metabase generate, and add joins into views and across
shards. Each figure is the lowest of up to five runs. The two servers' answers must agree.
"""

from __future__ import annotations

import argparse
import datetime
import tempfile
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

import deployments
from bson import ObjectId
from pymongo import MongoClient, UpdateMany
from pymongo.database import Database
from pymongo.errors import ExecutionTimeout

POSTS, USERS, EVENTS, ITEMS = 20_000, 2000, 24_000, 8000
RUNS, CASE_SECONDS, TIMEOUT_MS = 5, 1.5, 6000
START = datetime.datetime(2024, 1, 1, tzinfo=datetime.UTC)
Request = Callable[[Database], Any]
Spec = dict[str, Any]


def oid(number: int) -> ObjectId:
    return ObjectId(number.to_bytes(12, "big"))


def load_posts(db: Database) -> None:
    db.users.insert_many({"_id": oid(n), "name": f"user {n}"} for n in range(USERS))
    db.posts.insert_many(
        {
            "_id": oid(n),
            "author": oid(n % USERS),
            "k": n % 5000,
            "at": START + datetime.timedelta(hours=n // 2),
            "title": f"Post number {n}",
            "about": {"views": n % 97, "origin": {"city": f"c{n % 30}", "zip": n}},
        }
        for n in range(POSTS)
    )
    for field in ("author", "k", "at"):
        db.posts.create_index(field)
    db.command("create", "short", viewOn="posts", pipeline=[{"$unset": "about"}])


def load_events(db: Database) -> None:
    db.client.admin.command("shardCollection", f"{db.name}.events", key={"k": "hashed"})
    db.events.insert_many(
        {"_id": n, "k": n, "u": n, "g": n % 50, "text": f"{n:0150}"} for n in range(EVENTS)
    )
    db.events.create_index("u")
    db.lists.insert_many({"_id": n, "all": [{"x": x} for x in range(300)]} for n in range(50))
    db.items.insert_many({"_id": n, "g": n % 50, "code": n, "next": -1} for n in range(ITEMS))
    db.items.create_index("g")
    db.items.create_index("$**", wildcardProjection={"next": 1})
    db.command(
        "create", "ranked", viewOn="events", pipeline=[{"$sort": {"g": 1}}, {"$set": {"v": 1}}]
    )
    db.command("create", "short", viewOn="events", pipeline=[{"$unset": "text"}])


def aggregate(name: str, *stages: Spec) -> Request:
    return lambda db: list(db[name].aggregate(list(stages), maxTimeMS=TIMEOUT_MS))


def where(expression: Spec) -> Spec:
    return {"$match": {"$expr": expression}}


def one_of(field: str, numbers: range) -> Spec:
    branches = [{"$eq": [field, {"$literal": oid(n)}]} for n in numbers]
    return {"$and": [{"$or": branches}, {"$ne": [field, "$$REMOVE"]}]}


def join(name: str, local: str, foreign: str) -> Spec:
    return {"$lookup": {"from": name, "localField": local, "foreignField": foreign, "as": "j"}}


def join_posts(*stages: Spec, **let: str) -> Spec:
    return {"$lookup": {"from": "posts", "let": let, "pipeline": list(stages), "as": "j"}}


def top(count: int, **order: int) -> list[Spec]:
    return [{"$sort": order}, {"$limit": count}]


def update_each(field: str) -> Request:
    writes = [UpdateMany({field: n}, {"$inc": {"seen": 1}}) for n in range(400)]
    return lambda db: [db.events.bulk_write(writes, ordered=False).modified_count]


def schema_scan() -> list[Spec]:
    """Return stages that count the types of all paths, descending one level in each `$facet`."""
    child = {
        "path": {"$concat": ["$path", ".", "$$this.k"]},
        "type": {"$type": "$$this.v"},
        "value": "$$this.v",
    }
    children = [
        {"$match": {"type": "object"}},
        {"$project": {"c": {"$map": {"input": {"$objectToArray": "$value"}, "in": child}}}},
        {"$unwind": "$c"},
        {"$replaceWith": "$c"},
    ]
    key = {"path": "$path", "of": {"$ifNull": ["$of", "$type"]}}
    counted = [
        {"$group": {"_id": key, "n": {"$sum": {"$ifNull": ["$n", 1]}}}},
        {"$replaceWith": {"path": "$_id.path", "of": "$_id.of", "n": "$n"}},
    ]
    level = [
        {"$facet": {"counted": counted, "children": children}},
        {"$project": {"rows": {"$concatArrays": ["$counted", "$children"]}}},
        {"$unwind": "$rows"},
        {"$replaceWith": "$rows"},
    ]
    root = {"$replaceWith": {"path": "", "type": "object", "value": "$$ROOT"}}
    return [*top(1000, _id=1), root, *level * 7]


OWN_POSTS = join_posts(where({"$eq": ["$author", "$$u"]}), u="$_id")
ONE_POST = {"$match": {"_id": oid(40)}}
TIED = {"$and": [{"$eq": ["$at", "$$at"]}, {"$lte": ["$_id", "$$id"]}]}
BEFORE_CURSOR = where({"$or": [{"$lt": ["$at", "$$at"]}, TIED]})
RELATED = where({"$or": [{"$eq": ["$author", "$$u"]}, {"$eq": ["$k", "$$k"]}]})
MONTH = {
    "vars": {"p": {"$dateToParts": {"date": "$at"}}},
    "in": {"$dateFromParts": {"year": "$$p.year", "month": "$$p.month"}},
}
GRAPH = {"from": "items", "startWith": "$u", "connectFromField": "next", "connectToField": "code"}
OF_POSTS: dict[str, Request] = {
    "`$or` of 20 authors": aggregate("posts", where(one_of("$author", range(20)))),
    "`$or` of 200 ids": aggregate("posts", where(one_of("$_id", range(200)))),
    "`$or` on two indexes": aggregate(
        "posts", where({"$or": [{"$eq": ["$author", oid(3)]}, {"$eq": ["$k", 9]}]})
    ),
    "`$or` in a delete": lambda db: [
        db.posts.delete_many({"$expr": one_of("$author", range(USERS, USERS + 20))}).deleted_count
    ],
    "`$or` in a join": aggregate(
        "posts", ONE_POST, join_posts(RELATED, {"$count": "n"}, u="$author", k="$k")
    ),
    "cursor over two keys": aggregate(
        "posts", ONE_POST, join_posts(BEFORE_CURSOR, *top(20, at=-1, _id=-1), at="$at", id="$_id")
    ),
    "`$in` as an expression": aggregate("posts", where({"$in": ["$k", [5, 9]]})),
    "filter behind a join": aggregate(
        "users", OWN_POSTS, where({"$and": [{"$eq": ["$_id", oid(7)]}, {"$size": "$j"}]})
    ),
    "page behind a join": aggregate("users", OWN_POSTS, *top(20, _id=1)),
    "parsed date": aggregate(
        "posts", where({"$lt": ["$at", {"$dateFromString": {"dateString": "2024-01-01T01:00Z"}}]})
    ),
    "converted constant": aggregate("posts", where({"$eq": ["$k", {"$toInt": "5"}]})),
    "relative time": aggregate("posts", where({"$gt": ["$at", {"$subtract": ["$$NOW", 1000]}]})),
    "join into a view": aggregate("users", {"$limit": 1}, join("short", "_id", "_id")),
    "schema scan": aggregate("posts", *schema_scan()),
    "group by date parts": aggregate("posts", {"$sortByCount": {"$let": MONTH}}),
    "`contains` as a pattern": aggregate(
        "posts", where({"$regexMatch": {"input": "$title", "regex": ".*ber 77.*", "options": "i"}})
    ),
}
OF_EVENTS: dict[str, Request] = {
    "page of a sorted view": aggregate("ranked", *top(5, _id=-1)),
    "groups that keep joined documents": aggregate(
        "events",
        {"$match": {"_id": {"$lt": 2000}}},
        join("lists", "g", "_id"),
        {"$group": {"_id": "$_id", "j": {"$first": "$j"}}},
        *top(5, _id=1),
    ),
    "join with many matches": aggregate(
        "events",
        join("items", "g", "g"),
        {"$group": {"_id": None, "n": {"$sum": {"$size": "$j"}}, "last": {"$max": "$text"}}},
    ),
    "graph outside a wildcard index": aggregate(
        "events", {"$match": {"_id": {"$lt": 300}}}, {"$graphLookup": GRAPH | {"as": "j"}}
    ),
    "join into a sharded view": aggregate(
        "events", {"$match": {"k": 7}}, join("short", "u", "_id")
    ),
    "400 `updateMany` by an index": update_each("u"),
    "400 `updateMany` by the shard key": update_each("k"),
}
GROUPS = {"default": (load_posts, OF_POSTS), "sharded": (load_events, OF_EVENTS)}


def measure(server: deployments.Deployment, db: Database, request: Request) -> tuple[float, Any]:
    """Return the CPU milliseconds and the answer. After a timeout, the answer is None."""
    samples: list[float] = []
    while len(samples) < RUNS and sum(samples) < CASE_SECONDS:
        before = server.cpu_seconds()
        try:
            answer = sorted(map(repr, request(db)))
        except ExecutionTimeout:
            answer = None
        time.sleep(0.002)  # the clock of another process omits its current run
        samples.append(server.cpu_seconds() - before)
    return 1e3 * min(samples), answer


def compare(topology: str, mongod: Path, directory: Path, only: str) -> None:
    load, requests = GROUPS[topology]
    with (
        deployments.psdb(topology, directory / "psdb") as psdb,
        deployments.mongodb(topology, directory / "mongodb", mongod) as mongodb,
        MongoClient(psdb.uri) as ours,
        MongoClient(mongodb.uri) as theirs,
    ):
        sides = [(psdb, ours.spellings), (mongodb, theirs.spellings)]
        for _, db in sides:
            load(db)
        print(f"\n| {topology} | CPU, ms: PSDB | MongoDB | Ratio |\n|---|--:|--:|--:|")
        for title in (title for title in requests if only in title):
            (a, actual), (b, expected) = (measure(*side, requests[title]) for side in sides)
            if actual is None or expected not in (None, actual):
                raise SystemExit(f"{title}: PSDB timed out, or its answer differs")
            note = " (timeout)" * (expected is None)
            print(f"| {title} | {a:.1f} | {b:.1f}{note} | {a / b:.2f} |", flush=True)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("topologies", nargs="*", default=list(GROUPS))
    parser.add_argument("--mongod", type=Path, help="a release build of MongoDB 7.0")
    parser.add_argument("--only", default="", help="run the cases whose title contains this text")
    options = parser.parse_args()
    if unknown := set(options.topologies) - GROUPS.keys():
        parser.error(f"unknown topology: {unknown.pop()}")
    mongod = options.mongod or deployments.find_mongod()
    for topology in options.topologies:
        with tempfile.TemporaryDirectory() as directory:
            compare(topology, mongod, Path(directory), options.only)


if __name__ == "__main__":
    main()
