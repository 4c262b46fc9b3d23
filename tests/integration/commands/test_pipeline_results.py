"""Stages whose results depend on their neighbors, or on the view that they read."""

from __future__ import annotations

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
