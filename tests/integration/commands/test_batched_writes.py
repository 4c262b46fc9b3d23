"""Differential tests: writes by batch behave like writes of one document at a time."""

from __future__ import annotations

import random
import uuid

import bson
import pytest
from bson import Binary, Decimal128, Int64
from pymongo import DeleteOne, UpdateOne

from support.servers import RawClient
from support.slices import sample

UPDATES = [
    {"$inc": {"n": 1}},
    {"$inc": {"n": 2**31 - 9}, "$set": {"sub.x": True}},
    {"$inc": {"n": 0}},
    {"$inc": {"u": 1}},
    {"$inc": {"u": 1000}},
    {"$max": {"k": 3}},
    {"$mul": {"n": Decimal128("NaN")}},
    {"$set": {"n": "text"}},
    {"$set": {"n": 1, "gap": None}},
    {"$set": {"n": float("inf")}},
    {"$set": {"sub": {"$name": 1}}},
    {"$set": {"sub": {"x": 1}}, "$setOnInsert": {"new": 1}},
    {"$set": {"k": [1, 2]}},
    {"$set": {"_id": 3}},
    {"$unset": {"k": 1}},
    {"$rename": {"n": "m"}},
    {"$push": {"tags": {"t": 1}}},
    {"$push": {"tags": {"$each": [{"t": 2}, {"t": 3}]}}},
    {"$push": {"tags": {"$each": [{"t": 4}], "$slice": -2}}},
    {"$pull": {"tags": {"t": 1}}},
    {"$set": {"tags.$[].t": 7}},
    [{"$set": {"n": {"$multiply": ["$k", 2**30]}}}],
    [{"$set": {"u": {"$add": ["$u", 10]}, "k": {"$max": ["$k", 2]}}}],
    [{"$set": {"tags": {"$map": {"input": "$tags", "in": {"t": {"$divide": [9, "$k"]}}}}}}],
    [{"$set": {"tags": {"$map": {"input": "$tags", "in": {"t": "$k", "was": "$$this.t"}}}}}],
    [
        {
            "$replaceWith": {
                "$cond": [{"$gt": ["$k", 2]}, {"k": 0}, {"$mergeObjects": ["$$ROOT", {"n": 0}]}]
            }
        }
    ],
    [{"$project": {"k": 1}}],
]


def query(rng):
    return rng.choice(
        [
            {"_id": rng.randrange(40)},
            {"_id": rng.randrange(40)},
            {"_id": rng.randrange(40), "k": rng.randrange(5)},
            {"_id": rng.randrange(40), "k": {"$ne": 1}},
        ]
    )


def command(rng):
    kind, ordered = rng.randrange(7), rng.random() < 0.5
    many = rng.choice([{}, {"k": rng.randrange(5)}, {"_id": {"$gt": rng.randrange(30)}}])
    if kind < 3:
        return {"update": "c", "updates": [{"q": many, "u": rng.choice(UPDATES), "multi": True}]}
    if kind == 3:
        return {"delete": "c", "deletes": [{"q": {**many, "k": rng.randrange(5)}, "limit": 0}]}
    if kind == 4:
        deletes = [{"q": rng.choice([query(rng), {"u": n * 10}]), "limit": 1} for n in range(4)]
        return {"delete": "c", "deletes": deletes, "ordered": ordered}
    updates = [
        {"q": query(rng), "u": rng.choice([*UPDATES, {"k": 2}]), "upsert": rng.random() < 0.5}
        for _ in range(12)
    ]
    updates += [{"q": {"u": n * 10}, "u": {"$set": {"seen": n}}} for n in range(4)]
    return {"update": "c", "updates": updates, "ordered": ordered}


def history(db, seed, padding, **options):
    """Return the replies to random commands, with the data after each, and the change events."""
    rng, seen = random.Random(seed), []
    things = db.create_collection("c", **options)
    things.create_index("u", unique=True, sparse=True)
    things.create_index([("tags.t", 1), ("k", -1)])
    with things.watch() as stream:
        for number in range(36):
            if number % 12 == 0:
                things.delete_many({})
                things.insert_many(
                    {"_id": n, "u": n * 10, "pad": padding, "k": n % 5, "n": n, "tags": [{"t": n}]}
                    for n in range(20)
                )
            seen += [db.command(command(rng)), *things.find()]
        assert db.command("validate", "c")["valid"]
        things.drop()
        seen += [{name: event[name] for name in event if name != "_id"} for event in stream]
    return [bson.encode({name: one[name] for name in one if "Time" not in name}) for one in seen]


@pytest.mark.parametrize("seed", sample(range(6)))
def test_same_replies_documents_and_events(db, seed):
    padding = "" if seed % 2 else "x" * 2000  # large documents are decoded only in part
    options = {"changeStreamPreAndPostImages": {"enabled": seed % 3 == 0}}
    db.client.admin.command("setParameter", 1, disabledOptimizations=["updateBatches"])
    try:
        reference = history(db, seed, padding, **options)
    finally:
        db.client.admin.command("setParameter", 1, disabledOptimizations=[])
    assert history(db, seed, padding, **options) == reference


def test_each_result_of_a_pipeline_is_logged_in_its_shorter_form(db):
    db.c.insert_many({"_id": n, "a": "x", "pad": "y" * 99 * (n % 3)} for n in range(12))
    with db.c.watch() as stream:
        db.c.update_many({}, [{"$set": {"a": "z", "b": "z" * 9}}, {"$unset": "pad"}])
        db.c.update_many({"_id": {"$gt": 5}}, [{"$set": {"pad": "y" * 99}}])
        db.c.update_many({}, [{"$set": {"a": {"$concat": ["$a", "!"]}, "b": None}}])
        kinds = [next(stream)["operationType"] for _ in range(30)][18:]
    assert kinds == ["replace"] * 6 + ["update"] * 6


def test_an_error_late_in_a_write_unit_keeps_the_earlier_writes(db):
    rows = [{"_id": n, "n": "text" if n == 90 else 0, "pad": "x" * 500} for n in range(120)]
    reply = db.command("insert", "c", documents=[*rows[:100], rows[0], *rows[100:]], ordered=False)
    assert (reply["n"], [error["index"] for error in reply["writeErrors"]]) == (120, [100])
    db.command("update", "c", updates=[{"q": {}, "u": {"$inc": {"n": 1}}, "multi": True}])
    assert [one["n"] for one in db.c.find()] == [1] * 90 + ["text"] + [0] * 29
    assert db.c.delete_many({}).deleted_count == 120


def test_simple_statements_share_a_log_entry(db):
    db.c.insert_many({"_id": n} for n in range(3))
    before = db.command("serverStatus")["storageEngine"]["log"]["end"]
    db.c.bulk_write([UpdateOne({"_id": n}, {"$set": {"v": n}}, upsert=True) for n in range(6)])
    db.c.bulk_write([DeleteOne({"_id": n}) for n in range(6)])
    entries = db.command("serverStatus")["storageEngine"]["log"]["end"] - before
    assert entries in (2, 3)  # a periodic no-op may fall between them


def test_a_retried_batch_returns_its_first_results(db):
    db.c.insert_many({"_id": n, "n": 0} for n in range(300))
    updates = [{"q": {"_id": n % 310}, "u": {"$inc": {"n": 1}}, "upsert": True} for n in range(320)]
    session = {"lsid": {"id": Binary.from_uuid(uuid.uuid4())}, "txnNumber": Int64(1)}
    raw = RawClient(db.client.address)
    for _ in range(2):
        reply = raw.command({"update": "c", "updates": updates, **session, "$db": db.name})
        assert (reply["n"], reply["nModified"]) == (320, 310)
        assert reply["upserted"] == [{"index": n, "_id": n} for n in range(300, 310)]
        assert [one["n"] for one in db.c.find()] == [2] * 10 + [1] * 300
    raw.close()


@pytest.mark.parametrize("ordered", [True, False])
@pytest.mark.parametrize("failing", [1, 2, 9, 16, 39])
def test_a_duplicate_key_among_held_writes_fails_only_its_statement(db, ordered, failing):
    db.c.create_index("u", unique=True)
    values = [0 if n == failing else n for n in range(40)]
    updates = [
        {"q": {"_id": n}, "u": {"$set": {"u": u}}, "upsert": True} for n, u in enumerate(values)
    ]
    reply = db.command("update", "c", updates=updates, ordered=ordered)
    stored = [n for n in range(failing if ordered else 40) if n != failing]
    assert [(each["index"], each["code"]) for each in reply["writeErrors"]] == [(failing, 11000)]
    assert [each["index"] for each in reply["upserted"]] == stored
    assert list(db.c.find()) == [{"_id": n, "u": n} for n in stored]
    assert db.command("validate", "c")["valid"]


def test_held_writes_pass_a_unique_value_along(db):
    db.c.create_index("u", unique=True)
    db.c.insert_many({"_id": n, "u": n} for n in range(1, 40))
    downward = [UpdateOne({"_id": n}, {"$inc": {"u": -1}}) for n in range(1, 40)]
    assert db.c.bulk_write(downward).modified_count == 39
    upward = [{"q": {"_id": n}, "u": {"$inc": {"u": 1}}} for n in range(1, 40)]
    reply = db.command("update", "c", updates=upward, ordered=False)
    assert [each["index"] for each in reply["writeErrors"]] == list(range(38))
    assert db.command("validate", "c")["valid"]


def test_statements_on_equal_ids_see_each_other(db):
    things = db.create_collection("c", collation={"locale": "en", "strength": 1})
    ids = ["x", "y", "z", "w", "a", "A", 1, 1.0, "á", Int64(1)]
    result = things.bulk_write([UpdateOne({"_id": n}, {"$inc": {"n": 1}}, True) for n in ids])
    assert (result.upserted_count, result.modified_count) == (6, 4)
    assert list(things.find({"n": 3})) == [{"_id": "a", "n": 3}, {"_id": 1, "n": 3}]
