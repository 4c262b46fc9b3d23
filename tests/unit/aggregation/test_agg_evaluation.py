"""Field order and errors that follow from how MongoDB evaluates a pipeline."""

from __future__ import annotations

from typing import Any

import pytest
from bson import Decimal128, Int64

from support.agg_kit import Case, Fails, case, check

BY_ID = {"sortBy": {"_id": 1}}
COUNT_AS_V = {"$setWindowFields": {**BY_ID, "output": {"v": {"$count": {}}}}}
REMOVE_V = {"$set": {"v": "$$REMOVE"}}
ROW = [{"_id": 1, "v": 5, "w": 6}]
INVERSE = {"$divide": [1, "$x"]}
DIVISORS = [{"_id": 1, "x": 1}, {"_id": 2, "x": 0}, {"_id": 3, "x": 2}]


def value_of(expression: Any, expected: Any) -> Case:
    rows = expected if isinstance(expected, Fails) else [{"e": expected}]
    return case("expression", ROW, [{"$project": {"_id": 0, "e": expression}}], rows)


def group_fails(accumulator: Any, code: int, *before: Any) -> Case:
    return case("group", DIVISORS, [*before, {"$group": {"_id": 1, "v": accumulator}}], Fails(code))


CASES = [
    case("order", ROW, [REMOVE_V, COUNT_AS_V], [{"_id": 1, "v": 1, "w": 6}]),
    case(
        "order",
        ROW,
        [REMOVE_V, {"$sort": {"w": 1}}, {"$set": {"v": "$w"}}],
        [{"_id": 1, "v": 6, "w": 6}],
    ),
    case(  # a stage that reads the field must not see a placeholder
        "order",
        ROW,
        [REMOVE_V, {"$match": {"v": {"$exists": False}}}, COUNT_AS_V, {"$project": {"v": 1}}],
        [{"_id": 1, "v": 1}],
    ),
    case(
        "order",
        ROW,
        [
            {"$replaceWith": {"_id": "$_id", "i": "$absent", "w": "$w"}},
            {"$fill": {**BY_ID, "output": {"i": {"method": "locf"}}}},
        ],
        [{"_id": 1, "i": None, "w": 6}],
        whole=True,
    ),
    case(
        "order",
        ROW,
        [{"$project": {"v.x": 1, "e": "$w"}}, COUNT_AS_V],
        [{"_id": 1, "v": 1, "e": 6}],
        whole=True,
    ),
    value_of(
        {
            "$setField": {
                "field": "v",
                "input": {"$unsetField": {"field": "v", "input": "$$ROOT"}},
                "value": 0,
            }
        },
        {"_id": 1, "v": 0, "w": 6},
    ),
    value_of({"$setIsSubset": ["$v", {"$map": {"input": "$v", "in": 1}}]}, Fails(17046)),
    value_of({"$similarityDotProduct": [[True, 1.0], [2, "$v"]]}, 7.0),
    value_of({"$avg": [Int64(2**63 - 1), Decimal128("0")]}, Decimal128("4611686018427387903.5")),
    group_fails({"$first": INVERSE}, 4848401),
    group_fails({"$firstN": {"input": INVERSE, "n": 1}}, 4848401),
    group_fails({"$last": INVERSE}, 2, {"$set": {"z": 1}}),
    group_fails({"$push": {"$in": [1, "$x"]}}, 5153700),
    group_fails({"$push": {"$substrCP": [["$x"], 0, 1]}}, 5155708),
    case(
        "group",
        DIVISORS,
        [{"$set": {"z": 1}}, {"$group": {"_id": 1, "v": {"$first": INVERSE}}}],
        [{"_id": 1, "v": 1.0}],
        whole=True,
    ),
]


@pytest.mark.parametrize("one", CASES)
def test_case(one: Case) -> None:
    check(one)
