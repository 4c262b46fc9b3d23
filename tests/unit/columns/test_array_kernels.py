"""The kernels of array and set operators give the results of row code, with the same types."""

from __future__ import annotations

import math
import random

import pytest
from bson import Int64

from psdb_base.encoding.bson_codec import encode
from psdb_query.columnar.expressions.core import ColumnScope, _kernel_of
from psdb_query.columnar.fallback import attempt
from psdb_query.context import DEFAULT_CONTEXT
from psdb_query.expressions.core import compile_expression
from support.filter_kit import stored_batch

VALUES = [
    [1, 2, 3, -7],
    [0.1, 0.2, 1e17, -3.0],
    [1, 1.0, Int64(1), 2.5, None],
    ["a", "b", 1, None, True],
    [0, 0.0, -0.0, math.inf],
    [2**31 - 1, 1, -5],
]


def _sum(initial, *operands):
    return {"$reduce": {"input": "$a", "initialValue": initial, "in": {"$add": list(operands)}}}


@pytest.mark.sweep
@pytest.mark.parametrize(
    "spec",
    [
        {"$concatArrays": ["$a", [9], "$b"]},
        {"$indexOfArray": ["$a", "$x"]},
        {"$median": {"input": "$a", "method": "approximate"}},
        {"$percentile": {"input": "$a", "p": [0, 0.3, 0.9, 1], "method": "approximate"}},
        {"$reverseArray": "$a"},
        {"$setDifference": ["$a", "$b"]},
        {"$setEquals": ["$a", "$b"]},
        {"$setIsSubset": ["$a", "$b"]},
        {"$setUnion": [[1.0], "$a", "$b"]},
        {"$sortArray": {"input": "$a", "sortBy": -1}},
        {"$zip": {"inputs": ["$a", "$b", "$a"]}},
        _sum(0, "$$value", "$$this"),
        _sum(0.5, {"$multiply": ["$$this", "$$IDX"]}, "$$value"),
        _sum(1, "$$value", "$$value"),
    ],
    ids=str,
)
def test_a_kernel_agrees_with_row_code(spec):
    rng, expr, vectorized = random.Random(1), compile_expression(spec, DEFAULT_CONTEXT), 0
    for values in VALUES * 5:
        documents = [
            {name: rng.choices(values, k=rng.randrange(6)) for name in "ab"}
            | {"x": rng.choice(values)}
            for _ in range(12)
        ]
        found = attempt(_kernel_of(expr.operator), expr, ColumnScope(stored_batch(documents), {}))
        if found is not None:
            vectorized += 1
            expected = [expr.evaluate(document, {}) for document in documents]
            assert encode({"": found.values()}) == encode({"": expected}), documents
    assert vectorized >= 10
