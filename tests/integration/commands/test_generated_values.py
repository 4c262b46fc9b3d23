"""Values that the server generates for a pipeline: identifiers, sort keys and random numbers."""

from __future__ import annotations

import datetime
from typing import Any

import pytest
from bson.binary import Binary
from bson.objectid import ObjectId

from support.errors import code_of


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
