"""Differential test: filters, updates and validators that decode only a part of a large document.

The reference documents have a field with a `$` name, so they are not plain and are decoded whole.
"""

from __future__ import annotations

import random
from contextlib import nullcontext

import bson
import pytest
from pymongo.errors import OperationFailure

from support.slices import sample

SCHEMA = {"$jsonSchema": {"required": ["k"], "properties": {"n": {"bsonType": "number"}}}}
VALIDATORS = [{}, SCHEMA, {"tags.2": {"$exists": False}}, {"$jsonSchema": {"maxProperties": 8}}]
FILTERS = [
    {},
    {"k": 1},
    {"n": {"$lt": 3}},
    {"tags.t": 1},
    {"tags": {"$elemMatch": {"t": {"$gte": 1}}}},
    {"$or": [{"sub.x": 1}, {"m": {"$exists": True}}]},
    {"$expr": {"$gte": ["$n", "$k"]}},
    SCHEMA,
]
UPDATES = [
    {"$inc": {"n": 1}},
    {"$set": {"n": "text"}},
    {"$unset": {"k": 1}},
    {"$set": {"k": 1, "n": 0}},
    {"$push": {"tags": {"t": 1}}},
    {"$inc": {"tags.$.t": 1}},
    {"$set": {"sub.$": 1}},
    [{"$set": {"n": {"$add": ["$n", 2**31]}}}],
    [{"$set": {"n": "$n"}}],
    [{"$set": {"m": "$k", "k": "$absent", "sub.y": "$sub.x"}}],
    [{"$set": {"tags": {"$concatArrays": ["$tags", [{"t": "$n"}]]}}}],
    [{"$set": {"m": {"$range": [0, 3000]}}}],
    [{"$set": {"m": {"$size": {"$objectToArray": "$$ROOT"}}}}],
    [{"$set": {"m": {"$getField": "k"}}}, {"$unset": "sub.x"}],
    [{"$unset": "k"}, {"$set": {"m": 0}}, {"$set": {"k": 2}}],
    [{"$unset": ["_id", "m"]}],
    [{"$set": {"_id": 99}}],
]


def history(db, seed, name, padding):
    """Return the replies to random updates, with the data after each, and the change events."""
    rng, seen = random.Random(seed), []
    things = db.create_collection("c", validator=VALIDATORS[seed % len(VALIDATORS)])
    things.create_index("tags.t")
    with things.watch() as stream, db.client.start_session() as session:
        for _ in range(80):
            # Each update starts from a version that has not been decoded and cached yet.
            things.delete_many({})
            fields = {"k": 1, "pad": {name: padding}, "n": 0, "sub": {"x": 1}, "tags": [{"t": 1}]}
            things.insert_one({"_id": 0} | fields)
            query, change = {"_id": 0} | rng.choice(FILTERS), rng.choice(UPDATES)
            try:
                with session.start_transaction() if rng.random() < 0.2 else nullcontext():
                    result = things.update_one(query, change, session=session)
                seen.append({"n": result.matched_count, "modified": result.modified_count})
            except OperationFailure as error:
                seen.append({"code": error.code})
            seen += things.find()
        assert db.command("validate", "c")["valid"]
        things.drop()
        for event in stream:
            seen.append({"type": event["operationType"], "u": event.get("updateDescription")})
    return [bson.encode(one).replace(name.encode(), b"name") for one in seen]


@pytest.mark.long
@pytest.mark.parametrize("seed", sample(range(8), 1))
def test_same_replies_documents_and_events(db, seed):
    padding = "x" * (300_000 if seed % 3 == 1 else 10_000)  # the larger one is written in slices
    assert history(db, seed, "_pad", padding) == history(db, seed, "$pad", padding)
