"""Conditions on the fields of an index are checked on its keys, before documents are fetched."""

from __future__ import annotations

from itertools import product

import pytest
from bson import Decimal128, Int64, Regex

from support.planner_kit import Kit

VALUES = [
    "lamp", "a lamp", "desk", "é\0lamp", "", 0, 3, -3, 6.5, -7.5, Int64(2**60 + 2), Decimal128("3"),
    Decimal128("3.1"), float("nan"), float("inf"), None, True, {"x": "lamp"}, Regex("lamp"),
]  # fmt: skip
DOCUMENTS = [{"k": 1, "a": a, "s": {"b": b}} for a, b in product(VALUES, VALUES[::3])] + [{"k": 1}]


@pytest.fixture(scope="module")
def indexed() -> Kit:
    return Kit(DOCUMENTS, [{"key": {"k": 1, "a": -1, "s.b": 1}}])


@pytest.mark.parametrize(
    "condition",
    [
        {"a": {"$regex": "lamp"}},
        {"a": {"$not": Regex("lamp")}},
        {"a": {"$in": [Regex("sk"), -3]}},
        {"a": {"$mod": [3, 0]}},
        {"s.b": {"$regex": "amp"}},
        {"$or": [{"a": {"$lt": 0}}, {"s.b": "lamp"}]},
    ],
    ids=str,
)
def test_fewer_documents_are_fetched_for_the_same_result(indexed: Kit, condition: dict) -> None:
    query, hint = {"k": 1, **condition}, {"k": 1, "a": -1, "s.b": 1}
    assert sorted(indexed.ids(query, hint=hint)) == Kit(DOCUMENTS).ids(query) != []
    explained = indexed.explain(query, hint=hint)
    assert "filter" in explained["queryPlanner"]["winningPlan"]["inputStage"]
    statistics = explained["executionStats"]
    assert statistics["totalDocsExamined"] < statistics["totalKeysExamined"]


def test_an_index_that_becomes_multikey_during_a_scan_loses_no_match() -> None:
    kit = Kit([{"a": f"a{n} lamp"} for n in range(40)], [{"key": {"a": 1}}])
    execution = kit.plan({"a": {"$regex": "lamp"}}).open()
    found = execution.next_batch(1)
    kit.insert({"a": ["x", "y lamp"]})
    while not execution.done:
        found += execution.next_batch(5)
    assert len(found) == 41
