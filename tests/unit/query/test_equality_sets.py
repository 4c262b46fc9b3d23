"""The equalities of a long `$all` or `$or` are matched as a set, with unchanged results."""

from __future__ import annotations

import math
import random
from typing import Any

import pytest
from bson.decimal128 import Decimal128
from bson.int64 import Int64
from bson.max_key import MaxKey
from bson.min_key import MinKey

from psdb_base.documents.values import Symbol
from psdb_query.filters import compile_filter
from support.filter_kit import CTX, scanned
from support.work import calls_of

VALUES: list[Any] = [
    *(1, 1.0, Int64(1), Decimal128("1.0"), True, 0, -0.0, math.nan, Decimal128("NaN")),
    *("a", Symbol("a"), None, MinKey(), MaxKey(), [], [1], [[1]], {"b": 1}, {"b": [1.0, "a"]}),
]


def matches(condition: Any, document: Any) -> bool:
    return bool(compile_filter(condition, CTX).matches(document, {}))


@pytest.mark.parametrize("path", ["a", "a.b", "a.0"])
def test_long_all_equals_its_equalities(path: str) -> None:
    rng = random.Random(1)
    results = set()
    for _ in range(150):
        values = rng.choices(rng.sample(VALUES, 2), k=40)
        elements = rng.sample(VALUES, 9)
        document = rng.choice(
            [{"a": elements}, {"a": [{"b": item} for item in elements]}, {"a": values[0]}, {}]
        )
        distinct = {id(value): value for value in values}.values()
        expected = all(matches({path: {"$eq": value}}, document) for value in distinct)
        assert matches({path: {"$all": values}}, document) == expected, (values, document)
        results.add(expected)
    assert results == {False, True}


def test_work_is_linear_in_the_values_and_elements() -> None:
    def work(count: int) -> None:
        values = list(range(count))
        assert matches({"a": {"$all": values}}, {"a": values})
        assert not matches({"a": {"$all": values}}, {"a": values[:-1]})

    assert calls_of(lambda: work(1000)) <= 15 * calls_of(lambda: work(100))


@pytest.mark.long
@pytest.mark.parametrize("path", ["a", "a.b", "a.0"])
def test_long_or_equals_its_branches(path: str) -> None:
    rng = random.Random(2)
    shapes = [lambda value: value, lambda value: [value], lambda value: [{"b": value}]]
    documents = [{"a": shape(value), "g": 1} for value in VALUES for shape in shapes] + [{"g": 1}]
    for count in (16, 16, 20, 90):
        values = rng.choices(rng.sample(VALUES, 4), k=count)
        branches = [{"g": rng.choice([1, 2]), path: {"$eq": value}} for value in values]
        tests = [compile_filter(branch, CTX).matches for branch in branches]
        expected = [doc for doc in documents if any(test(doc, {}) for test in tests)]
        compiled = compile_filter({"$or": branches}, CTX)
        assert 0 < len(expected) < len(documents)
        assert compiled.batch(documents, {}) == scanned(compiled, documents) == expected


def test_work_is_linear_in_the_branches_and_documents() -> None:
    def work(count: int) -> None:
        compiled = compile_filter({"$or": [{"g": 1, "n": -n} for n in range(count)]}, CTX)
        assert len(compiled.batch([{"g": 1, "n": n} for n in range(count)], {})) == 1

    assert calls_of(lambda: work(1000)) <= 15 * calls_of(lambda: work(100))
