"""The data and the workloads that `bench/versus.py` runs on PSDB and on MongoDB."""

from __future__ import annotations

import datetime
import itertools
import random
from collections.abc import Callable
from typing import Any, NamedTuple

import pymongo
from bson import ObjectId
from pymongo.collection import Collection

WORDS = [
    "lamp", "desk", "chair", "table", "light", "green", "small", "large", "steel", "wooden",
    "quiet", "fast", "cheap", "solid", "round", "plain", "soft", "warm", "bright", "heavy",
]  # fmt: skip
STATES = ["new", "paid", "sent", "done", "void"]
START = datetime.datetime(2025, 1, 1, tzinfo=datetime.UTC)
CUSTOMERS = 5000
BATCH = 5000
PEOPLE = 1000
Document = dict[str, Any]

PLAIN = "no setting"
_SCHEMA = {
    "bsonType": "object",
    "required": ["name", "n"],
    "properties": {"name": {"bsonType": "string"}, "n": {"bsonType": "int", "minimum": 0}},
}
SETTINGS: dict[str, tuple[Document, Document]] = {
    PLAIN: ({}, {}),
    "a validator": ({}, {"validator": {"$jsonSchema": _SCHEMA}}),
    "timeoutMS": ({"timeoutMS": 60_000}, {}),
    "majority reads": ({"readConcernLevel": "majority"}, {}),
    "wtimeout": ({"w": "majority", "wTimeoutMS": 10_000}, {}),
}
"""Settings that applications commonly have: the options of the client and of the collection."""


class Dataset:
    """A client of one server, with the data loaded. Equal seeds give equal data and requests."""

    def __init__(self, uri: str, docs: int, seed: int) -> None:
        self.client: pymongo.MongoClient[Document] = pymongo.MongoClient(uri)
        self.docs = docs
        self.rng = random.Random(seed)
        self.numbers = itertools.count(10**7)
        self.client.drop_database("versus")
        self.db = self.client.versus
        self._orders = [_order(self.rng, 0) for _ in range(BATCH)]
        self.wide = {"key": 1} | {f"field{n}": f"value {n}" for n in range(200_000)}
        self._load_orders()
        self._load_small_collections()
        self.settings = {name: self._load_with(uri, name) for name in SETTINGS}

    def _load_orders(self) -> None:
        if self.client.is_mongos:
            self.client.admin.command("shardCollection", "versus.orders", key={"_id": "hashed"})
        for first in range(0, self.docs, BATCH):
            numbers = range(first, min(self.docs, first + BATCH))
            self.db.orders.insert_many([_order(self.rng, number) for number in numbers])
        self.db.orders.create_index([("customer", 1), ("at", -1)])

    def _load_small_collections(self) -> None:
        db, rng = self.db, self.rng
        db.customers.insert_many(
            {"_id": n, "name": f"name {n}", "region": f"r{n % 12}", "visits": 0, "seen": []}
            for n in range(CUSTOMERS)
        )
        db.places.insert_many(_place(rng, n) for n in range(10_000))
        db.places.create_index([("text", "text")])
        db.places.create_index([("spot", "2dsphere")])
        db.jobs.create_index([("state", 1), ("due", 1)])
        db.jobs.insert_many(
            {"_id": n, "state": "new", "due": n * 7919 % 10007} for n in range(5000)
        )
        db.users.create_index("mail", unique=True)
        db.images.insert_many(_image(rng, n) for n in range(400))
        db.keys.insert_many({"_id": n, "key": [f"k{n}"]} for n in range(min(self.docs, 50_000)))

    def _load_with(self, uri: str, setting: str) -> Collection[Document]:
        """Return a new collection that is used with one of `SETTINGS`."""
        client_options, collection_options = SETTINGS[setting]
        db = pymongo.MongoClient(uri, **client_options).versus
        people = db.create_collection(
            f"people{list(SETTINGS).index(setting)}", **collection_options
        )
        people.insert_many({"_id": n, "name": "Ada", "n": n} for n in range(PEOPLE))
        return people

    def close(self) -> None:
        self.client.drop_database("versus")
        for client in (self.client, *(each.database.client for each in self.settings.values())):
            client.close()

    def fresh(self, count: int) -> list[Document]:
        """Return orders with unused ids."""
        return [{**document, "_id": next(self.numbers)} for document in self._orders[:count]]

    def change(self) -> None:
        """Update 100 orders, so that no round can reuse the previous round's results."""
        self.db.orders.bulk_write(
            [
                pymongo.UpdateOne({"_id": self.rng.randrange(self.docs)}, {"$inc": {"total": 1}})
                for _ in range(100)
            ]
        )


def _order(rng: random.Random, number: int) -> Document:
    return {
        "_id": number,
        "ref": ObjectId(rng.randbytes(12)),
        "customer": rng.randrange(CUSTOMERS),
        "state": rng.choice(STATES),
        "at": START + datetime.timedelta(seconds=rng.randrange(365 * 86400)),
        "total": rng.randrange(100000) / 4,
        "ship": {"city": f"city {rng.randrange(200)}", "zip": rng.randrange(10000, 99999)},
        "lines": [
            {
                "sku": f"sku{rng.randrange(1000)}",
                "qty": rng.randrange(1, 9),
                "price": rng.randrange(4000) / 4,
            }
            for _ in range(rng.randrange(1, 5))
        ],
        "tags": rng.sample(WORDS, 2),
        "note": " ".join(rng.choices(WORDS, k=6)),
    }


def _place(rng: random.Random, number: int) -> Document:
    return {
        "_id": number,
        "text": " ".join(f"{word}{rng.randrange(30)}" for word in rng.choices(WORDS, k=12)),
        "spot": {"type": "Point", "coordinates": [rng.uniform(5, 15), rng.uniform(45, 55)]},
    }


def _image(rng: random.Random, number: int) -> Document:
    boxes = [
        {"label": rng.choice(WORDS), "score": rng.random(), "box": [rng.random() for _ in range(4)]}
        for _ in range(20)
    ]
    return {"_id": number, "boxes": boxes}


Run = Callable[[Dataset], object]


class Workload(NamedTuple):
    """A row of the comparison. `run` is called `calls` times per round; its results must match."""

    group: str
    name: str
    calls: int
    run: Run


WORKLOADS: list[Workload] = []


def row(group: str, name: str, calls: int = 1) -> Callable[[Run], Run]:
    """Return a decorator that registers a workload."""

    def add(run: Run) -> Run:
        WORKLOADS.append(Workload(group, name, calls, run))
        return run

    return add


row("requests", "find_one by _id", 200)(
    lambda s: s.db.orders.find_one({"_id": s.rng.randrange(s.docs)})
)
row("requests", "page of 10 by an index, projected", 100)(
    lambda s: list(
        s.db.orders.find({"customer": s.rng.randrange(CUSTOMERS)}, {"at": 1, "total": 1})
        .sort("at", -1)
        .limit(10)
    )
)
row("requests", "$in of 50", 50)(
    lambda s: sorted(
        d["_id"] for d in s.db.orders.find({"_id": {"$in": s.rng.sample(range(s.docs), 50)}})
    )
)
row("requests", "count by an index", 100)(
    lambda s: s.db.orders.count_documents({"customer": s.rng.randrange(CUSTOMERS)})
)
row("requests", "short pipeline with $lookup", 50)(
    lambda s: list(
        s.db.orders.aggregate(
            [
                {"$match": {"customer": s.rng.randrange(CUSTOMERS)}},
                {"$sort": {"at": -1}},
                {"$limit": 5},
                {
                    "$lookup": {
                        "from": "customers",
                        "localField": "customer",
                        "foreignField": "_id",
                        "as": "c",
                    }
                },
                {
                    "$project": {
                        "total": 1,
                        "who": {"$first": "$c.name"},
                        "items": {"$sum": "$lines.qty"},
                    }
                },
            ]
        )
    )
)
row("requests", "insert_one, unique index", 100)(
    lambda s: (
        s.db.users.insert_one(
            {"_id": (n := next(s.numbers)), "mail": f"u{n}@example.org", "made": START}
        ).inserted_id
    )
)
row("requests", "update_one, $inc and $push", 100)(
    lambda s: (
        s.db.customers.update_one(
            {"_id": s.rng.randrange(CUSTOMERS)},
            {"$inc": {"visits": 1}, "$push": {"seen": {"$each": [1], "$slice": -5}}},
        ).modified_count
    )
)
row("requests", "upsert by a unique field", 100)(
    lambda s: (
        s.db.users.update_one(
            {"mail": f"m{s.rng.randrange(300)}@example.org"}, {"$inc": {"n": 1}}, upsert=True
        ).modified_count
    )
)
row("requests", "take a job from a queue", 100)(
    lambda s: s.db.jobs.find_one_and_update(
        {"state": "new"}, {"$set": {"state": "taken"}}, sort=[("due", 1)]
    )
)


@row("requests", "transaction: a read, three writes", 40)
def transaction(s: Dataset) -> object:
    who, number = s.rng.randrange(CUSTOMERS), next(s.numbers)
    with s.client.start_session() as session, session.start_transaction():
        seen = s.db.customers.find_one({"_id": who}, session=session)
        s.db.customers.update_one({"_id": who}, {"$inc": {"visits": 1}}, session=session)
        s.db.users.insert_one({"_id": number, "mail": f"t{number}@example.org"}, session=session)
        s.db.jobs.insert_one({"_id": number, "state": "later", "due": 0}, session=session)
    return seen


def with_setting(name: str) -> None:
    """Register the three most common requests with one of `SETTINGS`."""
    row("settings", f"find_one, {name}", 200)(
        lambda s: s.settings[name].find_one({"_id": s.rng.randrange(PEOPLE)})
    )
    row("settings", f"insert_one, {name}", 100)(
        lambda s: (
            s.settings[name].insert_one({"_id": next(s.numbers), "name": "Ada", "n": 1}).inserted_id
        )
    )
    row("settings", f"update_one, {name}", 100)(
        lambda s: (
            s.settings[name]
            .update_one({"_id": s.rng.randrange(PEOPLE)}, {"$inc": {"n": 1}})
            .modified_count
        )
    )


for setting in SETTINGS:
    with_setting(setting)


@row("test setup", "create, use and drop a database with 3 collections and 4 indexes", 3)
def database_lifecycle(s: Dataset) -> object:
    db = s.client[f"versus_{next(s.numbers)}"]
    db.a.create_index("customer")
    db.a.create_index("ref", unique=True)
    db.b.create_index([("x", 1), ("y", -1)])
    db.c.create_index("at", expireAfterSeconds=10**9)
    db.a.insert_many(s.fresh(20))
    db.b.insert_one({"x": 1})
    db.c.insert_one({"at": START})
    found = db.a.count_documents({"state": "paid"})
    s.client.drop_database(db)
    return found


@row("test setup", "fill and empty two collections", 10)
def fill_and_empty(s: Dataset) -> object:
    s.db.e1.insert_many(s.fresh(20))
    s.db.e2.insert_one({"x": 1})
    return [s.db[name].delete_many({}).deleted_count for name in ("e1", "e2")], len(
        s.db.list_collection_names()
    )


CHANGE_STREAM = "open a change stream, receive one event, close"
"""Not run on a sharded cluster, where MongoDB waits seconds for a no-op on each idle shard."""


@row("test setup", CHANGE_STREAM, 10)
def change_stream(s: Dataset) -> object:
    with s.db.w.watch() as stream:
        s.db.w.insert_one({"_id": next(s.numbers)})
        return next(stream)["documentKey"]


@row("test setup", "a new query shape", 60)
def new_query_shape(s: Dataset) -> object:
    fields = s.rng.sample(["visits", "name", "region", "a", "b", "c", "d.e", "f"], 3)
    return list(
        s.db.customers.aggregate(
            [
                {
                    "$match": {
                        "_id": s.rng.randrange(CUSTOMERS),
                        "$or": [{f: {"$exists": s.rng.random() < 0.5}} for f in fields],
                    }
                },
                {
                    "$set": {
                        f"n{next(s.numbers)}": {
                            "$concat": [{"$toString": {"$ifNull": ["$" + f, 0]}} for f in fields]
                        }
                    }
                },
            ]
        )
    )


row("bulk", "insert_many of 5,000 orders")(
    lambda s: len(s.db.bulk.insert_many(s.fresh(5000)).inserted_ids)
)
row("bulk", "build two indexes on them, one multikey")(
    lambda s: s.db.bulk.create_indexes(
        [pymongo.IndexModel([("customer", 1), ("at", -1)]), pymongo.IndexModel("lines.sku")]
    )
)
row("bulk", "insert_many of 5,000 with those indexes")(
    lambda s: len(s.db.bulk.insert_many(s.fresh(5000)).inserted_ids)
)
row("bulk", "update_many of 10,000")(
    lambda s: (
        s.db.bulk.update_many(
            {}, {"$inc": {"total": 1}, "$set": {"ship.checked": True}}
        ).modified_count
    )
)
row("bulk", "bulk_write of 2,000 upserts")(
    lambda s: (
        s.db.bulk.bulk_write(
            [
                pymongo.UpdateOne({"_id": n % 1500}, {"$inc": {"n": 1}}, upsert=True)
                for n in range(2000)
            ]
        ).upserted_count
    )
)
row("bulk", "delete_many of 11,500, and a drop")(
    lambda s: (s.db.bulk.delete_many({}).deleted_count, s.db.bulk.drop())
)


def analysis(name: str, *pipeline: Document) -> None:
    row("analytics", name)(lambda s: list(s.db.orders.aggregate(list(pipeline))))


BY_ID, COUNT = {"$sort": {"_id": 1}}, {"$count": "n"}
analysis("count by two fields", {"$match": {"state": "paid", "ship.zip": {"$gt": 50000}}}, COUNT)
analysis("count by a regular expression", {"$match": {"note": {"$regex": "steel.*lamp"}}}, COUNT)
analysis(
    "count by $elemMatch",
    {"$match": {"lines": {"$elemMatch": {"qty": {"$gt": 6}, "price": {"$lt": 100}}}}},
    COUNT,
)
analysis(
    "count by $expr",
    {"$match": {"$expr": {"$gt": ["$total", {"$multiply": ["$customer", 3]}]}}},
    COUNT,
)
analysis(
    "$group by a field",
    {
        "$group": {
            "_id": "$ship.city",
            "sum": {"$sum": "$total"},
            "top": {"$max": "$total"},
            "n": {"$sum": 1},
        }
    },
    BY_ID,
)
analysis(
    "$group by month and state",
    {
        "$group": {
            "_id": {"m": {"$dateToString": {"date": "$at", "format": "%Y-%m"}}, "s": "$state"},
            "mean": {"$avg": "$total"},
        }
    },
    BY_ID,
)
analysis(
    "$unwind and $group",
    {"$unwind": "$lines"},
    {
        "$group": {
            "_id": "$lines.sku",
            "sum": {"$sum": {"$multiply": ["$lines.qty", "$lines.price"]}},
        }
    },
    BY_ID,
)
analysis(
    "computed fields, $map and $filter",
    {
        "$set": {
            "big": {
                "$sum": {
                    "$map": {
                        "input": {
                            "$filter": {"input": "$lines", "cond": {"$gt": ["$$this.qty", 2]}}
                        },
                        "in": "$$this.price",
                    }
                }
            }
        }
    },
    {"$group": {"_id": {"$cond": [{"$gt": ["$big", 500]}, "high", "low"]}, "n": {"$sum": 1}}},
    BY_ID,
)
analysis("top 10", {"$sort": {"total": -1, "_id": 1}}, {"$limit": 10})
analysis("a page deep in a sort", {"$sort": {"at": 1, "_id": 1}}, {"$skip": 20000}, {"$limit": 10})
analysis(
    "latest of each customer",
    {"$sort": {"at": -1, "_id": 1}},
    {"$group": {"_id": "$customer", "last": {"$first": "$total"}}},
    {"$group": {"_id": None, "sum": {"$sum": "$last"}}},
)
analysis(
    "$lookup of a fifth, and $group",
    {"$match": {"state": "paid"}},
    {"$lookup": {"from": "customers", "localField": "customer", "foreignField": "_id", "as": "c"}},
    {"$unwind": "$c"},
    {"$group": {"_id": "$c.region", "sum": {"$sum": "$total"}}},
    BY_ID,
)
analysis(
    "running sums",
    {"$match": {"state": "sent"}},
    {
        "$setWindowFields": {
            "partitionBy": "$ship.city",
            "sortBy": {"_id": 1},
            "output": {"run": {"$sum": "$total", "window": {"documents": ["unbounded", 0]}}},
        }
    },
    {"$group": {"_id": None, "top": {"$max": "$run"}}},
)
analysis(
    "$facet",
    {
        "$facet": {
            "tags": [{"$unwind": "$tags"}, {"$group": {"_id": "$tags", "n": {"$sum": 1}}}, BY_ID],
            "sums": [{"$bucket": {"groupBy": "$total", "boundaries": [0, 1000, 10000, 10**6]}}],
        }
    },
)
row("analytics", "distinct")(lambda s: sorted(s.db.orders.distinct("ship.city")))
row("analytics", "read a fifth, three fields")(
    lambda s: sum(
        d["total"]
        for d in s.db.orders.find({"state": "done"}, {"total": 1, "at": 1, "ship.city": 1})
    )
)
row("analytics", "$text", 10)(
    lambda s: sorted(
        d["_id"]
        for d in s.db.places.find(
            {"$text": {"$search": f"lamp{s.rng.randrange(30)} desk{s.rng.randrange(30)}"}},
            {"_id": 1},
        )
    )
)
row("analytics", "$near", 10)(
    lambda s: [
        d["_id"]
        for d in s.db.places.find(
            {
                "spot": {
                    "$near": {
                        "$geometry": {
                            "type": "Point",
                            "coordinates": [s.rng.uniform(6, 14), s.rng.uniform(46, 54)],
                        }
                    }
                }
            }
        ).limit(10)
    ]
)


def on_images(name: str, *pipeline: Document) -> None:
    """Register a pipeline over 400 documents that each have an array of 20 objects."""
    row("large documents", name)(lambda s: list(s.db.images.aggregate(list(pipeline))))


on_images("$set of a constant, then $out", {"$set": {"seen": True}}, {"$out": "images_copy"})
on_images(
    "$filter of an array",
    {"$set": {"boxes": {"$filter": {"input": "$boxes", "cond": {"$gt": ["$$this.score", 0.5]}}}}},
)
on_images(
    "$unwind of an array, and $group",
    {"$unwind": "$boxes"},
    {"$group": {"_id": "$boxes.label", "n": {"$sum": 1}}},
    BY_ID,
)
RELABELED = {
    "$let": {
        "vars": {"label": {"$toUpper": "$$this.label"}},
        "in": {"$mergeObjects": ["$$this", {"label": "$$label"}]},
    }
}
on_images(
    "$map with $let and $mergeObjects",
    {"$set": {"boxes": {"$map": {"input": "$boxes", "in": RELABELED}}}},
)
row("large documents", "$set of a field, then $merge")(
    lambda s: list(
        s.db.images.aggregate([{"$set": {"version": next(s.numbers)}}, {"$merge": "images"}])
    )
)
row("large documents", "replace_one with 200,000 fields")(
    lambda s: (
        s.db.wide.replace_one(
            {"key": 1}, s.wide | {"version": next(s.numbers)}, upsert=True
        ).modified_count
    )
)
row("large documents", "distinct of 50,000 one-element arrays")(
    lambda s: sorted(s.db.keys.distinct("key"))
)
