"""Stages whose results depend on their neighbors, or on the view that they read."""

from __future__ import annotations

from datetime import datetime
from typing import Any

import pytest

from support.errors import code_of

JOIN = {"$lookup": {"from": "none", "pipeline": [], "as": "os"}}


@pytest.mark.parametrize("before", [[], [JOIN]])
@pytest.mark.parametrize(
    "after", [[{"$set": {"os.p": 0}}], [{"$sort": {"i": 1}}, {"$set": {"os.p": 0}}], [JOIN]]
)
def test_an_unwound_empty_array_keeps_its_position(db, before, after):
    db.c.insert_one({"_id": 1, "os": [], "z": 1})
    unwind = {"path": "$os", "preserveNullAndEmptyArrays": True, "includeArrayIndex": "i"}
    (row,) = db.c.aggregate([*before, {"$unwind": unwind}, *after])
    assert list(row) == ["_id", "os", "z", "i"]


TO_INT = {"$toInt": "$v"}


def test_a_limit_ends_a_scan_before_a_failing_document(db: Any) -> None:
    db.c.insert_many([{"_id": 0, "v": "1"}, {"_id": 1, "v": "x"}])
    match = {"$match": {"$expr": TO_INT}}
    assert list(db.c.aggregate([match, {"$limit": 1}])) == [{"_id": 0, "v": "1"}]
    assert code_of(lambda: list(db.c.aggregate([match, {"$limit": 2}]))) == 241


AVERAGE = {"$set": {"avg": {"$divide": ["$total", {"$size": "$items"}]}}}


@pytest.mark.parametrize(
    "stages",
    [
        [AVERAGE],
        [{"$sort": {"_id": 1}}, AVERAGE],
        [{"$unionWith": {"coll": "c", "pipeline": [AVERAGE]}}, {"$set": {"avg": {"$abs": "$avg"}}}],
    ],
)
def test_a_condition_that_can_fail_protects_an_earlier_stage(db, stages):
    db.c.insert_many([{"total": 90, "items": [1, 2]}, {"total": 0, "items": []}])
    match = {"$expr": {"$gt": [{"$size": "$items"}, 0]}, "avg": {"$gt": 10}}
    view = db.create_collection("v", viewOn="c", pipeline=stages)
    for found in (db.c.aggregate([*stages, {"$match": match}]), view.find(match)):
        assert [row["avg"] for row in found] == [45]


def test_a_later_operand_protects_the_stage_that_an_earlier_one_reads(db):
    db.c.insert_many([{"total": 90, "items": [1, 2]}, {"total": 0}])
    match = {"$expr": {"$and": [{"$abs": "$avg"}, {"$isArray": "$items"}]}}
    assert [row["avg"] for row in db.c.aggregate([AVERAGE, {"$match": match}])] == [45]


def test_a_failing_copy_of_an_operand_does_not_disable_a_whole_guard(db):
    db.c.insert_many([{"total": 90, "items": [1, 2]}, {"total": 0}])
    mixed = {"$expr": {"$and": [{"$size": "$items"}, "$avg"]}}
    match = {"$and": [mixed, {"$expr": {"$isArray": "$items"}}]}
    assert [row["avg"] for row in db.c.aggregate([AVERAGE, {"$match": match}])] == [45]


ABOVE_FIVE = {"$gt": [TO_INT, 5]}
IS_NUMBER = {"$eq": ["$t", "n"]}


@pytest.mark.parametrize(
    "shape",
    [
        [{"$replaceWith": {"v": "$v", "t": "$m.t"}}],
        [{"$project": {"v": 1, "t": "$m.t"}}],
        [{"$set": {"t": "$m.t"}}],
        [
            {"$lookup": {"from": "c", "localField": "_id", "foreignField": "_id", "as": "j"}},
            {"$set": {"t": {"$first": "$j.m.t"}}},
        ],
    ],
)
@pytest.mark.parametrize("guard", [{"t": "n"}, {"$expr": IS_NUMBER}])
def test_a_condition_that_can_fail_stays_behind_its_guard(db, shape, guard):
    db.c.insert_many([{"v": "12", "m": {"t": "n"}}, {"v": "n/a", "m": {"t": "s"}}])
    view = db.create_collection("numbers", viewOn="c", pipeline=[*shape, {"$match": guard}])
    for risky in (
        {"$expr": ABOVE_FIVE},
        {"$expr": {"$and": [ABOVE_FIVE, IS_NUMBER]}},
        {"$or": [{"v": None}, {"$expr": ABOVE_FIVE}]},
    ):
        assert [row["v"] for row in view.find(risky)] == ["12"]


@pytest.mark.parametrize(
    "guard",
    [
        {"v": {"$regex": r"^(\d+)+$"}},
        {"$jsonSchema": {"properties": {"v": {"maxLength": 2}}}},
        {"$expr": {"$allElementsTrue": {"$map": {"input": "$a", "in": "$$this"}}}},
    ],
)
def test_a_costly_guard_protects_a_later_condition(db, guard):
    db.c.insert_many([{"v": "12", "a": [1]}, {"v": "n/a", "a": [0]}])
    assert [row["v"] for row in db.c.find({"$and": [guard, {"$expr": ABOVE_FIVE}]})] == ["12"]
    found = db.c.aggregate([{"$match": guard}, {"$match": {"$expr": ABOVE_FIVE}}])
    assert [row["v"] for row in found] == ["12"]


@pytest.mark.parametrize(
    ("shape", "names"),
    [
        ([{"$unset": "k"}, {"$set": {"k": 5}}], ["_id", "k", "t", "j"]),
        ([{"$set": {"k": 5}}, {"$project": {"j": 1, "k": 1, "t": 1}}], ["_id", "t", "j", "k"]),
    ],
)
def test_a_page_of_a_join_keeps_the_order_of_fields(db, shape, names):
    db.c.insert_one({"k": 1, "t": 1})
    join = {"$lookup": {"from": "c", "localField": "_id", "foreignField": "_id", "as": "j"}}
    assert list(db.c.aggregate([join, *shape, {"$sort": {"t": 1}}, {"$limit": 1}]).next()) == names


def test_a_match_cannot_read_the_text_score(db):
    db.c.insert_one({"s": "cat"})
    db.c.create_index([("s", "text")])
    score = {"$meta": "textScore"}
    stages = [{"$match": {"$text": {"$search": "cat"}}}, {"$set": {"score": score}}]
    direct = {"$match": {"$expr": {"$and": [{"$gt": [score, 0.6]}, "$score"]}}}
    assert code_of(lambda: db.c.aggregate([*stages, direct])) == 40218
    assert len(list(db.c.aggregate([*stages, {"$match": {"score": {"$gt": 0.6}}}]))) == 1


@pytest.mark.parametrize(
    "removal", [{"$unset": "blob"}, {"$set": {"blob": "$$REMOVE"}}, {"$project": {"t": 1}}]
)
@pytest.mark.parametrize("joins", [[], [{"$lookup": {"from": "f", "pipeline": [], "as": "j"}}]])
def test_a_sort_does_not_hold_a_removed_field(db, joins, removal):
    db.c.insert_many({"_id": n, "t": n, "blob": "x" * 10_000} for n in range(30))
    name, command = "internalQueryMaxBlockingSortMemoryUsageBytes", db.client.admin.command
    before = command("setParameter", **{name: 100_000})["was"]
    try:
        stages = [*joins, removal, {"$sort": {"t": -1}}, {"$limit": 20}]
        found = db.c.aggregate(stages, allowDiskUse=False)
        assert [row["t"] for row in found] == list(range(29, 9, -1))
    finally:
        command("setParameter", **{name: before})


def test_a_join_by_an_array_finds_measurements_that_share_an_id(db):
    db.create_collection("m", timeseries={"timeField": "t", "metaField": "s"})
    sources = ["a", "a", ["a", "b"], "b"]
    db.m.insert_many({"_id": 1, "t": datetime(2024, 1, 1), "s": each} for each in sources)
    db.c.insert_one({"s": ["a", "b", "a"]})
    join = {"from": "m", "localField": "s", "foreignField": "s", "as": "j"}
    assert [each["s"] for each in db.c.aggregate([{"$lookup": join}]).next()["j"]] == sources


def test_a_score_survives_a_correlated_match(db):
    db.c.insert_many([{"a": 1}, {"a": 2}])
    stages = [{"$score": {"score": "$a"}}, {"$match": {"$expr": {"$eq": ["$a", "$$a"]}}}]
    stages.append({"$project": {"_id": 0, "s": {"$meta": "score"}}})
    join = {"from": "c", "let": {"a": "$a"}, "pipeline": stages, "as": "j"}
    assert [row["j"] for row in db.c.aggregate([{"$lookup": join}])] == [[{"s": 1}], [{"s": 2}]]


SCORES = {"x": [{"$score": {"score": "$a"}}], "y": [{"$score": {"score": "$b"}}]}


RANKINGS = {"x": [{"$sort": {"a": 1}}], "y": [{"$sort": {"a": -1}}, {"$limit": 1}]}


@pytest.mark.parametrize(
    "stage",
    [
        {"$rankFusion": {"input": {"pipelines": RANKINGS}}},
        {"$scoreFusion": {"input": {"pipelines": SCORES, "normalization": "none"}}},
    ],
)
def test_fusion_on_a_view(db: Any, stage: Any) -> None:
    db.c.insert_many([{"_id": n, "a": n + 1} for n in range(3)])
    db.create_collection(
        "v", viewOn="c", pipeline=[{"$match": {"a": {"$gt": 1}}}, {"$set": {"b": 1}}]
    )
    assert list(db.v.aggregate([stage])) == [{"_id": 2, "a": 3, "b": 1}, {"_id": 1, "a": 2, "b": 1}]
