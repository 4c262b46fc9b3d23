"""Stages that need data from all shards: search score fusion and the cluster catalog."""

import pytest
from pymongo.errors import OperationFailure

SEARCHES = {
    "one": [{"$match": {"_id": 1}}, {"$sort": {"a": 1}}],
    "near": [{"$geoNear": {"near": [0, 0]}}, {"$limit": 9}],
    "text": [
        {"$match": {"$text": {"$search": "tea"}}},
        {"$sort": {"s": {"$meta": "score"}, "a": 1}},
    ],
}
SCORED = {name: [*stages, {"$score": {"score": "$a"}}] for name, stages in SEARCHES.items()}


@pytest.mark.sweep("stage0")
@pytest.mark.parametrize(
    "stage",
    [
        {"$rankFusion": {"input": {"pipelines": SEARCHES}}},
        {"$scoreFusion": {"input": {"pipelines": SCORED, "normalization": "minMaxScaler"}}},
        {"$score": {"score": "$a", "normalization": "minMaxScaler"}},
    ],
)
def test_scores_are_those_of_an_unsharded_collection(db, stage):
    db.client.admin.command("shardCollection", db.spread.full_name, key={"_id": "hashed"})
    found = []
    for collection in (db.spread, db.whole):
        collection.insert_many(
            {"_id": n, "a": n * 7 % 30, "p": [n, 0], "t": "tea " * (1 + n % 4)} for n in range(30)
        )
        collection.create_index({"t": "text"})
        collection.create_index({"p": "2d"})
        pipeline = [stage, {"$set": {"s": {"$meta": "score"}}}, {"$sort": {"_id": 1}}]
        found.append(list(collection.aggregate(pipeline)))
    assert found[0] == found[1]
    assert len({row["s"] for row in found[0]}) > 20


def test_the_catalog_of_the_cluster(client, db):
    client.admin.command("enableSharding", db.name, primaryShard="shard1")
    client.admin.command("shardCollection", db.spread.full_name, key={"_id": "hashed"})
    client.admin.command("configureCollectionBalancing", db.spread.full_name, chunkSize=5)
    db.create_collection("whole")
    spec = {"shards": True, "tracked": True, "balancingConfiguration": True}
    pipeline = [{"$listClusterCatalog": spec}, {"$match": {"db": db.name}}]
    spread, whole = db.aggregate(pipeline)
    assert list(client.admin.aggregate(pipeline)) == [spread, whole]
    assert (spread["shardKey"], spread["chunkSize"]) == ({"_id": "hashed"}, 5)
    assert spread["shards"] == ["shard0", "shard1", "shard2"]
    assert (whole["sharded"], whole["tracked"], whole["shards"]) == (False, False, ["shard1"])


def test_time_series_have_no_raw_data(db):
    db.create_collection("c", timeseries={"timeField": "t"})
    with pytest.raises(OperationFailure, match="without rawData"):
        db.command("find", "c", rawData=True)


def test_a_join_searches_a_sharded_collection_by_distance(db):
    db.client.admin.command("shardCollection", db.places.full_name, key={"_id": "hashed"})
    db.places.insert_many({"_id": n, "p": [n, 0]} for n in range(20))
    db.places.create_index({"p": "2d"})
    db.people.insert_many([{"at": [3.1, 0]}, {"at": [11.9, 0]}])
    nearest = [{"$geoNear": {"near": "$$at"}}, {"$limit": 2}]
    join = {"from": "places", "let": {"at": "$at"}, "pipeline": nearest, "as": "near"}
    rows = db.people.aggregate([{"$lookup": join}])
    assert [[place["_id"] for place in row["near"]] for row in rows] == [[3, 4], [12, 11]]


@pytest.mark.sweep("pipeline3-ranks3")
@pytest.mark.parametrize(
    ("pipeline", "ranks"),
    [
        ([{"$sort": {"a": 1}}], [1, 1, 4, 1]),
        ([{"$sort": {"missing": 1}}], [1, 1, 1, 1]),
        ([{"$geoNear": {"near": [0, 0]}}], [1, 2, 2, 4]),
        ([SEARCHES["text"][0], {"$sort": {"s": {"$meta": "textScore"}}}], [1, 1, 1, 4]),
    ],
)
def test_equal_sort_keys_share_a_rank(db, pipeline, ranks):
    db.client.admin.command("shardCollection", db.spread.full_name, key={"_id": "hashed"})
    rows = [(1, [0, 0], "tea"), (1, [1, 0], "tea"), (2, [0, 1], "tea"), ([1, 5], [2, 2], "tea x y")]
    fusion = {"$rankFusion": {"input": {"pipelines": {"p": pipeline}}, "scoreDetails": True}}
    shown = [fusion, {"$project": {"d": {"$meta": "scoreDetails"}}}, {"$sort": {"_id": 1}}]
    for collection in (db.spread, db.whole):
        collection.insert_many(
            dict(zip("apt", row, strict=True), _id=n) for n, row in enumerate(rows)
        )
        collection.create_index({"t": "text"})
        collection.create_index({"p": "2d"})
        assert [row["d"]["details"][0]["rank"] for row in collection.aggregate(shown)] == ranks
