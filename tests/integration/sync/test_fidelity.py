"""`psdb sync` reproduces definitions and documents exactly, between PSDB and MongoDB."""

from __future__ import annotations

import json
import tracemalloc
import uuid
from datetime import UTC, datetime, timedelta

import pytest
from bson import Binary, Code, Decimal128, Int64, Timestamp

from integration.sync.harness import Sync, snapshot
from psdb.testing import ReplicaSet
from support import search_kit
from support.errors import code_of
from support.waiting import wait_until

CLUSTERED = {"key": {"_id": 1}, "unique": True}
SERIES = {"timeField": "t", "metaField": "m"}
FOREVER = 10**9


@pytest.mark.long
def test_changed_options_and_indexes_reach_the_target(pair):
    db, copy = pair.source, pair.target
    db.create_collection("clustered", clusteredIndex=CLUSTERED, expireAfterSeconds=3600)
    db.create_collection("capped", capped=True, size=4096, max=5)
    db.create_collection("series", timeseries=SERIES, expireAfterSeconds=FOREVER)
    db.create_collection("c", changeStreamPreAndPostImages={"enabled": True}, validator={"a": 1})
    db.capped.insert_many({"_id": n} for n in range(5))
    db.series.insert_one({"t": datetime(2026, 1, 1), "m": 1})
    recreated = {
        "ttl": {"expireAfterSeconds": 60},
        "unique": {"unique": True},
        "partial": {"partialFilterExpression": {"a": 1}},
        "hidden": {"hidden": True},
    }
    for field, options in recreated.items():
        db.c.create_index(field, **options)
    db.c.create_index("changed", expireAfterSeconds=60)
    pair.sync.copy_and_stop()

    db.command("collMod", "clustered", expireAfterSeconds="off")
    db.clustered.insert_one({"_id": datetime.now(UTC) - timedelta(minutes=59)})
    db.command("collMod", "capped", cappedSize=8192, cappedMax=3)
    db.command("collMod", "series", expireAfterSeconds=FOREVER + 1)
    db.command("collMod", "series", timeseries={"granularity": "hours"})
    db.command("collMod", "c", changeStreamPreAndPostImages={"enabled": False}, validator={})
    for field in recreated:
        db.c.drop_index(f"{field}_1")
        db.c.create_index(field)
    db.command("collMod", "c", index={"name": "changed_1", "hidden": True, "expireAfterSeconds": 5})
    code, output = pair.sync.run("verify")
    assert code == 1
    assert "index unique_1: unique is not set on the source and true on the target" in output
    assert "option max is 3 on the source and 5 on the target" in output

    pair.sync.commit()
    assert snapshot(copy) == snapshot(db)
    assert "expireAfterSeconds" not in copy.clustered.options()
    assert copy.capped.options() == {"capped": True, "size": 8192, "max": 3}
    assert copy.series.options()["timeseries"]["granularity"] == "hours"
    assert copy.series.options()["expireAfterSeconds"] == FOREVER + 1
    indexes = copy.c.index_information()
    assert [sorted(indexes[f"{field}_1"]) for field in recreated] == [["key", "v"]] * 4
    assert (indexes["changed_1"]["hidden"], indexes["changed_1"]["expireAfterSeconds"]) == (True, 5)


@pytest.mark.long
def test_the_target_expires_nothing_before_the_commit(pair):
    pair.source.c.create_index("at", expireAfterSeconds=60)
    pair.source.create_collection("clustered", clusteredIndex=CLUSTERED, expireAfterSeconds=60)
    pair.sync.follow()
    assert pair.target.c.index_information()["at_1"]["expireAfterSeconds"] == 2**31 - 1
    assert "expireAfterSeconds" not in pair.target.clustered.options()
    pair.sync.succeed("verify")
    assert "the target has everything" in pair.sync.commit()
    assert pair.target.c.index_information()["at_1"]["expireAfterSeconds"] == 60
    assert pair.target.clustered.options()["expireAfterSeconds"] == 60


@pytest.mark.long
def test_a_collection_that_the_target_cannot_create_is_named(make_pair):
    pair = make_pair("psdb-psdb")
    pair.source.c.insert_one({})
    pair.sync.copy_and_stop()
    pair.source.odd.insert_one({})
    refusal = {"failCommands": ["create"], "errorCode": 72}
    pair.target.client.admin.command(
        "configureFailPoint", "failCommand", mode={"times": 1}, data=refusal
    )
    code, output = pair.sync.run("commit")
    assert code == 1
    assert f"the target cannot create {pair.source.name}.odd" in output
    pair.sync.commit()
    assert pair.target.odd.count_documents({}) == 1


@pytest.mark.long
def test_commit_fails_if_the_target_cannot_build_an_index(make_pair):
    pair = make_pair("psdb-psdb")
    pair.source.c.insert_many([{"k": 1}, {"k": 2}])
    pair.sync.arguments += ["--omit", "*:k"]
    pair.sync.copy_and_stop()
    pair.source.c.create_index("k", unique=True)
    code, output = pair.sync.run("commit", "--blockSource")
    assert code == 1
    assert "index k_1 is missing on the target" in output
    pair.source.c.drop_index("k_1")  # the source accepts writes again
    pair.sync.commit("--blockSource")


@pytest.mark.long
def test_indexes_and_values_are_copied_exactly(pair):
    db, copy = pair.source, pair.target
    db.create_collection("c", collation={"locale": "en", "strength": 2})
    db.c.create_index("code", unique=True, collation={"locale": "simple"})
    db.c.insert_many([{"code": "a"}, {"code": "A"}, {"code": "b"}])
    db.places.create_index([("at", "2dsphere")])
    db.places.insert_one({"at": {"type": "Point", "coordinates": [1, 2]}})
    db["system.js"].insert_one({"_id": "early", "value": Code("function () {}")})
    db.create_collection("series", timeseries=SERIES)
    db.series.insert_many(
        [{"_id": 1, "v": n, "t": datetime(2026, 1, 1), "m": {"b": 1, "a": 2}} for n in (1, 1, 2)]
    )
    db.create_collection("capped", capped=True, size=4096)

    def insert_empty_timestamp(collection, key):
        document = {"_id": key, "t": Timestamp(0, 0)}
        db.command("insert", collection, documents=[document], bypassEmptyTsReplacement=True)

    insert_empty_timestamp("stamps", "copied")
    insert_empty_timestamp("capped", 3)
    pair.sync.copy_and_stop()
    pair.sync.succeed("verify")
    insert_empty_timestamp("stamps", "followed")
    db["system.js"].insert_one({"_id": "late", "value": Code("function () {}")})
    db.capped.insert_many([{"_id": 2}, {"_id": 1}])
    db.capped.update_one({"_id": 3}, {"$set": {"n": 1}})
    pair.sync.commit()

    assert snapshot(copy) == snapshot(db)
    assert [row["_id"] for row in copy.capped.find()] == [3, 2, 1]
    assert [row["t"] for row in copy.stamps.find()] == [Timestamp(0, 0)] * 2
    assert sorted(copy["system.js"].distinct("_id")) == ["early", "late"]
    assert copy.places.count_documents({"at": {"$geoWithin": {"$centerSphere": [[1, 2], 0.1]}}})
    copy.c.insert_one({"code": "B"})
    assert code_of(copy.c.insert_one, {"code": "b"}) == 11000


def test_prepare_unique_is_set_after_existing_duplicates_are_copied(pair):
    db = pair.source
    db.c.insert_many([{"k": 1, "u": 1}, {"k": 1, "u": 2}])
    for name in (db.c.create_index("k"), db.c.create_index("u", unique=True)):
        db.command("collMod", "c", index={"name": name, "prepareUnique": True})
    assert "prepareUnique" not in db.c.index_information()["u_1"]
    pair.sync.succeed(*pair.sync.arguments, "--writesStopped")
    assert snapshot(pair.target) == snapshot(db)
    assert code_of(pair.target.c.insert_one, {"k": 1, "u": 3}) == 11000


@pytest.mark.parametrize("change", [{"prepareUnique": True}, {"expireAfterSeconds": 5}], ids=str)
def test_a_time_series_index_cannot_get_options_that_mongodb_rejects(pair, change):
    db = pair.source
    index = db.create_collection("series", timeseries=SERIES).create_index("t")
    assert code_of(db.command, "collMod", "series", index={"name": index, **change}) == 72


def test_a_capped_collection_is_followed_in_order(pair):
    pair.source.create_collection("capped", capped=True, size=4096, max=3)
    pair.sync.follow()
    pair.source.capped.insert_many({"_id": n} for n in (9, 2, 1, 5))
    wait_until(lambda: [row["_id"] for row in pair.target.capped.find()] == [2, 1, 5])


@pytest.mark.long
def test_verify_compares_order_views_and_stored_functions(make_pair):
    pair = make_pair("psdb-psdb")
    db, copy = pair.source, pair.target
    db.create_collection("capped", capped=True, size=4096).insert_many([{"_id": 2}, {"_id": 1}])
    db.create_collection("view", viewOn="capped", pipeline=[])
    db.create_collection("series", timeseries=SERIES).insert_one({"t": datetime(2026, 1, 1)})
    db["system.js"].insert_one({"_id": "f", "value": Code("1")})
    pair.sync.succeed(*pair.sync.arguments, "--writesStopped")
    pair.sync.succeed("verify")
    copy.capped.delete_one({"_id": 2})
    copy.capped.insert_one({"_id": 2})
    copy.command("collMod", "view", viewOn="capped", pipeline=[{"$limit": 1}])
    copy.series.insert_one(db.series.find_one())
    copy["system.js"].drop()
    code, output = pair.sync.run("verify")
    assert code == 1
    assert "capped: the documents are in a different order" in output
    assert "view: option pipeline is [] on the source" in output
    assert "system.js: it is missing on the target" in output
    assert f"_id {db.series.find_one()['_id']!r}" in output


@pytest.mark.long
def test_connection_string_options_do_not_change_values(pair):
    options = "uuidRepresentation=standard&w=0&readConcernLevel=available&timeoutMS=1&tz_aware=true"
    for position in (1, 3):
        uri = pair.sync.arguments[position]
        pair.sync.arguments[position] = f"{uri}{'&' if '?' in uri else '?'}{options}"
    keys = [Binary.from_uuid(uuid.uuid4()), Binary(uuid.uuid4().bytes, 3)]
    pair.source.c.insert_many({"_id": key} for key in keys)
    pair.sync.copy_and_stop()
    pair.source.c.update_many({}, {"$set": {"n": 1}})
    pair.sync.commit()
    assert list(pair.target.c.find().sort("_id", -1)) == [{"_id": key, "n": 1} for key in keys]


@pytest.mark.long
def test_a_read_preference_does_not_cause_stale_reads(make_pair):
    pair = make_pair("psdb-psdb")
    with ReplicaSet() as source:
        sync = Sync(pair.sync.directory, f"{source.uri}&readPreference=secondary", pair.new.uri)
        collection = source.client()[pair.source.name].c
        collection.insert_many({"_id": n, "n": 0} for n in range(5))
        sync.copy_and_stop()
        with source.partition([source.secondaries[0]]):
            collection.update_many({}, {"$set": {"n": 1}})
            sync.commit()
        assert [row["n"] for row in pair.target.c.find()] == [1] * 5

        direct = f"mongodb://{source.secondaries[0]}/?directConnection=true"
        other = Sync(pair.sync.directory / "direct", direct, pair.new.uri)
        code, output = other.run(*other.arguments, "--writesStopped")
        assert code == 1
        assert "is a secondary" in output


@pytest.mark.long
def test_memory_does_not_grow_with_large_documents(make_pair):
    pair = make_pair("psdb-psdb")
    for n in range(150):
        pair.source.c.insert_one({"_id": n, "text": "x" * 1_000_000})
    tracemalloc.start()
    try:
        pair.sync.succeed(*pair.sync.arguments, "--writesStopped")
        _, peak = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    assert pair.target.c.count_documents({}) == 150
    assert peak < 120_000_000


@pytest.mark.long
def test_masking_keeps_types_equality_and_uniqueness(make_pair):
    pair = make_pair("psdb-psdb")
    db, copy = pair.source, pair.target
    db.c.create_index("v", unique=True)
    db.c.insert_many({"_id": n, "v": n} for n in range(2000))
    values = [731, Int64(731), 2**31 - 1, Decimal128("19.90"), datetime(2020, 1, 2, 3, 4, 5)]
    db.types.insert_one({"v": values})
    pair.sync.succeed(*pair.sync.arguments, "--writesStopped", "--mask", "*:v")
    pair.sync.succeed("verify")
    assert len(copy.c.distinct("v")) == 2000
    assert copy.c.count_documents({"$expr": {"$eq": ["$_id", "$v"]}}) < 50
    masked = copy.types.find_one()["v"]
    assert list(map(type, masked)) == list(map(type, values))
    assert masked[0] == masked[1] == copy.c.find_one(731)["v"]


@pytest.mark.long
def test_a_collection_of_the_target_is_never_replaced(make_pair):
    pair = make_pair("psdb-psdb")
    pair.source.c.insert_one({})
    pair.target.own.insert_one({"_id": "target"})
    pair.sync.copy_and_stop()
    pair.source.own.insert_one({"_id": "source"})
    code, output = pair.sync.run("commit")
    assert code == 1
    assert "own already exists on the target" in output
    pair.source.own.drop()
    pair.sync.commit()
    assert list(pair.target.own.find()) == [{"_id": "target"}]


def test_a_job_of_format_1_is_continued(make_pair):
    pair = make_pair("psdb-psdb")
    db, copy, name = pair.source, pair.target, pair.source.name
    for side, mail in ((db, "eve@x.org"), (copy, "old@m.ask")):
        side.c.insert_one({"_id": 1})
        side.users.insert_one({"_id": 1, "mail": mail})
        side.create_collection("view", viewOn="c", pipeline=[])
    with db.client.watch() as stream:
        token = stream.resume_token
    one = {"$numberInt": "1"}
    progress = {
        "total": one,
        "copied": one,
        "size": one,
        "last": [one],
        "done": True,
        "waiting": [],
    }
    job = {
        "psdb": "sync",
        "format": one,
        "source": pair.old.uri,
        "target": pair.new.uri,
        "include": [f"{name}.*"],
        "exclude": [],
        "omit": [],
        "mask": ["*.users:mail"],
        "once": False,
        "without_refused": False,
        "secret": "00" * 16,
        "phase": "following",
        "token": token,
        "collections": {f"{name}.c": progress, f"{name}.users": progress},
        "left_out": {},
        "behind_seconds": {"$numberDouble": "0.0"},
        "way_back": None,
        "began": {"$numberDouble": "1798270000.5"},
        "updated": {"$numberDouble": "1798270001.5"},
    }
    pair.sync.directory.mkdir()
    (pair.sync.directory / "job.json").write_text(json.dumps(job))
    pair.sync.succeed("verify")
    db.c.insert_one({"_id": 2})
    db.users.insert_one({"_id": 2, "mail": "eve@x.org"})
    db.view.drop()
    pair.sync.commit("--blockSource")
    assert sorted(copy.list_collection_names(filter={"name": {"$ne": "system.views"}})) == [
        "c",
        "users",
    ]
    assert copy.c.count_documents({}) == 2
    assert len(copy.users.distinct("mail")) == 1


@pytest.mark.long
def test_search_indexes_are_copied(make_pair):
    pair = make_pair("psdb-psdb")
    source, target = pair.source.c, pair.target.c
    source.insert_one({"_id": 1, "v": [1, 0, 0, 0], "t": "ant"})
    search_kit.create(source, search_kit.ALL_INDEXES)
    pair.sync.copy_and_stop()
    assert list(target.aggregate([search_kit.matching("ant")])) == list(source.find())

    source.drop_search_index("cosine")
    source.create_search_index(search_kit.vector_index())
    source.update_search_index("default", {"mappings": {"dynamic": True}})
    code, output = pair.sync.run("verify")
    assert code == 1
    assert "search index vectors is missing on the target" in output

    pair.sync.commit()
    definitions = [
        {row["name"]: (row["type"], row["latestDefinition"]) for row in side.list_search_indexes()}
        for side in (source, target)
    ]
    assert definitions[0] == definitions[1]
    assert list(target.aggregate([search_kit.nearest([1, 0, 0, 0])])) == list(source.find())


@pytest.mark.long
def test_a_target_without_search_does_not_silently_lose_a_search_index(make_pair):
    pair = make_pair("psdb-mongod")
    pair.source.create_collection("c").create_search_index(search_kit.vector_index())
    code, output = pair.sync.run(*pair.sync.arguments)
    assert code == 1
    assert "the target rejects these namespaces" in output
