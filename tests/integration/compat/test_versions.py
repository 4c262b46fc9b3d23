"""`--mongodb-version`. The expected values are those of MongoDB 7.0.34, 8.0.23 and 8.3.7."""

from __future__ import annotations

import subprocess
import sys
from datetime import datetime

import bson
import pymongo
import pytest
from bson import Binary, DatetimeMS, MinKey, Regex
from bson.raw_bson import RawBSONDocument

import psdb
from psdb.testing import ShardedCluster, Standalone
from psdb_base.documents.values import UNDEFINED
from psdb_base.encoding import bson_codec
from support.errors import code_of
from support.forking import run_psdb
from support.servers import Launched, Server

VERSIONS = ("7.0", "8.0", "8.3")
OK = None
SIGMOID = {"$sigmoid": "$n"}


@pytest.fixture(scope="module", params=VERSIONS)
def versioned(request, tmp_path_factory):
    path = tmp_path_factory.mktemp("version") / "data"
    with Server.up(path, "--mongodb-version", request.param) as server:
        client = pymongo.MongoClient(server.uri)
        client.t.c.insert_one({"_id": 1, "n": 1, "s": "a,b", "a": [1], "b": Binary(b"1234")})
        client.t.c.create_index({"p": "2dsphere"})
        client.t.keyed.create_index("key", unique=True)
        client.t.create_collection("capped", capped=True, size=4096)
        client.t.create_collection("view", viewOn="c")
        client.t.create_collection("series", timeseries={"timeField": "t"})
        yield VERSIONS.index(request.param), client.t
        client.close()


def aggregate(*stages):
    return {"aggregate": "c", "pipeline": list(stages), "cursor": {}}


def computing(expression):
    return aggregate({"$set": {"x": expression}})


def outcome(db, command):
    reply = db.command(command, check=False)
    return reply.get("writeErrors", [reply])[0].get("code")


def test_the_version_is_reported(versioned):
    position, db = versioned
    admin, version = db.client.admin.command, VERSIONS[position]
    assert admin("buildInfo")["version"] == admin("serverStatus")["version"] == f"{version}.0"
    assert admin("hello")["maxWireVersion"] == (21, 25, 28)[position]
    name = "featureCompatibilityVersion"
    assert admin("getParameter", **{name: 1})[name] == {"version": version}


def densifying(field, partition):
    spec = {
        "field": field,
        "partitionByFields": [partition],
        "range": {"step": 1, "bounds": "full"},
    }
    return aggregate({"$densify": spec})


def filling(*times):
    fill = {"partitionBy": "$p", "sortBy": {"t": 1}, "output": {"v": {"method": "linear"}}}
    rows = [{"p": at, "t": time, "v": 1} for at, time in enumerate(times)]
    return aggregate({"$documents": rows}, {"$fill": fill}) | {"aggregate": 1}


STRICT = {"apiVersion": "1", "apiStrict": True}
DOCUMENTS = {"$documents": [{"_id": 7}]}
CHANGED = [
    ({"find": "c", "projection": {"k": {"$meta": "sortKey"}}}, 2, 2, 2),
    (computing(SIGMOID) | STRICT, 168, 168, 323),
    (computing({"$bitAnd": "$n"}) | STRICT, 323, OK, OK),
    (computing({"$meta": "indexKey"}) | STRICT, 323, 323, 323),
    (computing({"$meta": "searchScoreDetails"}) | STRICT, OK, OK, 323),
    ({"find": "c", "projection": {"x": {"$meta": "indexKey"}}} | STRICT, 323, 323, 323),
    (aggregate({"$fill": {"output": {"x": {"value": 1}}}}) | STRICT, 323, 323, 323),
    (aggregate({"$lookup": {"from": "c", "as": "j", "pipeline": [DOCUMENTS]}}), OK, 73, 73),
    (aggregate({"$unionWith": {"coll": "c", "pipeline": [DOCUMENTS]}}), OK, 73, 73),
    (densifying("x", "x"), 8993000, 8993000, 8993000),
    (densifying("x", "x.y"), OK, OK, 8993000),
    (densifying("x.y", "x"), OK, OK, 9554500),
]
REJECTED = [
    (filling(1, 2), OK, OK),
    (filling(1, 1), 6050106, OK),
    (filling(1, datetime(2020, 1, 1)), 14, OK),
    ({"insert": "written", "documents": [{}], "writeConcern": None}, 14, 14),
    (computing(SIGMOID), 168, 168),
    (computing({"$literal": SIGMOID}), OK, OK),
    (aggregate({"$project": {"x": SIGMOID}}), 31325, 31325),
    (aggregate({"$unionWith": {"coll": "c", "pipeline": [{"$set": {"x": SIGMOID}}]}}), 168, 168),
    ({"find": "view", "filter": {"$expr": SIGMOID}}, 168, 168),
    ({"find": "c", "let": {"v": {"$sigmoid": 1}}}, 168, 168),
    ({"explain": {"count": "c", "query": {"$expr": SIGMOID}}}, 168, 168),
    ({"update": "c", "updates": [{"q": {"_id": 1}, "u": [{"$set": {"x": SIGMOID}}]}]}, 168, 168),
    ({"findAndModify": "c", "update": [{"$set": {"x": SIGMOID}}]}, 168, 168),
    ({"delete": "none", "deletes": [{"q": {"$expr": SIGMOID}, "limit": 0}]}, 168, 168),
    ({"create": "checked", "validator": {"$expr": SIGMOID}}, 168, 168),
    ({"create": "newer", "viewOn": "c", "pipeline": [{"$set": {"x": SIGMOID}}]}, 168, 168),
    ({"create": "logged", "validationAction": "errorAndLog"}, 2, 2),
    ({"dropIndexes": "c", "index": "missing"}, 27, 27),
    ({"distinct": "c", "key": "n", "hint": "_id_"}, 40415, OK),
    ({"update": "none", "updates": [{"q": {}, "u": {}, "sort": {"n": 1}}]}, 40415, OK),
    ({"find": "capped", "readConcern": {"level": "snapshot"}}, 246, OK),
    (computing({"$toString": "$a"}), 241, 241),
    (computing({"$toString": "$b"}), 241, OK),
    (computing({"$convert": {"input": 1, "to": "string", "base": 2}}), 9, 9),
    (computing({"$split": ["$s", Regex(",")]}), 40086, 40086),
    (
        computing({"$replaceOne": {"input": "$s", "find": Regex(","), "replacement": ""}}),
        51745,
        51745,
    ),
    (computing({"$map": {"input": "$a", "in": "$$IDX"}}), 17276, 17276),
    (computing({"$reduce": {"input": "$a", "initialValue": 0, "in": 1, "as": "e"}}), 40076, 40076),
    (computing({"$getField": "$s"}), 5654600, OK),
    (aggregate({"$group": {"_id": 1, "x": {"$setUnion": "$a"}}}), 15952, 15952),
    (aggregate({"$setWindowFields": {"output": {"x": {"$concatArrays": "$a"}}}}), 9, 9),
    (
        aggregate({"$rankFusion": {"input": {"pipelines": {"a": [{"$sort": {"n": 1}}]}}}}),
        40324,
        224,
    ),
    (aggregate({"$geoNear": {"near": [0, 0], "spherical": True}}), 16606, 25278),
    (aggregate({"$merge": {"into": "keyed", "on": "key"}}), 51132, 51132),
    (aggregate({"$merge": {"into": "out", "whenMatched": [{"$set": {"x": SIGMOID}}]}}), 168, 168),
    ({"find": "c", "filter": {"a": 1}, "projection": {"a.$": 1, "x": SIGMOID}}, 31325, 31325),
    ({"find": "c", "maxTimeMS": None}, 2, 2),
    ({"distinct": "c", "key": "$n"}, 16410, 16410),
    ({"findAndModify": "none", "update": {"$set": {"x": 1}}, "arrayFilters": None}, 10065, OK),
    ({"findAndModify": "series", "remove": True}, 166, OK),
    (
        {
            "createIndexes": "capped",
            "indexes": [{"key": {"t": 1}, "name": "t", "expireAfterSeconds": 5}],
        },
        67,
        OK,
    ),
    (aggregate({"$lookup": {"from": "c", "as": "j", "let": None, "pipeline": []}}), 9, 9),
    (
        aggregate(
            {
                "$geoNear": {
                    "near": [0, 0],
                    "spherical": True,
                    "distanceField": "d",
                    "maxDistance": {"$add": [1, 1]},
                }
            }
        ),
        14,
        OK,
    ),
]


def test_newer_features_are_rejected(versioned):
    position, db = versioned
    found = [(command, outcome(db, command)) for command, *_ in REJECTED]
    assert found == [(command, (*codes, OK)[position]) for command, *codes in REJECTED]


def test_each_version_has_its_own_rejections(versioned):
    position, db = versioned
    found = [(command, outcome(db, command)) for command, *_ in CHANGED]
    assert found == [(command, codes[position]) for command, *codes in CHANGED]


def test_newer_actions_and_roles_cannot_be_granted(versioned):
    position, db = versioned
    admin = db.client.admin
    for action, codes in (
        ("querySettings", (2, OK, OK)),
        ("listExtensions", (2, 2, OK)),
        ("operationMetrics", (OK, OK, 2)),
    ):
        privileges = [{"resource": {"cluster": True}, "actions": [action]}]
        command = {"createRole": action, "privileges": privileges, "roles": []}
        assert outcome(admin, command) == codes[position]
    assert outcome(admin, {"createRole": "empty", "privileges": [], "roles": []}) == OK
    assert outcome(admin, {"revokePrivilegesFromRole": "empty", "privileges": privileges}) == OK
    command = {"createRole": "search", "privileges": [], "roles": ["searchCoordinator"]}
    assert outcome(admin, command) == (31, OK, OK)[position]


def test_a_hidden_index_makes_geo_near_ambiguous(versioned):
    position, db = versioned
    db.places.create_index({"a": "2dsphere"})
    db.places.create_index({"b": "2dsphere"}, hidden=True)
    near = aggregate({"$geoNear": {"near": [0, 0], "spherical": True, "distanceField": "d"}})
    assert outcome(db, near | {"aggregate": "places"}) == (27, 27, OK)[position]


def test_text_cannot_follow_the_equality_of_a_join(versioned):
    _, db = versioned
    db.words.create_index({"s": "text"})
    join = {"from": "words", "as": "j", "pipeline": [{"$match": {"$text": {"$search": "word"}}}]}
    command = aggregate({"$lookup": join | {"localField": "n", "foreignField": "n"}})
    assert outcome(db, command) == 17313
    assert outcome(db, command | {"aggregate": "none"}) is OK
    assert outcome(db, aggregate({"$lookup": join})) is OK


def test_null_joins_undefined_before_8_0(versioned):
    position, db = versioned
    values = [{"v": UNDEFINED}, {"v": None}, {}, {"v": []}, {"v": [UNDEFINED, 1]}]
    rows = [RawBSONDocument(bson_codec.encode({"_id": n, **v})) for n, v in enumerate(values)]
    for count, former in ((3, [0, 1, 2]), (5, [0, 1, 2, 4])):
        foreign = db[f"undefined{count}"]
        foreign.insert_many(rows[:count])
        join = {"from": foreign.name, "as": "j", "localField": "none", "foreignField": "v"}
        for _ in range(2):
            for more in ({}, {"pipeline": [{"$project": {"_id": 1}}]}):
                joined = next(db.c.aggregate([{"$lookup": join | more}]))["j"]
                assert sorted(row["_id"] for row in joined) == ([1, 2] if position else former)
            for bound in ({"$gte": None}, {"$lte": None}):
                found = foreign.distinct("_id", {"v": bound})
                assert found == ([1, 2] if position else former)
                assert foreign.count_documents({"v": {"$not": bound}}) == count - len(found)
            foreign.create_index("v")


def test_a_missing_collection_has_no_plans(versioned):
    _, db = versioned
    (shard,) = db.missing.find().explain()["executionStats"]["allPlansExecution"]
    assert shard["allPlans"] == []


@pytest.mark.long
@pytest.mark.parametrize("position", range(2))
def test_the_restrictions_of_a_7_0_cluster(position):
    with ShardedCluster(mongodb_version=VERSIONS[position]) as cluster:
        client = cluster.client()
        db, admin = client.t, client.admin
        admin.command("shardCollection", "t.s", key={"_id": "hashed"})
        db.c.insert_one({})
        for name, source in (("inner", "s"), ("outer", "inner"), ("plain", "c")):
            db.create_collection(name, viewOn=source)

        def join(source):
            return {"$lookup": {"from": source, "as": "j", "pipeline": []}}

        for view, code in (("inner", 3904800), ("outer", 3904800), ("plain", OK)):
            with client.start_session() as session:
                session.start_transaction()
                reply = db.command(aggregate(join(view)), session=session, check=False)
                assert reply.get("code") == (code, OK)[position]
        stages = [
            ({"$merge": "o"}, 20),
            ({"$unionWith": "s"}, 20),
            (join("c"), 20),
            (join("s"), OK),
        ]
        for stage, code in stages:
            command = aggregate(DOCUMENTS, stage) | {"aggregate": 1}
            assert outcome(db, command) == (code, OK)[position]
        series = {"timeField": "t", "metaField": "m"}
        admin.command("shardCollection", "t.series", key={"m": 1}, timeseries=series)
        reshard = {"reshardCollection": "t.series", "key": {"m": 1}}
        assert outcome(admin, reshard) == (238, OK)[position]
        with db.c.watch() as events:
            (other,) = cluster.shards.keys() - {client.config.databases.find_one("t")["primary"]}
            admin.command("movePrimary", "t", to=other)
            db.c.insert_one({})
            assert next(events)["operationType"] == ("drop", "insert")[position]
        assert db.c.count_documents({}) == 2


def test_the_filter_of_current_op_is_checked(versioned):
    position, db = versioned
    assert outcome(db.client.admin, {"currentOp": 1, "$expr": SIGMOID}) == (168, 168, OK)[position]


def test_what_all_versions_share(versioned):
    _, db = versioned
    db.upserted.update_one(
        {"_id": 1, "v": None, "n": {"$gte": None}}, {"$set": {"x": 1}}, upsert=True
    )
    assert db.upserted.find_one() == {"_id": 1, "v": None, "x": 1}
    assert outcome(db, computing({"$trim": {"input": "$s", "chars": "a" * 5000}})) == 12066800
    twice = [{"key": {"z": 1}, "name": "z"}] * 2
    assert [outcome(db, {"createIndexes": name, "indexes": twice}) for name in ("new", "c")] == [
        68,
        96,
    ]
    assert "serverStatus" in db.client.admin.command("getDiagnosticData")["data"]


def test_a_repeated_request_is_checked_too(versioned):
    position, db = versioned
    for _ in range(10):
        db.command(computing({"$abs": "$n"}))
    reply = db.command(computing(SIGMOID), check=False)
    assert ("$sigmoid needs MongoDB 8.3" in reply.get("errmsg", "")) == (position < 2)


def test_the_answers_differ(versioned):
    position, db = versioned

    def value(expression):
        return next(db.c.aggregate([{"$set": {"x": expression}}]))["x"]

    assert type(value({"$mod": ["$n", 2.0]})) is (int, float, float)[position]
    converted = value({"$convert": {"input": "$a", "to": "string", "onError": "no"}})
    assert converted == ("no", "no", "[1]")[position]
    tiny = value({"$convert": {"input": "5e-324", "to": "double", "onError": "no"}})
    assert tiny == ("no", "no", 5e-324)[position]
    text = value({"$dateToString": {"date": datetime(2020, 1, 1), "timezone": "+01"}})
    assert text == "2020-01-01T01:00:00.000" + ("Z", "", "")[position]
    densify = {"$densify": {"field": "n", "range": {"step": 1, "bounds": [3, 3]}}}
    assert len(list(db.c.aggregate([densify]))) == (2, 1, 1)[position]
    db.nulls.insert_many([{"_id": 1, "v": None}, {"_id": 2}])
    rank = {"$setWindowFields": {"sortBy": {"v": 1}, "output": {"r": {"$denseRank": {}}}}}
    assert max(row["r"] for row in db.nulls.aggregate([rank])) == (2, 1, 1)[position]
    undefined = bson.encode({"_id": 3, "v": MinKey()}).replace(b"\xff", b"\x06")
    db.nulls.insert_many([RawBSONDocument(undefined), {"_id": 4, "v": []}])
    for _ in range(2):
        assert db.nulls.count_documents({"v": None}) == (3, 2, 2)[position]
        assert db.nulls.count_documents({"v": {"$ne": None}}) == (1, 2, 2)[position]
        db.nulls.create_index("v")


@pytest.mark.long
def test_stored_definitions_work_under_any_version(tmp_path):
    with psdb.open(tmp_path) as client:
        client.t.create_collection("c", validator={"$expr": {"$eq": [SIGMOID, 0.5]}})
        client.t.create_collection("view", viewOn="c", pipeline=[{"$set": {"x": SIGMOID}}])
        with pytest.raises(psdb.OpenError, match=r"using it as MongoDB 8\.3"):
            psdb.open(tmp_path, mongodb_version="7.0")
    with psdb.open(tmp_path, mongodb_version="7.0") as client:
        client.t.c.insert_one({"n": 0})
        assert code_of(client.t.c.insert_one, {"n": 1}) == 121
        assert client.t.view.find_one()["x"] == 0.5
        assert outcome(client.t, computing(SIGMOID)) == 168


@pytest.mark.long
def test_7_0_needs_the_shard_key():
    with ShardedCluster(mongodb_version="7.0", users=["root:secret:root"]) as cluster:
        client, change = cluster.client(), {"$set": {"x": 1}}
        client.admin.command("shardCollection", "t.c", key={"k": "hashed"})
        c = client.t.c
        c.insert_many({"_id": n, "k": n} for n in range(10))
        assert code_of(c.update_one, {"a": 1}, change) == 72
        assert code_of(c.update_one, {"_id": 1}, change, upsert=True) == 61
        assert code_of(c.delete_one, {"a": 1}) == code_of(c.find_one_and_delete, {"_id": 1}) == 61
        assert c.update_one({"_id": 1}, change).modified_count == 1
        assert code_of(c.update_one, {"_id": 1}, {"$set": {"k": 20}}) == 31025
        assert c.update_one({"k": 1}, {"$set": {"k": 20}}).modified_count == 1
        assert code_of(c.find_one_and_delete, {"a": {"$in": []}}) == 61
        with client.start_session() as session:
            for name, code in (("c", OK), ("new", 263)):
                session.start_transaction()
                list(c.find(session=session))
                client.t[name].insert_one({}, session=session)
                if code:
                    assert code_of(session.commit_transaction) == code
                else:
                    session.commit_transaction()
        assert (c.count_documents({}), client.t.new.count_documents({})) == (11, 0)
        assert (
            code_of(c.update_one, {"k": 2}, change, upsert=True, collation={"locale": "en"}) == 61
        )
        assert code_of(c.drop_index, "missing") == 27
        c.drop_index(c.create_index("a"))
        join = [{"$lookup": {"from": "c", "as": "j", "pipeline": []}}]
        with client.start_session() as session:
            session.start_transaction()
            assert code_of(c.aggregate, join, session=session) == 28769


@pytest.mark.long
def test_8_0_ignores_the_sort_of_an_update_without_the_shard_key():
    with ShardedCluster(mongodb_version="8.0") as cluster:
        db = cluster.client().t
        db.client.admin.command("shardCollection", "t.c", key={"k": "hashed"})
        db.c.insert_many({"_id": n, "k": n} for n in range(20))
        db.command("update", "c", updates=[{"q": {}, "u": {"$set": {"x": 1}}, "sort": {"_id": -1}}])
        assert db.c.find_one({"x": 1})["_id"] < 19


def test_other_versions_are_refused():
    with pytest.raises(ValueError, match=r"one of 7\.0, 8\.0, 8\.3, not '6\.0'"):
        Standalone(mongodb_version="6.0")
    assert "8.3" in run_psdb("up", "--mongodb-version", "6.0").stderr


@pytest.mark.long
def test_a_launcher_takes_the_version_from_the_environment(tmp_path, monkeypatch):
    monkeypatch.setenv("PSDB_MONGODB_VERSION", "8.0")
    banner = subprocess.check_output([sys.executable, "-m", "psdb.mongod", "mongod", "--version"])
    assert banner.startswith(b"db version v8.0.0")
    with Launched(["mongod", f"--dbpath={tmp_path}/d"], tmp_path / "d") as server:
        assert pymongo.MongoClient(server.uri).server_info()["version"] == "8.0.0"
        assert outcome(pymongo.MongoClient(server.uri).admin, {"getDefaultRWConcern": 1}) == 51300


def in_window(function, field):
    return {"$setWindowFields": {"sortBy": {field: 1}, "output": {"x": function}}}


@pytest.mark.long
def test_optimizations_are_used_and_keep_the_answers_of_a_version(versioned):
    _, db = versioned
    values = [{"v": None}, {}, {"v": UNDEFINED}, {"v": 1}]
    rows = [
        {"_id": n, "k": n // 4, "at": DatetimeMS(700 * n - 9000), **values[n % 4]}
        for n in range(1200)
    ]
    db.many.insert_many(RawBSONDocument(bson_codec.encode(row)) for row in rows)
    db.many.create_index("k")
    stages = [
        {"$match": {"v": None}},
        {"$match": {"v": {"$ne": None}}},
        {"$set": {"x": {"$type": {"$mod": ["$_id", 2.0]}}}},
        {"$set": {"x": {"$dateAdd": {"startDate": "$at", "unit": "hour", "amount": 1}}}},
        {"$set": {"x": {"$dateToString": {"date": "$at", "timezone": "+01:00"}}}},
        {"$set": {"x": {"$toString": ["$k"]}}},
        {"$set": {"x": {"$sigmoid": "$k"}}},
        *(in_window({"$rank": {}}, field) for field in "vk"),
        in_window({"$sum": 1, "window": {"range": [-2, 2], "unit": "second"}}, "at"),
    ]
    statement = {"q": {"k": 1}, "u": {"$set": {"k": 1}}}
    small = [
        {"find": "many", "filter": {"k": 1, "v": None}},
        *({**aggregate({"$match": {"k": 1}}, stage), "aggregate": "many"} for stage in stages),
        *({"update": "many", "updates": [statement | more]} for more in ({}, {"sort": {"_id": 1}})),
    ]
    large = [
        {"aggregate": "many", "pipeline": [stage], "cursor": {"batchSize": 2000}}
        for stage in stages
    ]

    def answers(disabled):
        db.client.admin.command("setParameter", disabledOptimizations=disabled)
        replies = [
            db.command(one, check=False)
            for one in [*(one for one in small for _ in range(16)), *large]
        ]
        return [(reply.get("code"), reply.get("cursor"), reply.get("n")) for reply in replies]

    names = ["fastPath", "preparedStatements", "vectorized"]
    assert answers(names) == answers([])
    assert all(map(db.command("serverStatus")["load"]["optimizations"].get, names))


def test_a_validator_gives_the_answers_of_its_version(versioned):
    position, db = versioned
    db.create_collection("texts", validator={"$expr": {"$toString": "$a"}})
    assert outcome(db, {"insert": "texts", "documents": [{"a": [1]}]}) == (121, 121, OK)[position]
    db.create_collection("present", validator={"v": {"$ne": None}})
    undefined = RawBSONDocument(bson_codec.encode({"v": UNDEFINED}))
    assert outcome(db, {"insert": "present", "documents": [undefined]}) == (121, OK, OK)[position]
