"""Array operators give the same results with Python's comparisons as with order keys."""

from __future__ import annotations

import random

import pytest
from bson import Decimal128, Int64, ObjectId

from psdb_base.documents import native_order, order
from psdb_base.documents.native_order import comparison_keys, position_of, sorted_by
from psdb_base.encoding.bson_codec import encode
from psdb_base.scheduling.pausing import CHUNK
from psdb_query.context import DEFAULT_CONTEXT
from psdb_query.expressions.containers import sets
from psdb_query.expressions.core import compile_expression
from psdb_query.sorting import compile_sort
from support.thresholds import shrunk

NUMBERS = [0, -0.0, 1, 1.0, Int64(1), 2.5, -3, 2**53 + 1, 2.0**53, float("inf"), 2**31 - 1]
STRINGS = ["", "a", "a\0", "ab", "é", "\uffff", "\U00010000"]
POOLS = [NUMBERS, STRINGS, [1, 2, 2**31 - 1], [*NUMBERS, float("nan")]]
POOLS.append([*NUMBERS, *STRINGS, None, True, Decimal128("1"), [1]])
EXPRESSIONS = [
    *({name: "$a"} for name in ("$min", "$max", "$stdDevPop")),
    {"$median": {"input": "$a", "method": "approximate"}},
    *({name: {"input": "$a", "n": 3}} for name in ("$minN", "$maxN")),
    *({name: {"input": "$a", "sortBy": -1}} for name in ("$sortArray", "$top", "$bottom")),
    *({f"$set{name}": ["$a", "$b"]} for name in ("Union", "Intersection", "Difference")),
    *({f"$set{name}": ["$a", "$b"]} for name in ("Equals", "IsSubset")),
    {"$sortArray": {"input": "$rows", "sortBy": {"x": 1, "y": -1}}},
    {"$indexOfArray": ["$a", "$v", 1]},
    {"$in": ["$v", "$a"]},
]


def _document(rng):
    pool = rng.choice(POOLS)
    a, b = (rng.choices(pool, k=rng.randrange(9)) for _ in range(2))
    rows = [{"x": rng.choice(pool), "y": rng.choice(pool), "n": n} for n in range(6)]
    return {"a": a, "b": b, "v": rng.choice(pool), "rows": rows}


@pytest.mark.parametrize("spec", EXPRESSIONS, ids=lambda spec: next(iter(spec)))
def test_an_operator_does_not_depend_on_the_kind_of_key(spec, monkeypatch):
    rng = random.Random(1)
    documents = [_document(rng) for _ in range(150)]
    evaluate = compile_expression(spec, DEFAULT_CONTEXT).evaluate
    native = [encode({"": evaluate(document, {})}) for document in documents]
    with shrunk({f"{native_order.__name__}.{name}": 2 for name in ("_VALUES_MAX", "CHUNK")}):
        assert [encode({"": evaluate(document, {})}) for document in documents] == native
    monkeypatch.setattr(native_order, "compare_natively", lambda *_: False)
    assert [encode({"": evaluate(document, {})}) for document in documents] == native


@pytest.mark.long
def test_a_long_list_has_native_keys_only_if_all_of_its_parts_agree():
    numbers, strings = list(range(200 * CHUNK)), ["a"] * (200 * CHUNK)
    assert comparison_keys(numbers) is numbers
    assert comparison_keys(strings) is strings
    for values in (numbers + strings, strings + numbers, [*numbers, float("nan")]):
        assert comparison_keys(values) == order.keys(values, None)


def test_a_union_of_many_long_arrays_computes_a_linear_number_of_keys(monkeypatch):
    sizes = []
    monkeypatch.setattr(sets, "LONG_ARRAY", 10)
    monkeypatch.setattr(sets, "comparison_keys", lambda v, _: sizes.append(len(v)) or v)
    document = {f"a{n}": list(range(20 * n, 20 * n + 20)) for n in range(200)}
    union = compile_expression({"$setUnion": [f"${name}" for name in document]}, DEFAULT_CONTEXT)
    assert union.evaluate(document, {}) == list(range(4000))
    assert sum(sizes) <= 3 * 4000


def test_sorts_and_searches_follow_the_order_keys():
    rng = random.Random(2)
    for _ in range(300):
        document, descending = _document(rng), rng.random() < 0.5
        values, keys = document["a"], list(map(order.key, document["a"]))
        found = sorted_by(values, values, None, descending=descending)
        assert encode({"": found}) == encode(
            {"": sorted(values, key=order.key, reverse=descending)}
        )
        wanted = order.key(document["v"])
        expected = keys.index(wanted) if wanted in keys else -1
        assert position_of(document["v"], values, None) == expected


@pytest.mark.parametrize("path", ["a", "rows.x", "rows.0.x", "rows.z", "inner.a", "v"])
def test_the_sort_key_of_an_array_is_its_first_index_key(path):
    rng = random.Random(3)
    documents = [_document(rng) | {"inner": _document(rng)} for _ in range(100)]
    for direction in (1, -1):
        key = compile_sort({path: direction}, DEFAULT_CONTEXT).key
        found = list(map(key, documents))
        with shrunk({"psdb_query.sorting._PLAIN_ELEMENTS_MAX": -1}):
            assert list(map(key, documents)) == found


def test_the_position_of_an_object_id():
    first, second = ObjectId(), ObjectId()
    for values, expected in (
        ([first, second, second], 1),
        ([first], -1),
        ([1, second], 1),
        ([], -1),
    ):
        assert native_order.position_of(ObjectId(second.binary), values, None) == expected
