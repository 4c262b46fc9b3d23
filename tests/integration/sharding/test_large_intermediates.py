"""The size limit applies to a pipeline's results, not to what shards send to the router."""

from __future__ import annotations

import pytest

from support.errors import code_of

pytestmark = pytest.mark.long
JOIN = {"$lookup": {"from": "f", "localField": "k", "foreignField": "_id", "as": "j"}}


def shard(collection, field):
    admin = collection.database.client.admin
    admin.command("shardCollection", collection.full_name, key={field: "hashed"})


@pytest.mark.parametrize(("accumulator", "count"), [("push", 600), ("addToSet", 200)])
def test_partial_groups_of_a_join(db, accumulator, count):
    shard(db.c, "_id")
    if accumulator == "addToSet":
        shard(db.f, "_id")
    db.c.insert_many({"k": 1} for _ in range(count))
    db.f.insert_one({"_id": 1, "text": "x" * 100_000})
    stages = [JOIN, {"$group": {"_id": None, "a": {f"${accumulator}": "$$ROOT"}}}]
    ids = db.c.aggregate([*stages, {"$project": {"a": "$a._id"}}]).next()["a"]
    assert sorted(ids) == sorted(db.c.distinct("_id"))
    assert code_of(db.c.aggregate, stages) == 10334


def test_groups_by_the_shard_key(db):
    shard(db.c, "k")
    db.c.insert_many({"k": k, "s": ""} for k in range(4000))
    db.c.insert_many({"k": 3990, "s": str(n) * 1_000_000} for n in range(9))
    db.f.insert_one({"_id": 1})
    stages = [
        {"$group": {"_id": "$k", "a": {"$push": "$s"}}},
        {"$set": {"b": {"$reverseArray": "$a"}, "k": 1}},
        {"$sort": {"_id": 1}},
    ]
    size = {"$add": [{"$size": "$a"}, {"$size": "$b"}]}
    sizes = [*stages, {"$project": {"n": size}}]
    expected = [{"_id": k, "n": 20 if k == 3990 else 2} for k in range(4000)]
    assert list(db.c.aggregate(sizes)) == expected
    with db.client.start_session() as session, session.start_transaction():
        assert list(db.c.aggregate(sizes, session=session)) == expected
    total = {"$group": {"_id": "$j", "n": {"$sum": size}}}
    for before in (stages, stages[:2]):
        assert db.c.aggregate([*before, JOIN, total]).next()["n"] == 8018
    explained = {"aggregate": "c", "pipeline": sizes, "cursor": {}}
    assert db.command("explain", explained, verbosity="executionStats")["ok"]


def test_an_oversized_result_that_the_router_only_passes_on(db):
    shard(db.c, "_id")
    db.c.insert_many([{"s": "x" * 9_000_000}, *({"s": ""} for _ in range(20))])
    assert code_of(lambda: list(db.c.aggregate([{"$set": {"t": "$s"}}]))) == 10334
