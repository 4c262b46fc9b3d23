"""Every part of an operation has the same time, user, `let` and collation, on every server."""

from __future__ import annotations

import time

import pytest
from bson import Code
from pymongo import ReturnDocument, UpdateOne

from integration.access.conftest import create_user, deployments, is_router, logged_in, spread
from psdb_server.dispatch.templates import LEARN_EVERY
from support.waiting import wait_until

guarded = deployments("two shards", pytest.param("replica set", marks=pytest.mark.long))

COUNT = 1200
"""More than the first batches of two shards hold, so that later stages start in a getMore."""
CASELESS = {"locale": "en", "strength": 2}
IGNORES_CASE = {"$eq": ["q", {"$toUpper": "q"}]}
SYSTEM = {"now": "$$NOW", "time": "$$CLUSTER_TIME", "roles": "$$USER_ROLES.role"}
STORED = {**SYSTEM, "collation": IGNORES_CASE}
LET = {"now": "$$NOW", "random": {"$rand": {}}, "twice": {"$multiply": ["$$random", 2]}}
SEEN = {"seen": STORED, "let": ["$$now", "$$random", "$$twice"]}
OPTIONS = {"let": LET, "collation": CASELESS}
PLACEMENTS = ("whole", "spread")


@pytest.fixture(scope="module")
def db(guarded):
    with logged_in(guarded, "root") as client:
        spread(client, "contexts.spread")
        for name in PLACEMENTS:
            client.contexts[name].insert_many({"_id": n, "k": n} for n in range(COUNT))
            view = {"viewOn": name, "pipeline": [{"$set": {"seen": STORED}}], "collation": CASELESS}
            client.contexts.command("create", f"{name}_view", **view)
        yield client.contexts


def read_slowly(db, cursor):
    """Read a cursor, and advance both clocks after its first batch."""
    rows, start = [next(cursor)], time.time()
    wait_until(lambda: db.ticks.insert_one({}) and time.time() > start + 0.002)
    return rows + list(cursor)


def check(rows, count):
    assert len(rows) == count
    seen, let = rows[0]["seen"], rows[0]["let"]
    assert (seen["roles"], seen["collation"]) == (["root"], True)
    assert let == [seen["now"], let[1], 2 * let[1]]
    assert all(row["seen"] == seen and row.get("let", let) == let for row in rows)


@pytest.mark.sweep
@pytest.mark.parametrize("name", PLACEMENTS)
def test_reads(db, name):
    for source, fields in (db[name], SEEN), (db[f"{name}_view"], SEEN | {"seen": 1}):
        for sort in None, [("k", -1)]:
            check(read_slowly(db, source.find({}, fields, sort=sort, **OPTIONS)), COUNT)
        for stages in [], [{"$sort": {"k": 1}}, {"$skip": 0}]:
            cursor = source.aggregate([*stages, {"$project": fields}], **OPTIONS)
            check(read_slowly(db, cursor), COUNT)


@pytest.mark.long
@pytest.mark.parametrize("other", [*PLACEMENTS, "whole_view", "spread_view"])
@pytest.mark.parametrize("name", PLACEMENTS)
def test_joins_and_unions(db, name, other):
    inner = [] if other.endswith("view") else [{"$set": SEEN}]
    union = {"$unionWith": {"coll": other, "pipeline": inner}}
    check(read_slowly(db, db[name].aggregate([{"$set": SEEN}, union], **OPTIONS)), 2 * COUNT)
    join = {"from": other, "localField": "k", "foreignField": "_id", "pipeline": inner, "as": "j"}
    rows = read_slowly(db, db[name].aggregate([{"$set": SEEN}, {"$lookup": join}], **OPTIONS))
    check(rows + [row["j"][0] for row in rows], 2 * COUNT)


@pytest.mark.parametrize("name", PLACEMENTS)
def test_writes(db, name):
    c, update = db[name], [{"$set": SEEN}]
    same = {"$expr": {"$eq": [["$$NOW", SYSTEM["roles"], IGNORES_CASE], ["$$now", ["root"], True]]}}
    some, one = {"k": {"$lt": 20}}, {"k": 30}
    c.update_many(some | same, update, **OPTIONS)
    check(list(c.find(some)), 20)
    c.update_one(one | same, update, **OPTIONS)
    check(list(c.find(one)), 1)
    after = ReturnDocument.AFTER
    check([c.find_one_and_update(same, update, return_document=after, **OPTIONS)], 1)
    c.update_one({"k": -1}, update, upsert=True, **OPTIONS)
    check([c.find_one_and_delete({"k": -1} | same, **OPTIONS)], 1)
    merge = {"into": name, "whenMatched": [*update, {"$set": {"seen.collation": True}}]}
    c.aggregate([{"$match": some}, {"$merge": merge}], let=LET)  # `_id` has no collation
    check(list(c.find(some)), 20)
    c.update_many({}, {"$unset": dict.fromkeys(SEEN)})


@pytest.mark.sweep
@pytest.mark.parametrize("name", PLACEMENTS)
def test_repeated_writes_have_their_own_time_and_user(db, name):
    for keys in [1], [1, 2, 3]:
        times = set()
        for _ in range(4 * LEARN_EVERY):
            db[name].bulk_write([UpdateOne({"_id": k}, [{"$set": {"by": SYSTEM}}]) for k in keys])
            (seen,) = db[name].distinct("by", {"_id": {"$in": keys}})
            assert seen["roles"] == ["root"]
            assert seen["time"] not in times
            times.add(seen["time"])


@pytest.mark.parametrize("name", PLACEMENTS)
def test_let_selects_the_shard_that_has_the_document(db, name):
    c, query = db[name], {"$expr": {"$eq": ["$_id", "$$x"]}}
    for key in range(1, 6):
        options = {"let": {"x": {"$cond": [IGNORES_CASE, key, 0]}}, "collation": CASELESS}
        assert c.find_one(query, **options)["k"] == key
        assert c.aggregate([{"$match": query}], **options).next()["k"] == key
        c.update_many(query, {"$set": {"mark": key}}, **options)
        # mongos evaluates it for the whole batch, which has no collation.
        assert c.distinct("k", {"mark": key}) == [0 if is_router(db.client) else key]
        script = {"$function": {"body": "function(n) { return n; }", "args": [key], "lang": "js"}}
        assert c.find_one(query, let={"x": script})["k"] == key


def test_each_current_timestamp_is_unique(db):
    stamp = {"$currentDate": {"ts": {"$type": "timestamp"}}}
    db.stamped.insert_many({"_id": n} for n in range(100))
    db.stamped.bulk_write([UpdateOne({"_id": n}, stamp) for n in range(10)])
    db.stamped.update_many({"_id": {"$gte": 10}}, stamp)
    assert len(db.stamped.distinct("ts")) == 100


def test_the_stages_after_current_op(db):
    stages = [
        {"$currentOp": {"allUsers": True}},
        {"$limit": 1},
        {"$set": SEEN | {"r": {"$rand": {}}}},
    ]
    check(list(db.client.admin.aggregate(stages, **OPTIONS)), 1)


def test_stored_functions_need_no_privilege_of_their_own(guarded, db):
    db.system.js.insert_one({"_id": "half", "value": Code("function(n) { return n / 2; }")})
    create_user(db.client, "caller", {f"contexts.{name}": "find" for name in PLACEMENTS})
    job = {"map": "function() { emit(0, half(this._id)); }", "reduce": "(key, all) => all[0]"}
    with logged_in(guarded, "caller") as client:
        assert client.contexts.whole.find_one({"$where": "half(this._id) == 4"})["_id"] == 8
        for name in PLACEMENTS:
            reply = client.contexts.command(
                "mapReduce", name, **job, query={"_id": 8}, out={"inline": 1}
            )
            assert reply["results"] == [{"_id": 0, "value": 4}]
