"""Answers that a plan, a rewrite or a join's cache must not change. All are MongoDB 8.3's."""

from __future__ import annotations

import pytest
from bson import Regex

from support.errors import code_of


def joined(db, **spec):
    return [row["j"] for row in db.c.aggregate([{"$lookup": {"from": "f", "as": "j", **spec}}])]


def test_a_random_sub_pipeline_runs_for_each_document(db):
    db.c.insert_many({"z": 0} for _ in range(8))
    db.f.insert_many({"_id": n, "z": 0} for n in range(100))
    correlated = {"$match": {"$expr": {"$eq": ["$z", "$$z"]}}}
    equality = {"localField": "z", "foreignField": "z"}
    sample, rand = {"$sample": {"size": 1}}, {"$set": {"r": {"$rand": {}}}}
    for number, stage in enumerate((sample, rand, {"$match": {"$sampleRate": 0.5}})):
        db.command("create", f"v{number}", viewOn="f", pipeline=[stage])
        for spec in (
            {"pipeline": [stage]},
            {"pipeline": [stage, correlated], "let": {"z": "$z"}},
            {"pipeline": [stage], **equality},
            {"from": f"v{number}", **equality},
        ):
            assert len(set(map(repr, joined(db, **spec)))) > 1, spec


def test_an_unused_variable_is_evaluated(db):
    db.c.insert_one({"z": 0})
    assert code_of(lambda: joined(db, let={"x": {"$size": "$z"}}, pipeline=[])) == 17124


def test_join_values_are_not_operators(db):
    documents = [{"_id": n, "v": v} for n, v in enumerate([{"$gt": 0}, Regex("a"), "a", 1])]
    db.c.insert_many(documents)
    db.f.insert_many(documents)
    db.f.create_index("v")
    assert joined(db, localField="v", foreignField="v") == [[each] for each in documents]


@pytest.mark.long
def test_a_slow_script_in_a_sub_pipeline_is_not_interrupted(db):
    db.c.insert_one({"_id": 1})
    db.f.insert_one({"_id": 1})
    body = "function () { const end = Date.now() + 1200; while (Date.now() < end); return 'x' }"
    stages = [{"$set": {"r": {"$function": {"body": body, "args": [], "lang": "js"}}}}]
    found = joined(db, localField="_id", foreignField="_id", pipeline=stages)
    assert found == [[{"_id": 1, "r": "x"}]]


@pytest.mark.long
@pytest.mark.parametrize("key", [{"a.0": 1}, {"a.0.0": 1}, {"a.0.x": 1}, {"$**": 1}])
def test_an_index_on_an_array_position_finds_nested_elements(db, key):
    values = ([[1, 2], [3]], [[[2]]], [[{"x": 2}]], [{"x": [2]}], {"0": [2]}, [2])
    db.c.insert_many({"a": value} for value in values)
    db.c.create_index(key)
    assert db.c.count_documents({"a.0": {"$elemMatch": {"$gt": 1}}, "a.1": [3]}) == 1
    for path in ("a.0", "a.0.0", "a.0.x"):
        for each in ({"$elemMatch": {"$gt": 1}}, {"$elemMatch": {"x": 2}}, 2, [2], {"$size": 1}):
            for query in ({path: each}, {"$nor": [{path: each}]}, {path: {"$type": "array"}}):
                scanned = db.c.count_documents(query, hint={"$natural": 1})
                assert db.c.count_documents(query) == scanned, query


def test_unspecified_orders_are_those_of_mongodb(db):
    db.c.insert_many({"g": 1, "ts": n} for n in range(10))
    stages = [{"$sort": {"ts": -1}}, {"$set": {"z": 1}}, {"$sort": {"g": -1}}, {"$limit": 1}]
    assert db.c.aggregate(stages).next()["ts"] == 9
    db.c.create_index([("g", 1), ("ts", -1)])
    for fields, expected in (
        ({"a": {"$first": "$ts"}, "b": {"$last": "$ts"}}, [0, 9]),
        ({"a": {"$lastN": {"input": "$ts", "n": 2}}}, [[8, 9]]),
        ({"a": {"$first": "$ts"}}, [9]),
    ):
        (row,) = db.c.aggregate([{"$group": {"_id": "$g", **fields}}])
        assert [row[name] for name in fields] == expected


def test_an_idle_pipeline_cursor_reports_its_first_batch(member_db):
    member_db.c.insert_many({} for _ in range(9))
    with member_db.c.aggregate([], batchSize=5) as cursor:
        own = {"$match": {"cursor.cursorId": cursor.cursor_id}}
        (row,) = member_db.client.admin.aggregate([{"$currentOp": {"idleCursors": True}}, own])
    assert row["cursor"]["nDocsReturned"] == 5


def test_a_union_reads_only_the_fields_that_later_stages_need(db):
    db.c.insert_one({"_id": 1, "b": 1, "a": 1})
    db.f.insert_one({"_id": 2, "b": 2, "a": 2})
    stages = [{"$unionWith": "f"}, {"$set": {"b": 7}}, {"$project": {"a": 1, "b": 1}}]
    assert [list(row.items()) for row in db.c.aggregate(stages)] == [
        [("_id", n), ("a", n), ("b", 7)] for n in (1, 2)
    ]
