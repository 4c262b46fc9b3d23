"""Streams that are filtered by key, and the images of large documents, against a model."""

from __future__ import annotations

import math
import random

import bson
import pytest
from bson import Int64, ObjectId, Regex

from integration.change_streams.batches import take

IDS = [0, 1, 2, 2.5, "a", Int64(2**40), ObjectId(bytes(12)), {"k": 1}]
UNUSUAL = [None, math.nan, {"$date": 1}, Regex("a", "i")]
IMAGES = {"full_document": "required", "full_document_before_change": "required"}


def _write(collection, rng):
    ids, value = rng.sample(IDS, rng.randint(1, 4)), rng.choice(UNUSUAL)
    present = collection.distinct("_id")
    match rng.choice(["insert", "insert", "update", "replace", "delete"]):
        case "insert" if new := [{"_id": one, "v": value} for one in ids if one not in present]:
            collection.insert_many(new)
        case "replace":
            collection.replace_one({"_id": ids[0]}, {"v": value, "n": rng.random()}, upsert=True)
        case "delete":
            collection.delete_many({"_id": {"$in": ids}})
        case _:
            collection.update_many({"_id": {"$in": ids}}, {"$inc": {"n": 1}})


@pytest.mark.long
@pytest.mark.parametrize("disabled", [[], ["eventKeys"]])
def test_a_filter_by_key_keeps_the_events_of_its_keys(db, disabled):
    rng, admin = random.Random(1), db.client.admin
    start = db.command("ping")["operationTime"]
    for _ in range(80):
        _write(db[rng.choice("ab")], rng)
    db.a.insert_one({"_id": "end"})

    def events(*stages):
        with db.watch(list(stages), start_at_operation_time=start) as stream:
            found = [next(stream)]
            while found[-1]["documentKey"]["_id"] != "end":
                found.append(next(stream))
        return found

    def uses():
        return admin.command("serverStatus")["load"]["optimizations"]["eventKeys"]

    whole, before = events(), uses()
    admin.command("setParameter", disabledOptimizations=disabled)
    try:
        for one in IDS:
            found = events({"$match": {"documentKey._id": {"$in": [one, "end"]}, "ns.coll": "a"}})
            kept = [e for e in whole if e["documentKey"]["_id"] in (one, "end")]
            assert [e["_id"] for e in found] == [e["_id"] for e in kept if e["ns"]["coll"] == "a"]
            assert len(found) > 2
    finally:
        admin.command("setParameter", disabledOptimizations=[])
    assert (uses() == before) == bool(disabled)


@pytest.mark.long
@pytest.mark.parametrize("rows", [100, 12_000])
@pytest.mark.parametrize("value", UNUSUAL, ids=["null", "nan", "tag", "regex"])
def test_the_images_of_a_large_document_are_whole(db, rows, value):
    c = db.create_collection("c", changeStreamPreAndPostImages={"enabled": True})
    c.create_index("n")
    body = [{"k": f"k{n}", "q": n / 7} for n in range(rows)]
    for number in (1, 2):
        c.insert_one({"_id": number, "n": 0, "v": {"unusual": value, "body": body}})
    writes = [
        lambda: c.update_one({"_id": 1}, {"$inc": {"n": 1}}),
        lambda: c.update_one({"_id": 1}, {"$set": {"v.body.3.q": 2**40}}),
        lambda: c.update_many({}, {"$push": {"log": 1}}),
        lambda: c.update_one({"_id": 1}, [{"$set": {"n": {"$add": ["$n", 2**40]}}}]),
        lambda: c.find_one_and_update({"_id": 2}, {"$unset": {"n": 1}}),
        lambda: c.delete_many({}),
    ]
    with c.watch(**IMAGES) as stream:
        for write in writes:
            before = {doc["_id"]: bson.encode(doc) for doc in c.find()}
            write()
            after = {doc["_id"]: bson.encode(doc) for doc in c.find()}
            changed = [one for one in before if before[one] != after.get(one)]
            events = take(stream, len(changed))
            images = [[e.get(f"fullDocument{x}") for x in ("BeforeChange", "")] for e in events]
            assert [[image and bson.encode(image) for image in pair] for pair in images] == [
                [before[one], after.get(one)] for one in changed
            ]
