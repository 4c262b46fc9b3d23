"""Server CPU time beside MongoDB 7.0 for queries whose spelling can hide their cheapest plan.

    .venv/bin/python bench/query_spellings.py [default sharded] [--mongod PATH] [--only TEXT]

The pipelines imitate those that Prisma and Metabase generate, and add joins into views and across
shards. Each figure is the lowest of up to five runs. The two servers' answers must agree.
"""

from __future__ import annotations

import datetime
from collections.abc import Callable
from typing import Any

import pairs
from bson import ObjectId
from pymongo import UpdateMany
from pymongo.database import Database
from pymongo.errors import ExecutionTimeout

POSTS, USERS, EVENTS, ITEMS = 20_000, 2000, 24_000, 8000
RUNS, CASE_MS, TIMEOUT_MS = 5, 1500, 6000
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
    "join without an index": aggregate("posts", {"$limit": 5}, join("posts", "title", "title")),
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


def answer_of(db: Database, request: Request) -> list[str] | None:
    """Return a request's results in a fixed order, or None after a timeout."""
    try:
        return sorted(map(repr, request(db)))
    except ExecutionTimeout:
        return None


def lowest(side: pairs.Side, request: Request) -> tuple[float, list[str] | None]:
    samples: list[float] = []
    while len(samples) < RUNS and sum(samples) < CASE_MS:
        cost, answer = side.run(answer_of, request)
        samples.append(cost)
    return min(samples), answer


def measure(sides: list[pairs.Side], request: Request) -> tuple[float, float, str]:
    (ours, actual), (theirs, expected) = (lowest(side, request) for side in sides)
    if actual is None or expected not in (None, actual):
        raise SystemExit("PSDB timed out, or its answer differs")
    return ours, theirs, " (timeout)" * (expected is None)


WORKLOADS = {
    "default": pairs.Workload(load_posts, OF_POSTS, measure),
    "sharded": pairs.Workload(load_events, OF_EVENTS, measure),
}

if __name__ == "__main__":
    pairs.main(__doc__, WORKLOADS, list(WORKLOADS))
