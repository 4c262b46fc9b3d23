"""`$merge` and `mapReduce` with a sharded source or target."""

from __future__ import annotations

from typing import Any

import pytest
from bson import Code

from support.errors import code_of


@pytest.mark.parametrize("kind", ["merge", "reduce", "replace"])
def test_map_reduce_needs_a_target_that_is_sharded_by_id(db, parts, kind):
    db.source.insert_one({})
    functions = {"map": Code("function () { emit(1, 1); }"), "reduce": Code("function () {}")}
    assert code_of(db.command, "mapReduce", "source", out={kind: parts.name}, **functions) == 31313


@pytest.mark.parametrize("on", [{}, {"on": "_id"}])
def test_merge_needs_the_collation_of_a_sharded_target(db: Any, spread: Any, on: Any) -> None:
    db.source.insert_one({"_id": 99})
    stages = [{"$merge": {"into": "spread", **on}}]
    assert code_of(db.source.aggregate, stages, collation={"locale": "en"}) == 51190
    db.source.aggregate(stages)
    assert spread.count_documents({}) == 21


def test_merge_on_the_router_keeps_the_field_order(db: Any, spread: Any) -> None:
    db.source.insert_one({"_id": 99, "z": 1, "a": 2})
    db.source.aggregate([{"$merge": "spread"}])
    assert list(spread.find_one({"_id": 99})) == ["_id", "z", "a"]
