"""Differential tests: cached index lookups return what the general path returns."""

from __future__ import annotations

import random

import bson
import pytest
from bson import DatetimeMS, Decimal128, Int64
from pymongo import MongoClient

from psdb.testing import Standalone
from support.servers import Server

VALUES = [0, 1, 2, 2.0, Int64(3), 2.5, float("nan"), Decimal128("1"), "a", "b", True, DatetimeMS(5)]
INDEXES = [[("a", 1), ("b", -1)], [("s.x", -1)], [("tags", 1)], [("b", 1), ("n", 1)]]
GENERAL = {"let": {}}
"""A request with variables has no template, and is not a prepared read."""
COUNTING = {"$group": {"_id": 1, "n": {"$sum": 1}}}


def filters(rng):
    def one():
        return rng.choice(VALUES)

    return [
        {"a": one()},
        {"a": one(), "b": one()},
        {"a": one(), "b": {"$gte": one(), "$lte": one()}},
        {"a": {"$in": [one(), one(), one()]}},
        {"a": one(), "b": {"$in": [one(), one()]}},
        {"a": {"$gt": one()}, "other": {"$ne": one()}},
        {"s.x": {"$lt": one()}},
        {"tags": {"$in": [one(), one()]}},
        {"_id": {"$in": [rng.randrange(130) for _ in range(5)]}},
        {"_id": rng.randrange(130)},
        {"_id": rng.randrange(130), "other": None},
        {"_id": rng.randrange(130), "$or": [{"a": one()}, {"b": {"$exists": True}}]},
        {"_id": rng.randrange(130), "$expr": {"$lt": ["$a", "$$NOW"]}},
        {},
    ]


@pytest.fixture(scope="module")
def server(tmp_path_factory):
    """A private server: settings that other tests leave on the shared one disable the fast path."""
    with Server.up(tmp_path_factory.mktemp("lookups")) as running:
        yield running


@pytest.fixture(scope="module")
def client(server):
    with MongoClient(server.uri) as connected:
        yield connected


@pytest.fixture
def things(server, db):
    """A collection on a new connection, which has no templates yet."""
    rng = random.Random(1)

    def field():
        return rng.choice([*VALUES, None, {"x": 1}])

    db.c.insert_many(
        {
            "_id": n,
            **{name: field() for name in ("a", "b", "other") if rng.random() < 0.9},
            "n": n,
            "s": {"x": field()},
            "tags": [field(), field()],
        }
        for n in range(120)
    )
    for keys in INDEXES:
        db.c.create_index(keys)
    with MongoClient(server.uri, maxPoolSize=1) as client:
        yield client[db.name].c


def fast_requests(things):
    return things.database.client.admin.command("serverStatus")["load"]["expressRequests"]


def assert_same(things, make_command, rounds):
    rng, before = random.Random(2), fast_requests(things)
    for _ in range(rounds):
        for spec in filters(rng):
            command = make_command(spec)
            fast, general = (things.database.command(command | more) for more in ({}, GENERAL))
            assert bson.encode(fast["cursor"] | {"id": 0}) == bson.encode(
                general["cursor"] | {"id": 0}
            ), command
            assert bool(fast["cursor"]["id"]) == bool(general["cursor"]["id"])
    assert fast_requests(things) > before + rounds


@pytest.mark.sweep
@pytest.mark.parametrize(
    "options",
    [
        {},
        {"sort": {"b": 1}, "limit": 3, "projection": {"n": 1, "b": True}},
        pytest.param({"sort": {"a": -1, "b": 1}, "skip": 2}, marks=pytest.mark.long),
        pytest.param({"projection": {"s.x": 0, "_id": 0}, "limit": 5}, marks=pytest.mark.long),
    ],
    ids=str,
)
def test_find(things, options):
    assert_same(things, lambda spec: {"find": "c", "filter": spec, **options}, rounds=10)


@pytest.mark.long
@pytest.mark.parametrize(
    "stages",
    [
        [COUNTING],
        [{"$limit": 9}, {"$set": {"a": {"$type": "$b"}}}, {"$project": {"a": 1, "x": "$s.x"}}],
        [{"$sort": {"b": -1}}, {"$skip": 1}, {"$limit": 4}, {"$project": {"_id": 0, "n": 1}}],
        pytest.param([{"$skip": 2}, {"$limit": 4}, {"$count": "n"}], marks=pytest.mark.long),
    ],
    ids=str,
)
def test_aggregate(things, stages):
    def command(spec):
        return {"aggregate": "c", "pipeline": [{"$match": spec}, *stages], "cursor": {}}

    assert_same(things, command, rounds=10)


@pytest.mark.sweep
@pytest.mark.parametrize(
    ("value", "is_fast"),
    [
        ({"$concat": ["n", {"$toString": "$n"}]}, True),
        ({"$type": "$$NOW"}, False),
        ({"$toHashedIndexKey": "$n"}, True),
        ({"$type": {"$ifNull": ["$$NOW", 0]}}, False),
        ({"$type": {"$convert": {"input": "$$NOW", "to": "long", "onError": "x"}}}, False),
        ({"$type": "$$CLUSTER_TIME"}, False),
        ({"$size": "$$USER_ROLES"}, False),
        ({"$type": {"$rand": {}}}, False),
        ({"$type": {"$createUUID": {}}}, False),
        ({"$type": {"$createObjectId": {}}}, False),
        ({"$type": {"$currentDate": {}}}, False),
        ({"$function": {"body": "function() { return 1; }", "args": [], "lang": "js"}}, False),
        ({"$meta": "recordId"}, False),
        ({"$size": {"$range": [0, "$n"]}}, False),
        ({"$divide": [1, {"$subtract": ["$n", "$n"]}]}, False),
    ],
    ids=str,
)
def test_a_pipeline_of_a_new_shape(things, value, is_fast):
    def run(number, more):
        stages = [{"$match": {"_id": number}}, {"$set": {f"f{number}": value}}]
        command = {"aggregate": "c", "pipeline": stages, "cursor": {}}
        reply = things.database.command(command | more, check=False)
        return bson.encode({"cursor": reply.get("cursor"), "code": reply.get("code")})

    for _ in range(8):  # the connection learns the template
        things.database.command("aggregate", "c", pipeline=[{"$match": {"_id": 0}}], cursor={})
    before = fast_requests(things)
    assert [run(n, {}) for n in range(3)] == [run(n, GENERAL) for n in range(3)]
    assert fast_requests(things) - before == 3 * is_fast


@pytest.mark.sweep
@pytest.mark.parametrize(
    "condition",
    [
        {"$sampleRate": 1},
        {"$sampleRate": 0},
        {"$comment": "x"},
        {"$where": "this.n > 5"},
        {"$jsonSchema": {"required": ["nothing"]}},
        {"$text": {"$search": "a"}},
        {"$or": []},
    ],
    ids=str,
)
def test_unusual_conditions_beside_an_id(things, condition):
    def run(spec, more):
        reply = things.database.command({"find": "c", "filter": spec} | more, check=False)
        return bson.encode({"cursor": reply.get("cursor"), "code": reply.get("code")})

    for _ in range(8):  # the connection learns the template
        run({"_id": 0}, {})
    assert run({"_id": 1} | condition, {}) == run({"_id": 1} | condition, GENERAL)


@pytest.mark.long
def test_a_lookup_follows_changes_to_the_indexes(things):
    def check(expected):
        for _ in range(20):
            found = things.find({"p": 1}, {"_id": 1}).sort("q", 1)
            assert [one["_id"] for one in found] == expected

    things.insert_many([{"_id": "x", "p": 1, "q": 2}, {"_id": "y", "p": 1, "q": 1}])
    things.create_index([("p", 1), ("q", 1)], name="same")
    before = fast_requests(things)
    check(["y", "x"])
    assert fast_requests(things) > before
    things.drop_index("same")
    things.create_index([("q", 1), ("p", 1)], name="same")
    check(["y", "x"])
    things.drop_index("same")
    things.create_index([("p", 1), ("q", 1)], name="same")
    check(["y", "x"])
    things.update_one({"_id": "x"}, {"$set": {"q": [0, 5]}})
    check(["x", "y"])


@pytest.mark.long
def test_a_hidden_index_has_no_lookup(things):
    def accesses():
        (stats,) = things.aggregate([{"$indexStats": {}}, {"$match": {"name": "tags_1"}}])
        return stats["accesses"]["ops"]

    for _ in range(10):
        list(things.find({"tags": "a"}))
    things.database.command("collMod", "c", index={"name": "tags_1", "hidden": True})
    before = accesses()
    assert list(things.find({"tags": "a"}))
    assert accesses() == before


def test_the_largest_skip(things):
    for _ in range(10):
        assert not list(things.find({"a": 1}, skip=2**63 - 1))


@pytest.mark.long
def test_a_sorted_find_and_modify_takes_documents_in_order(things):
    things.update_many({"n": {"$lt": 40}}, {"$set": {"b": "new"}})
    before = fast_requests(things)
    taken = [
        things.find_one_and_update({"b": "new"}, {"$set": {"b": number}}, sort=[("n", -1)])
        for number in range(41)
    ]
    assert [one and one["n"] for one in taken] == [*range(39, -1, -1), None]
    assert [things.find_one(39 - number)["b"] for number in range(40)] == list(range(40))
    assert fast_requests(things) > before + 45  # a document with a NaN is not plain


def test_a_count_reads_only_the_index(things):
    def counters():
        scanned = things.database.client.admin.command("serverStatus")["metrics"]["queryExecutor"]
        (stats,) = things.aggregate([{"$indexStats": {}}, {"$match": {"name": "a_1_b_-1"}}])
        return scanned["scannedObjects"], stats["accesses"]["ops"]

    expected = sum(one.get("a") == "a" for one in things.find())
    documents, accesses = counters()
    assert [things.count_documents({"a": "a"}) for _ in range(20)] == [expected] * 20
    assert counters() == (documents, accesses + 20)


def test_a_cached_pipeline_takes_the_constants_of_each_request(db):
    db.c.insert_many({"_id": n, "k": n % 3, "v": n} for n in range(9))
    db.names.insert_many({"_id": k, "name": f"n{k}"} for k in range(3))
    join = {"$lookup": {"from": "names", "localField": "k", "foreignField": "_id", "as": "j"}}
    for k in [0, 1, 2] * 2:
        shown = {"$project": {"name": {"$first": "$j.name"}}}
        joined = db.c.aggregate([{"$match": {"k": k}}, join, {"$limit": 1}, shown])
        assert list(joined) == [{"_id": k, "name": f"n{k}"}]
        # The optimizer merges these two filters.
        merged = db.c.aggregate([{"$match": {"k": k}}, {"$match": {"v": {"$gt": 5}}}])
        assert [one["v"] for one in merged] == [6 + k]


def test_only_whole_fields_are_copied_without_decoding(db):
    db.c.insert_one({"_id": 1, "a": [1, 2, 3], "b": {"a": 1}})
    assert db.c.find_one({}, {"b": 1, "a": {"$slice": 1}}) == {"_id": 1, "a": [1], "b": {"a": 1}}
    assert db.c.find_one({}, {"a": {"$elemMatch": {"$gt": 2}}}) == {"_id": 1, "a": [3]}


def test_a_lookup_sorts_what_its_index_does_not():
    def counts():
        status = db.command("serverStatus")
        return status["load"]["expressRequests"], status["metrics"]["operation"]["scanAndOrder"]

    def page(value, **more):
        command = {"filter": {"a": value}, "sort": {"tags": -1, "s.x": 1}, "skip": 1, "limit": 4}
        return db.command("find", "c", **command, **more)["cursor"]["firstBatch"]

    with Standalone() as member:  # a router does not report the sorts of its shards
        db = member.client(maxPoolSize=1).t
        db.c.create_index("a")
        db.c.insert_many({"a": n % 5, "tags": [n % 3, 0], "s": {"x": n % 4}} for n in range(100))
        for _ in range(8):  # the connection learns the template
            page(0)
        requests, sorts = counts()
        assert [page(value) for value in range(5)] == [page(value, **GENERAL) for value in range(5)]
        assert counts() == (requests + 5, sorts + 10)
        db.client.admin.command("setParameter", 1, internalQueryMaxBlockingSortMemoryUsageBytes=10)
        assert [page(0)] * 8 == [page(0) for _ in range(8)]
        assert counts()[0] == requests + 5  # the general path spills
