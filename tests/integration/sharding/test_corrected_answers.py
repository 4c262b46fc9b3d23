"""Corner cases of commands that reach two shards, with the results of mongos 8.3."""

from __future__ import annotations

import pytest
from bson import Code

from support.errors import code_of


@pytest.fixture
def parts(db):
    """A collection with one document on each of two shards."""
    admin, ns = db.client.admin.command, db.parts.full_name
    admin("shardCollection", ns, key={"z": 1})
    admin("split", ns, middle={"z": 5})
    primary = db.client.config.databases.find_one(db.name)["primary"]
    other = db.client.config.shards.find_one({"_id": {"$ne": primary}})["_id"]
    admin("moveChunk", ns, find={"z": 5}, to=other)
    db.parts.insert_many(
        [{"_id": 1, "z": 1, "kg": 3, "v": "x"}, {"_id": 2, "z": 9, "kg": [4, 7], "v": 2**63 - 1}]
    )
    return db.parts


def test_a_merged_find_has_the_metadata_of_the_shards(parts):
    def find(projection=None, **options):
        return list(parts.find({}, projection, sort=[("kg", -1)], hint="z_1", **options))

    expected = {"sortKey": [[7], [3]], "recordId": [1, 1], "indexKey": [{"z": 9}, {"z": 1}]}
    for kind, values in expected.items():
        assert find({"_id": 0, "z": 1, "m": {"$meta": kind}}) == [
            {"z": z, "m": value} for z, value in zip((9, 1), values, strict=True)
        ]
    assert find(return_key=True) == [{"z": 9}, {"z": 1}]
    assert find({"_id": 1}, show_record_id=True) == [{"_id": n, "$recordId": 1} for n in (2, 1)]


@pytest.mark.parametrize("kind", ["merge", "reduce", "replace"])
def test_map_reduce_needs_a_target_that_is_sharded_by_id(db, parts, kind):
    db.source.insert_one({})
    functions = {"map": Code("function () { emit(1, 1); }"), "reduce": Code("function () {}")}
    assert code_of(db.command, "mapReduce", "source", out={kind: parts.name}, **functions) == 31313


def test_sizes_before_the_first_checkpoint(db, parts):
    stats = db.command("collStats", parts.name)
    assert db.command("collStats", parts.name, scale=1024)["avgObjSize"] == stats["size"] / 2
    assert all(shard["storageSize"] > 0 for shard in stats["shards"].values())
    (row,) = db.client.list_databases(filter={"name": db.name})
    assert len([size for size in row["shards"].values() if size > 0]) >= 2


def test_different_errors_of_two_shards_are_both_reported(db, parts):
    def increment(field):
        statement = {"q": {}, "u": {"$inc": {field: 1}}, "multi": True}
        return db.command("update", parts.name, updates=[statement])

    (error,) = increment("v")["writeErrors"]
    assert error["code"] == 65
    assert sorted(cause["code"] for cause in error["errInfo"]["causedBy"]) == [2, 14]
    reply = increment("kg")
    assert (reply["nModified"], reply["writeErrors"][0]["code"]) == (1, 14)


@pytest.mark.slow
def test_shards_run_the_stages_of_sub_pipelines_and_of_first(db):
    db.client.admin.command("shardCollection", db.posts.full_name, key={"_id": "hashed"})
    db.posts.create_index([("cat", 1), ("at", -1)])
    db.posts.insert_many(({"_id": n, "cat": n % 2, "at": n} for n in range(400)), ordered=False)
    db.cats.insert_many([{"_id": 0}, {"_id": 1}])
    latest = [{"$sort": {"at": -1}}, {"$limit": 1}, {"$project": {"_id": 1}}]
    join = {"from": "posts", "localField": "_id", "foreignField": "cat", "as": "p"}
    results = db.cats.aggregate([{"$lookup": {**join, "pipeline": latest}}])
    assert [row["p"] for row in results] == [[{"_id": 398}], [{"_id": 399}]]
    stages = [{"$sort": {"cat": 1, "at": -1}}, {"$group": {"_id": "$cat", "at": {"$first": "$at"}}}]
    assert list(db.posts.aggregate(stages)) == [{"_id": 0, "at": 398}, {"_id": 1, "at": 399}]
    explained = db.command("explain", {"aggregate": "posts", "pipeline": stages, "cursor": {}})
    assert "$group" in explained["splitPipeline"]["shardsPart"][1]
    assert "DISTINCT_SCAN" in str(explained["shards"])
