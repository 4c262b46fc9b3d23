"""The rows of `bench/shapes.py`.

The group `core` has kinds of work from NodeBB, Nightscout and Debezium, and kinds that resemble
public micro-benchmarks. The group `related` varies them, to show whether a gain is general.

A row is a generator that fills a database and yields the operation to measure. The operation
returns an answer that is the same on every server.
"""

from __future__ import annotations

import itertools
import queue
import random
import threading
from collections.abc import Callable, Iterable, Iterator
from contextlib import AbstractContextManager, contextmanager, nullcontext
from functools import partial
from itertools import cycle
from typing import Any, NamedTuple

from pymongo import UpdateMany
from pymongo.client_session import ClientSession
from pymongo.collection import Collection
from pymongo.database import Database

Document = dict[str, Any]
Operation = Callable[[], Any]
Operations = Iterator[Operation]


class Shape(NamedTuple):
    """A row. One call of its operation counts as `operations` operations."""

    group: str
    name: str
    prepare: Callable[[Database], AbstractContextManager[Operation]]
    topology: str
    operations: int


SHAPES: list[Shape] = []


def add(
    group: str,
    name: str,
    row: Callable[..., Operations],
    *arguments: Any,
    topology: str = "single",
    operations: int = 1,
    **options: Any,
) -> None:
    def prepare(db: Database) -> AbstractContextManager[Operation]:
        return contextmanager(row)(db, *arguments, **options)

    SHAPES.append(Shape(group, name, prepare, topology, operations))


core, related = partial(add, "core"), partial(add, "related")


# Data.


def sorted_sets(db: Database) -> None:
    """NodeBB's only collection: 100 sorted sets of 100 members, and 20 hashes."""
    db.c.create_index([("_key", 1), ("score", -1)])
    db.c.create_index([("_key", 1), ("value", -1)], unique=True, sparse=True)
    db.c.insert_many({"_key": f"k{i // 100}", "value": str(i), "score": i} for i in range(10_000))
    db.c.insert_many({"_key": f"p{i}", "n": 0} for i in range(20))


def one_sorted_set(db: Database) -> None:
    db.c.create_index([("_key", 1), ("value", -1)], unique=True, sparse=True)
    db.c.insert_many({"_key": "k", "value": str(i), "score": i} for i in range(10_000))


def treatments(db: Database) -> None:
    db.c.create_index("e")
    db.c.create_index("at")
    db.c.insert_many({"e": "a", "at": i} for i in range(1000))


def documents(count: int, make: Callable[[int, random.Random], Document]) -> Callable[..., None]:
    def fill(db: Database) -> None:
        rng = random.Random(1)
        db.c.insert_many({"_id": i} | make(i, rng) for i in range(count))

    return fill


def reading(_: int, rng: random.Random) -> Document:
    def numbers() -> Document:
        return {
            "a": rng.randrange(10),
            "b": rng.randrange(1000),
            "c": rng.random(),
            "d": rng.random(),
            "tags": [rng.randrange(10) for _ in range(3)],
        }

    return numbers() | {"e": numbers(), "f": rng.random(), "g": rng.random(), "h": rng.random()}


def article(i: int, rng: random.Random) -> Document:
    """A document of 8 KB."""
    sections = {f"s{n}": {"title": f"Section {n}", "text": "word " * 75} for n in range(19)}
    return reading(i, rng) | sections


def counters(_: int, __: random.Random) -> Document:
    """A document of 60 KB, with counters for each minute of a day."""
    minutes = {str(minute): {"n": 0.0, "t": 0.0, "v": 0.0} for minute in range(60)}
    return {"a": 0, "h": {str(hour): minutes for hour in range(24)}, "log": [], "z": 0}


def tree(i: int, _: random.Random) -> Document:
    """A document of 22 KB, with arrays at four levels."""
    leaves = [{"f": float(i), "g": float(i)}] * 5
    return {"a": [[{"b": {"c": [{"d": {"e": leaves}}] * 5}}] * 5] * 5}


def two_collections(db: Database) -> None:
    db.c.insert_many({"_id": i} for i in range(1000))
    db.other.insert_many({"_id": i, "padding": "x" * 16} for i in range(1000))


TINY = documents(100, lambda i, _: {"x": i})
ARTICLES = documents(100, article)
TREES = documents(100, tree)
COUNTERS = documents(1, counters)
SMALL = documents(500, lambda i, _: {"w": i, "x": i, "y": i, "z": i})
WORDS = documents(10, lambda i, _: {"x": f"w{i * 7}"})
ARRAYS = documents(1000, lambda _, rng: {"a": [rng.randrange(1000) for _ in range(250)]})
SERIES = documents(10_000, lambda i, rng: {"g": i // 1000, "x": rng.randrange(1000)})


def any_of(prefix: str, count: int) -> Document:
    return {"$in": [f"{prefix}{i}" for i in range(count)]}


# Operations.


def find(db: Database, fill: Callable[..., None], *arguments: Any, **options: Any) -> Operations:
    fill(db)
    yield lambda: list(db.c.find(*arguments, **options))


def aggregate(db: Database, fill: Callable[..., None], *stages: Document) -> Operations:
    fill(db)
    yield lambda: list(db.c.aggregate(list(stages)))


def unread(db: Database, fill: Callable[..., None], *stages: Document) -> Operations:
    """Return only the last result, where the client would take long to decode all of them."""
    fill(db)
    pipeline = list(stages)

    def run() -> Any:
        *_, last = filter(None, db.c.aggregate_raw_batches(pipeline))
        return last[-1000:]

    yield run


def update(db: Database, fill: Callable[..., None], change: Any) -> Operations:
    fill(db)
    db.c.update_one({"_id": 0}, change)
    stored = db.c.find_one()
    yield lambda: (db.c.update_one({"_id": 0}, change).modified_count, stored)


def update_each(
    db: Database, change: Any, query: Document | None = None, **setting: Any
) -> Operations:
    """Update many large documents in turn, so that none of them stays decoded."""
    db.create_collection("c", validator=setting.get("validator", {}))
    documents(200, lambda i, rng: counters(i, rng) | {"tags": [{"k": 1, "n": 0}]})(db)
    numbers = cycle(range(200))
    with db.client.start_session() as session:

        def run() -> int:
            with session.start_transaction() if setting.get("transaction") else nullcontext():
                wanted = {"_id": next(numbers)} | (query or {})
                return db.c.update_one(wanted, change, session=session).modified_count

        yield run


def in_transaction(
    db: Database, fill: Callable[..., None], write: Callable[..., int]
) -> Operations:
    """Commit one statement. `write` takes the collection and the session."""
    db.c.create_index("b")
    fill(db)
    with db.client.start_session() as session:
        yield lambda: session.with_transaction(partial(write, db.c))


def insert_copies(c: Collection, session: ClientSession) -> int:
    copies = [reading(n, random.Random(n)) for n in range(1000)]
    return len(c.insert_many(copies, session=session).inserted_ids)


def increment_all(c: Collection, session: ClientSession) -> int:
    return c.update_many({}, {"$inc": {"a": 1}}, session=session).modified_count


def insert(db: Database, keys: Document, **options: Any) -> Operations:
    db.c.create_index(keys, **options)
    rng = random.Random(1)
    batch = [reading(i, rng) for i in range(1000)]
    yield lambda: db.command("insert", "c", documents=batch)["n"]


def delete_nothing(db: Database) -> Operations:
    sorted_sets(db)
    query = {"_key": any_of("k", 220), "value": any_of("x", 32)}
    yield lambda: db.c.delete_many(query).deleted_count


def multi_updates(db: Database) -> Operations:
    sorted_sets(db)
    updates = [UpdateMany({"_key": f"p{i}"}, {"$inc": {"n": 1}}, upsert=True) for i in range(20)]
    yield lambda: db.c.bulk_write(updates, ordered=False).modified_count


def hash_traffic(db: Database, *, reads: int) -> Operations:
    """Alternate an upsert with reads, so that no request repeats the previous one."""
    sorted_sets(db)
    numbers = itertools.count()

    def run() -> Any:
        number = next(numbers)
        change = {"$set": {f"field{number % 50}": number}}
        db.c.update_one({"_key": f"hash{number // 2}"}, change, upsert=True)
        return [db.c.find_one({"_key": f"hash{number // 2 - n}"}, {"_id": 0}) for n in range(reads)]

    yield run


def spread(collection: Collection) -> None:
    if collection.database.client.is_mongos:
        command = {"shardCollection": collection.full_name, "key": {"_id": "hashed"}}
        collection.database.client.admin.command(command)


def watched_updates(db: Database, count: int) -> Operations:
    spread(db.c)
    db.c.insert_many([{"_id": i, "n": 0} for i in range(count)], ordered=False)
    events: queue.SimpleQueue[Document] = queue.SimpleQueue()
    stop = threading.Event()

    def read(stream: Any) -> None:
        while not stop.is_set():
            if (event := stream.try_next()) is not None:
                events.put(event["updateDescription"]["updatedFields"])

    def run() -> Any:
        for i in range(count):
            db.c.update_one({"_id": i}, {"$inc": {"n": 1}})
        # An idle shard holds back the last events until it writes.
        db.client.admin.command("appendOplogNote", data={"note": 1})
        return [events.get(timeout=60) for _ in range(count)]

    with db.client.watch() as stream:
        reader = threading.Thread(target=read, args=(stream,))
        reader.start()
        try:
            yield run
        finally:
            stop.set()
            reader.join()


def skipped_events(db: Database, count: int, *stages: Document) -> Operations:
    spread(db.other)
    db.create_collection("c")
    start = db.command("ping")["operationTime"]
    # MongoDB's router would send an ordered insert to the shards a few documents at a time.
    others = [{"_id": i, "name": "Ada", "n": i} for i in range(count)]
    db.other.insert_many(others, ordered=False)
    db.c.insert_one({"_id": "wanted"})
    db.other.insert_many({"_id": -i} for i in range(1, 20))

    def run() -> Any:
        with db.client.watch(list(stages), start_at_operation_time=start) as stream:
            event = stream.next()
            return event.get("event", event)["documentKey"]

    yield run


def window(function: Document, **bounds: Iterable[Any]) -> Document:
    output = {"w": function | {"window": bounds}}
    return {"$setWindowFields": {"partitionBy": "$g", "sortBy": {"_id": 1}, "output": output}}


def computed(expression: Any) -> Document:
    return {"$project": {"r": expression}}


# Rows.

TWO_LISTS = {"_key": any_of("k", 100), "value": any_of("x", 400)}
MERGED = (sorted_sets, {"_key": any_of("k", 100)}, {"_id": 0, "value": 1})
BY_SCORE = [("score", -1)]
core("two $in lists on a compound index", find, sorted_sets, TWO_LISTS)
core("delete_many with two $in lists", delete_nothing)
core("merge of 100 index ranges", find, *MERGED, sort=BY_SCORE)
core("merge of 100 index ranges, limit 20", find, *MERGED, sort=BY_SCORE, limit=20)
core("batch of 20 multi updates", multi_updates)
core(
    "covered $in of 5,000 values",
    find,
    one_sorted_set,
    {"_key": "k", "value": any_of("", 5000)},
    {"_id": 0, "value": 1},
)
core(
    "latest match of two indexes, none found",
    find,
    treatments,
    {"e": {"$eq": "b"}, "at": {"$gte": 0}},
    sort=[("at", -1)],
    limit=1,
)
core("find by key among upserts", hash_traffic, reads=9, operations=10)
core("single upsert", hash_traffic, reads=0)

BY_NAMESPACE = {"$match": {"ns": {"$in": [{"db": "shapes", "coll": "c"}]}}}
NAMED = {"namespace": {"$concat": ["$ns.db", ".", "$ns.coll"]}, "event": "$$ROOT"}
BY_PATTERN = (
    {"$replaceRoot": {"newRoot": NAMED | {"_id": "$_id"}}},
    {"$match": {"namespace": {"$regex": r"^shapes\.c$", "$options": "i"}}},
)
core("20,000 events skipped by ns", skipped_events, 20_000, BY_NAMESPACE)
core("20,000 events skipped by a computed name", skipped_events, 20_000, *BY_PATTERN)
core("two shards: watched update", watched_updates, 100, topology="sharded", operations=100)
core("two shards: 20,000 events skipped", skipped_events, 20_000, BY_NAMESPACE, topology="sharded")

DEEP = ("h.3.7.n", "h.12.30.t", "h.23.59.v")
BY_OPERATOR = {"$inc": dict.fromkeys(DEEP, 1)}
BY_PIPELINE = [{"$set": {path: {"$add": [f"${path}", 1]} for path in DEEP}}]
core("$inc deep in 60 KB", update, COUNTERS, BY_OPERATOR)
core("pipeline update deep in 60 KB", update, COUNTERS, BY_PIPELINE)
core("one field of 100 tiny documents", find, TINY, {}, {"x": 1})
core("exclude 8 fields of 100 x 8 KB", find, ARTICLES, {}, dict.fromkeys("abcdefgh", 0))
core("dotted projection through arrays", find, TREES, {}, {"a.b.c.d.e.f": 1, "_id": 0})
core("$project over 500 documents", aggregate, SMALL, {"$project": {"_id": 0, "x": 1, "y": 1}})
core("repeated $in of 1,000 strings", find, WORDS, {"x": any_of("w", 1000)})
core("insert 1,000, compound index", insert, {"a": 1, "b": 1})
core("insert 1,000, wildcard index", insert, {"a": 1, "$**": 1}, wildcardProjection={"e.tags": 1})
core("$minN of 250 numbers", aggregate, ARRAYS, computed({"$minN": {"input": "$a", "n": 10}}))
core("$sortArray", unread, ARRAYS, computed({"$sortArray": {"input": "$a", "sortBy": 1}}))
for name, argument in {
    "$firstN": {"input": "$x", "n": 10},
    "$maxN": {"input": "$x", "n": 10},
    "$top": {"output": "$x", "sortBy": {"x": 1}},
}.items():
    core(f"{name} over a range window", unread, SERIES, window({name: argument}, range=[-10, 10]))
core(
    "uncorrelated $lookup",
    unread,
    two_collections,
    {"$lookup": {"from": "other", "pipeline": [{"$match": {}}], "as": "all"}},
)
AVERAGE = {
    "lang": "js",
    "init": "function() { return {count: 0, sum: 0}; }",
    "accumulateArgs": ["$x"],
    "accumulate": "function(s, x) { return {count: s.count + 1, sum: s.sum + x}; }",
    "merge": "function(s, t) { return {count: s.count + t.count, sum: s.sum + t.sum}; }",
    "finalize": "function(s) { return s.sum / s.count; }",
}
core(
    "$accumulator",
    aggregate,
    SERIES,
    {"$group": {"_id": "$g", "mean": {"$accumulator": AVERAGE}}},
    {"$sort": {"_id": 1}},
)

related("dotted exclusion through arrays", find, TREES, {}, {"a.b.c.d.e.g": 0})
related("8 fields of 100 x 8 KB", find, ARTICLES, {}, dict.fromkeys("abcdefgh", 1))
related("nested fields of 100 x 8 KB", find, ARTICLES, {}, {"e.a": 1, "s18.title": 1})
related("$inc at the top of 60 KB", update, COUNTERS, {"$inc": {"a": 1, "z": 1}})
related("$push in 60 KB", update, COUNTERS, {"$push": {"log": {"$each": [1], "$slice": -50}}})
SCHEMA = {"$jsonSchema": {"required": ["a"], "properties": {"z": {"bsonType": "int"}}}}
related("each of 200 x 60 KB: $inc", update_each, BY_OPERATOR)
related("each of 200 x 60 KB: with a condition", update_each, BY_OPERATOR, {"a": {"$lt": 1}})
related("each of 200 x 60 KB: positional", update_each, {"$inc": {"tags.$.n": 1}}, {"tags.k": 1})
related("each of 200 x 60 KB: pipeline", update_each, BY_PIPELINE)
related("each of 200 x 60 KB: validator", update_each, BY_OPERATOR, validator=SCHEMA)
related("each of 200 x 60 KB: transaction", update_each, BY_OPERATOR, transaction=True)
related("transaction: insert 1,000", in_transaction, ARTICLES, insert_copies)
related("transaction: update 100 x 8 KB", in_transaction, ARTICLES, increment_all)
related("transaction: update 2,000", in_transaction, documents(2000, reading), increment_all)
related("insert 1,000, five-field index", insert, dict.fromkeys("abcgh", 1))
related("insert 1,000, multikey compound index", insert, {"a": 1, "e.tags": 1})
related("insert 1,000, wildcard index of all fields", insert, {"$**": 1})
for name, argument in {
    "$maxN": {"input": "$a", "n": 10},
    "$max": "$a",
    "$avg": "$a",
    "$stdDevPop": "$a",
    "$in": [-1, "$a"],
    "$indexOfArray": ["$a", -1],
    "$reverseArray": "$a",
    "$filter": {"input": "$a", "cond": {"$lt": ["$$this", 100]}},
    "$map": {"input": "$a", "in": {"$add": ["$$this", 1]}},
    "$setIsSubset": [[1, 2], "$a"],
}.items():
    related(f"{name} of 250 numbers", unread, ARRAYS, computed({name: argument}))
for name, argument in {
    "$sum": "$x",
    "$min": "$x",
    "$push": "$x",
    "$lastN": {"input": "$x", "n": 10},
    "$minN": {"input": "$x", "n": 10},
    "$bottomN": {"output": "$x", "sortBy": {"x": 1, "_id": 1}, "n": 10},
}.items():
    for kind in ("range", "documents"):
        stage = window({name: argument}, **{kind: [-10, 10]})
        related(f"{name} over a {kind} window", unread, SERIES, stage)
