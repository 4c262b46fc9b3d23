"""Resharding, moving and renaming collections, sharded time series, and shard key analysis."""

from __future__ import annotations

from datetime import datetime

import pytest
from bson import Int64, MaxKey, MinKey

from integration.sharding.writers import written
from support.errors import code_of
from support.waiting import wait_until

SERIES = {"timeField": "t", "metaField": "m"}


@pytest.fixture
def run(db):
    """Run a command of `admin` on a collection; the database is on shard0."""
    db.client.admin.command("enableSharding", db.name, primaryShard="shard0")
    return lambda verb, name="c", **more: db.client.admin.command(verb, f"{db.name}.{name}", **more)


@pytest.fixture
def other(db, sharded):
    """The database, accessed through the router that does not run the DDL commands."""
    return sharded.clients[1][db.name]


def row_of(collection):
    return collection.database.client.config.collections.find_one({"_id": collection.full_name})


def chunks_of(collection):
    chunks = collection.database.client.config.chunks
    return list(chunks.find({"uuid": row_of(collection)["uuid"]}).sort("min"))


def counts_of(collection):
    shards = collection.database.command("collStats", collection.name)["shards"]
    return {name: part["count"] for name, part in shards.items()}


@pytest.mark.long
@pytest.mark.parametrize("many", [False, pytest.param(True, marks=pytest.mark.long)])
def test_every_layout_under_writes(db, run, other, many):
    run("shardCollection", key={"_id": "hashed"})
    db.c.create_index("n")
    with written(other.c, many=many):
        run("reshardCollection", key={"k": 1}, numInitialChunks=6)
        assert len(chunks_of(db.c)) == 6
        assert min(counts_of(db.c).values()) > 250
        run("unshardCollection", toShard="shard2")
        run("moveCollection", toShard="shard1")
        assert [chunk["shard"] for chunk in chunks_of(db.c)] == ["shard1"]
        run("shardCollection", key={"k": 1})
        run("reshardCollection", key={"k": "hashed"})
    assert sum(counts_of(db.c).values()) == 1500
    assert sorted(db.c.index_information()) == ["_id_", "_id_hashed", "k_1", "k_hashed", "n_1"]
    assert db.list_collection_names() == ["c"]
    assert db.command("checkMetadataConsistency", checkIndexes=True)["cursor"]["firstBatch"] == []


def test_force_redistribution_with_explicit_ranges(db, run):
    run("shardCollection", key={"k": 1})
    db.c.insert_many([{"k": k} for k in range(100)])
    run("reshardCollection", key={"k": 1})
    assert counts_of(db.c) == {"shard0": 100}
    run(
        "reshardCollection",
        key={"k": 1},
        forceRedistribution=True,
        shardDistribution=[
            {"shard": "shard1", "min": {"k": MinKey()}, "max": {"k": 30}},
            {"shard": "shard2", "min": {"k": 30}, "max": {"k": MaxKey()}},
        ],
    )
    assert counts_of(db.c) == {"shard1": 30, "shard2": 70}
    db.client.admin.command("addShardToZone", "shard2", zone="far")
    zone = {"zone": "far", "min": {"k": MinKey()}, "max": {"k": 80}}
    run("reshardCollection", key={"k": 1, "_id": 1}, zones=[zone], numInitialChunks=4)
    assert counts_of(db.c)["shard2"] == 80
    assert code_of(run, "reshardCollection", key={"_id": 1}) == 2
    run("reshardCollection", key={"_id": 1}, zones=[])
    db.client.admin.command("removeShardFromZone", "shard2", zone="far")


def test_refusals_change_nothing(db, run):
    run("shardCollection", key={"k": "hashed"})
    db.c.insert_many([{"k": k, "few": k % 2, "list": [k]} for k in range(50)])
    db.plain.insert_one({})
    before = row_of(db.c)
    for code, options in [
        (2, {"unique": True}),
        (2, {"collation": {"locale": "en"}}),
        (4952602, {"numInitialChunks": 0}),
        (4952606, {"key": {"few": 1}, "numInitialChunks": 9}),
        (61, {"key": {"list": 1}, "numInitialChunks": 1}),
        (40414, {"zones": [{}]}),
        (405, {"zones": [{"zone": "none", "min": {"k": 1}, "max": {"k": 2}}]}),
        (70, {"shardDistribution": [{"shard": "none"}]}),
        (72, {"shardDistribution": [{"shard": "shard0", "min": {"k": 1}, "max": {"k": 2}}]}),
    ]:
        assert code_of(run, "reshardCollection", **{"key": {"k": 1}, **options}) == code
    assert code_of(run, "reshardCollection", "plain", key={"k": 1}) == 26
    assert code_of(run, "moveCollection", toShard="shard1") == 26
    assert code_of(run, "abortReshardCollection") == code_of(run, "commitReshardCollection") == 339
    assert row_of(db.c) == before
    assert sorted(db.list_collection_names()) == ["c", "plain"]


def test_two_documents_with_one_id_are_kept(db, run):
    run("shardCollection", key={"k": 1})
    run("moveRange", min={"k": 5}, toShard="shard1")
    db.c.insert_many([{"_id": 1, "k": 0}, {"_id": 1, "k": 9}])
    assert code_of(run, "unshardCollection") == 11000
    assert db.c.count_documents({}) == 2


@pytest.mark.long
def test_large_documents_move(db, run):
    db.c.insert_many([{"_id": n, "x": "x" * size} for n, size in enumerate([9, 2**24 - 30, 9])])
    run("moveCollection", toShard="shard1")
    assert [len(row["x"]) for row in db.c.find()] == [9, 2**24 - 30, 9]


def test_a_moved_collection_is_not_sharded(db, run, other):
    db.c.insert_many([{"_id": n, "u": n} for n in range(3)])
    db.plain.insert_one({"_id": 1})
    db.create_collection("view", viewOn="c")
    other.c.find_one()
    run("moveCollection", toShard="shard1")
    for one, joined in (("plain", "c"), ("c", "plain"), ("c", "c")):
        lookup = {"from": joined, "localField": "_id", "foreignField": "_id", "as": "j"}
        (row,) = other[one].aggregate([{"$match": {"_id": 1}}, {"$lookup": lookup}])
        assert len(row["j"]) == 1
    assert len(list(other.view.find())) == 3
    db.c.create_index("u", unique=True)
    assert code_of(db.c.insert_one, {"u": 1}) == 11000
    assert db.c.update_many({"u": 9}, {"$set": {"x": 1}}, upsert=True).upserted_id
    db.command("collMod", "c", validationLevel="moderate")
    assert db.c.options()["validationLevel"] == "moderate"
    assert db.command("collStats", "c")["sharded"] is False
    assert code_of(run, "split", middle={"_id": 1}) == 118
    db.client.admin.command("movePrimary", db.name, to="shard2")
    assert "c" in db.list_collection_names()
    assert len(list(other.view.find())) == 4
    db.plain.aggregate([{"$out": "c"}])
    assert list(other.c.find()) == [{"_id": 1}]


def test_streams_and_retries_survive_resharding(db, run, other):
    run("shardCollection", key={"_id": 1})
    db.c.insert_one({"_id": 1, "k": 1, "n": 0})
    add = {"update": "c", "updates": [{"q": {"_id": 1}, "u": {"$inc": {"n": 1}}}]}
    with other.c.watch(show_expanded_events=True) as stream, db.client.start_session() as session:
        db.command({**add, "txnNumber": Int64(10**9)}, session=session)
        run("reshardCollection", key={"k": 1}, shardDistribution=[{"shard": "shard2"}])
        db.command({**add, "txnNumber": Int64(10**9)}, session=session)
        session._server_session.mark_dirty()
        assert db.c.find_one_and_delete({})["n"] == 1
        events = [next(stream) for _ in range(3)]
    assert [one["operationType"] for one in events] == ["update", "reshardCollection", "delete"]
    assert events[2]["documentKey"] == {"k": 1, "_id": 1}


def test_renaming(db, run, other):
    assert other.c.find_one() is other.d.find_one() is None
    for name, count in (("c", 50), ("d", 7)):
        run("shardCollection", name, key={"_id": "hashed"})
        db[name].insert_many([{"_id": n} for n in range(count)])
    before = counts_of(db.c)
    assert code_of(other.c.rename, "d") == 48
    assert code_of(run, "renameCollection", to="elsewhere.c") == 125
    with db.watch() as stream:
        other.c.rename("d", dropTarget=True)
        db.c.insert_one({"_id": "new"})
        assert [next(stream)["operationType"] for _ in range(2)] == ["rename", "insert"]
    assert counts_of(db.d) == before
    assert db.d.count_documents({}) == 50
    db.c.rename("d", dropTarget=True)
    assert list(other.d.find()) == [{"_id": "new"}]
    assert row_of(db.d) is None
    assert db.command("dbStats")["objects"] == 1


def test_time_series(db, run, other):
    for code, key in ((5914001, {"x": 1}), (5914000, {"t": 1, "m": 1}), (880031, {"t": "hashed"})):
        assert code_of(run, "shardCollection", key=key, timeseries=SERIES) == code
    run("shardCollection", key={"m.a": 1}, timeseries=SERIES)
    rows = [{"t": datetime(2026, 1, 1), "m": {"a": n % 10}, "_id": 0, "v": n} for n in range(100)]
    db.c.insert_many(rows)
    run("split", "system.buckets.c", middle={"meta.a": 3})
    run("moveChunk", find={"m": {"a": 3}}, to="shard1", _waitForDelete=True)
    assert list(other.c.find().sort("v")) == rows
    assert other.c.delete_many({"m.a": {"$in": [0, 9]}}).deleted_count == 20
    assert other.c.update_many({}, {"$set": {"m.b": 1}}).modified_count == 80
    run("reshardCollection", key={"m.a": "hashed"})
    assert other.c.count_documents({"m.b": 1}) == 80
    assert db.c.options()["timeseries"]["metaField"] == "m"


def test_a_key_is_analyzed(db, run):
    db.c.insert_many([{"_id": n, "k": n % 200 if n < 900 else 7, "a": [1]} for n in range(1000)])
    assert code_of(run, "analyzeShardKey", key={"k": 1}, readWriteDistribution=False) == 20
    assert code_of(run, "analyzeShardKey", key={"a": 1}) == 2
    assert code_of(run, "configureQueryAnalyzer", mode="full") == 72
    db.c.create_index("k")
    run("configureQueryAnalyzer", mode="full", samplesPerSecond=50)

    def sampled(name):
        listed = {"$listSampledQueries": {"namespace": db.c.full_name}}
        return list(db.client.admin.aggregate([listed, {"$match": {"cmdName": name}}]))

    wait_until(lambda: db.c.find_one({"k": 5}) and sampled("find"), strict=True)
    wait_until(
        lambda: db.c.update_one({"_id": 5}, {"$set": {"k": 5}}) and sampled("update"), strict=True
    )
    assert run("configureQueryAnalyzer", mode="off")["oldConfiguration"]["samplesPerSecond"] == 50
    by_k, by_id = (run("analyzeShardKey", key={name: 1}) for name in ("k", "_id"))
    found = by_k["keyCharacteristics"]
    assert (found["numDistinctValues"], found["isUnique"]) == (200, False)
    assert found["mostCommonValues"][0] == {"value": {"k": 7}, "frequency": 105}
    assert found["monotonicity"]["type"] == "not monotonic"
    assert by_id["keyCharacteristics"]["monotonicity"]["type"] == "monotonic"
    assert by_k["readDistribution"]["percentageOfSingleShardReads"] == 100
    assert by_id["readDistribution"]["percentageOfScatterGatherReads"] == 100
    assert by_k["writeDistribution"]["percentageOfShardKeyUpdates"] == 100
    assert by_id["writeDistribution"]["percentageOfSingleWritesWithoutShardKey"] == 0
