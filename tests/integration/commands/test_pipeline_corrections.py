"""Pipeline behavior that involves the server, with the results of MongoDB 8.3."""

from __future__ import annotations

import datetime
from typing import Any

import pytest
from bson.binary import Binary
from bson.objectid import ObjectId

from support.errors import code_of

ENGLISH = {"locale": "en", "strength": 2}
TO_INT = {"$toInt": "$v"}


def test_generated_values_are_new_for_each_document(db: Any) -> None:
    db.c.insert_many([{}, {}])
    fields = {"o": {"$createObjectId": {}}, "u": {"$createUUID": {}}, "d": {"$currentDate": {}}}
    first, second = db.c.aggregate([{"$set": {**fields, "now": "$$NOW"}}])
    assert [type(first[name]) for name in fields] == [ObjectId, Binary, datetime.datetime]
    assert (first["u"].subtype, first["u"].as_uuid().version) == (4, 4)
    assert first["o"] != second["o"]
    assert first["u"] != second["u"]
    assert first["now"] <= first["d"] <= second["d"]


@pytest.mark.parametrize(
    ("name", "code"), [("$createUUID", 10081900), ("$currentDate", 9428200), ("$rand", 3040500)]
)
def test_validators_reject_generated_values(db: Any, name: str, code: int) -> None:
    assert code_of(lambda: db.create_collection("c", validator={"$expr": {name: {}}})) == code


def test_a_limit_ends_a_scan_before_a_failing_document(db: Any) -> None:
    db.c.insert_many([{"_id": 0, "v": "1"}, {"_id": 1, "v": "x"}])
    match = {"$match": {"$expr": TO_INT}}
    assert list(db.c.aggregate([match, {"$limit": 1}])) == [{"_id": 0, "v": "1"}]
    assert code_of(lambda: list(db.c.aggregate([match, {"$limit": 2}]))) == 241


def test_sort_keys_are_available_when_an_index_has_the_order(db: Any) -> None:
    db.c.insert_many([{"a": 3}, {"a": 1}])
    db.c.create_index("a")
    rows = db.c.aggregate([{"$sort": {"a": 1}}, {"$project": {"r": {"$meta": "sortKey"}}}])
    assert [row["r"] for row in rows] == [[1], [3]]


def test_sampled_documents_descend_by_their_random_value(db: Any) -> None:
    db.c.insert_many([{} for _ in range(5)])
    keys = {"r": {"$meta": "randVal"}, "k": {"$meta": "sortKey"}}
    rows = list(db.c.aggregate([{"$sample": {"size": 4}}, {"$project": keys}]))
    assert [row["r"] for row in rows] == sorted((row["r"] for row in rows), reverse=True)
    assert [row["k"] for row in rows] == [[row["r"]] for row in rows]


@pytest.mark.parametrize(
    ("body", "expected"),
    [
        ("return o.l", [1.0, 2.0]),
        ("return o", {"i": 1, "l": [1, 2]}),
        ("return [o]", [{"i": 1, "l": [1.0, 2.0]}]),
        ("o.z = 1; return o", {"i": 1, "l": [1.0, 2.0], "z": 1.0}),
    ],
)
def test_scripts_return_array_elements_as_doubles(db: Any, body: str, expected: Any) -> None:
    db.c.insert_one({"o": {"i": 1, "l": [1, 2]}})
    call = {"body": f"function(o) {{ {body} }}", "args": ["$o"], "lang": "js"}
    (row,) = db.c.aggregate([{"$project": {"r": {"$function": call}}}])
    assert repr(row["r"]) == repr(expected)


@pytest.mark.parametrize("options", [{}, {"clusteredIndex": {"key": {"_id": 1}, "unique": True}}])
@pytest.mark.parametrize("on", [{}, {"on": "_id"}])
def test_merge_on_id_needs_the_collation_of_the_target(db: Any, on: Any, options: Any) -> None:
    db.c.insert_one({"_id": 0})
    db.create_collection("simple", **options)
    db.create_collection("english", collation=ENGLISH, **options)

    def merge(target: str, **collation: Any) -> None:
        db.c.aggregate([{"$merge": {"into": target, **on}}], **collation)

    assert code_of(lambda: merge("simple", collation=ENGLISH)) == 51190
    assert code_of(lambda: merge("english")) == 51190
    for target in ("english", "absent"):
        merge(target, collation=ENGLISH)
        assert list(db[target].find()) == [{"_id": 0}]


@pytest.mark.parametrize(
    "join",
    [
        {"$unionWith": "s"},
        {"$lookup": {"from": "s", "localField": "x", "foreignField": "_id", "as": "r"}},
    ],
)
def test_a_joined_time_series_must_have_the_same_collation(db: Any, join: Any) -> None:
    db.create_collection("s", timeseries={"timeField": "t"})
    db.c.insert_one({})
    assert len(list(db.c.aggregate([join]))) == 1
    assert code_of(lambda: db.c.aggregate([join], collation=ENGLISH)) == 167
    view = {"create": "v", "collation": ENGLISH}
    assert code_of(lambda: db.command({**view, "viewOn": "c", "pipeline": [join]})) == 167
    assert code_of(lambda: db.command({**view, "viewOn": "s"})) == 167


RANKINGS = {"x": [{"$sort": {"a": 1}}], "y": [{"$sort": {"a": -1}}, {"$limit": 1}]}
SCORES = {"x": [{"$score": {"score": "$a"}}], "y": [{"$score": {"score": "$b"}}]}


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


@pytest.mark.parametrize("when_matched", ["merge", "keepExisting"])
def test_merge_inserts_a_document_unchanged(db: Any, when_matched: str) -> None:
    db.c.insert_one({"_id": 0, "z": 1, "10": 1, "a": 2})
    db.c.aggregate([{"$merge": {"into": "t", "whenMatched": when_matched}}])
    assert list(db.t.find_one()) == ["_id", "z", "10", "a"]


def test_find_and_modify_on_a_time_series(db: Any) -> None:
    series = db.create_collection("s", timeseries={"timeField": "t", "metaField": "m"})
    series.insert_one({"_id": 1, "t": datetime.datetime(2026, 1, 1)})
    remove = {"findAndModify": "s", "query": {"_id": 1}, "remove": True}
    assert code_of(series.find_one_and_delete, {"_id": 1}) == 7308305
    assert code_of(series.find_one_and_update, {}, {"$set": {"m": 1}}, upsert=True) == 7314600
    assert code_of(db.command, {**remove, "sort": {"t": 1}}) == 72
    assert db.command(remove)["value"]["_id"] == 1
