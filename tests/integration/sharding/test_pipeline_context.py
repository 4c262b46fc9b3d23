"""Every part of a pipeline has the same variables and collation, on whichever server it runs."""

from __future__ import annotations

import pytest

CASELESS = {"locale": "en", "strength": 2}
NAMES = ["adam", "Bob", "carl", "Dave"]


def shard(collection):
    admin = collection.database.client.admin
    admin.command("shardCollection", collection.full_name, key={"_id": "hashed"})


@pytest.fixture
def names(db):
    """An unsharded collection with a default collation."""
    collection = db.create_collection("u", collation=CASELESS)
    collection.insert_many({"_id": n, "s": name} for n, name in enumerate(NAMES))
    return collection


def test_a_sub_pipeline_may_begin_without_its_variables(db):
    shard(db.c)
    db.c.insert_one({"l": [1, 2]})
    db.f.insert_many({"_id": n, "ok": True} for n in range(6))
    correlated = {"$match": {"$expr": {"$in": ["$_id", "$$l"]}}}
    for first in ({"$match": {"ok": True}}, {"$set": {"z": 1}}, {"$sort": {"_id": 1}}):
        for stages, count in (([first, correlated], 2), ([first], 6)):
            join = {"from": "f", "let": {"l": "$l"}, "pipeline": [*stages, {"$count": "n"}]}
            assert db.c.aggregate([{"$lookup": join | {"as": "j"}}]).next()["j"] == [{"n": count}]


def test_the_router_applies_the_default_collation_of_an_unsharded_source(db, names):
    shard(db.f)
    db.f.insert_one({"_id": 9, "s": "CARL"})
    db.command("create", "view", viewOn="u", pipeline=[], collation=CASELESS)
    join = {"$lookup": {"from": "f", "localField": "s", "foreignField": "s", "as": "j"}}
    for source in (names, db.view):
        page = source.aggregate([{"$sort": {"s": 1}}, {"$skip": 2}, {"$limit": 2}, join])
        assert [(row["s"], len(row["j"])) for row in page] == [("carl", 1), ("Dave", 0)]
        assert len(list(source.aggregate([{"$unionWith": "f"}, {"$group": {"_id": "$s"}}]))) == 4
    binary = names.aggregate([join, {"$sort": {"s": 1}}], collation={"locale": "simple"})
    assert [row["s"] for row in binary] == sorted(NAMES)


def test_output_to_another_shard_has_the_default_collation(db, names):
    client, other = db.client, db.client.collated_output
    own = client.config.databases.find_one(db.name)["primary"]
    elsewhere = client.config.shards.find_one({"_id": {"$ne": own}})["_id"]
    client.admin.command("enableSharding", other.name, primaryShard=elsewhere)
    group = {"$group": {"_id": None, "all": {"$push": "$s"}}}
    names.aggregate([{"$sort": {"s": 1}}, group, {"$out": {"db": other.name, "coll": "t"}}])
    assert other.t.find_one()["all"] == NAMES
    client.drop_database(other)


def test_a_field_name_requests_no_metadata(db):
    shard(db.c)
    db.c.insert_many({"g": n, "contextScore": -n} for n in range(4))
    assert [row["g"] for row in db.c.find({}, {"g": 1}).sort("contextScore")] == [3, 2, 1, 0]


@pytest.mark.parametrize("is_sharded", [False, True])
def test_each_document_of_a_join_has_its_own_distance_limit(db, is_sharded):
    if is_sharded:
        shard(db.shops)
    db.shops.create_index([("at", "2dsphere")])
    db.shops.insert_many({"at": [0, degrees]} for degrees in range(3))
    db.homes.insert_many({"meters": meters} for meters in (10, 150_000, 300_000))
    near = {"near": {"type": "Point", "coordinates": [0, 0]}, "distanceField": "d"}
    for limit, counts in ("maxDistance", [1, 2, 3]), ("minDistance", [2, 1, 0]):
        stages = [{"$geoNear": {**near, limit: "$$r"}}]
        join = {"from": "shops", "let": {"r": "$meters"}, "pipeline": stages, "as": "j"}
        assert [len(row["j"]) for row in db.homes.aggregate([{"$lookup": join}])] == counts
