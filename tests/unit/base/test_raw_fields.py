"""Selecting and replacing fields of encoded documents gives the results of decoding them."""

from __future__ import annotations

import random

import pytest
from bson import Binary, Code, DatetimeMS, Decimal128, Int64, MinKey, ObjectId, Regex

from psdb_base.encoding import bson_codec, raw_fields
from psdb_base.encoding.patches import PATCHED_BYTES_MIN, patched
from psdb_base.encoding.raw_fields import FieldSelector

NAMES = ["a", "ba", "ab", "_id", "é", "\x10a", "0", ""]
# Several values contain bytes that look like an element named `a`.
SCALARS = [
    1, 97, Int64(97), 1.5, None, True, "a", "", "\x10a\0abcd", "x" * 98 + "a", "y" * 300 + "a",
    ObjectId(b"\x10a\0" * 4), DatetimeMS(0x6110), Decimal128("1"), Binary(b"\x10a\0", 5),
    Regex("a", "i"), Code("a", {"a": 1}), MinKey(),
]  # fmt: skip


@pytest.fixture(autouse=True, params=[4096, 100, 1])
def _steps_before_searching(request, monkeypatch):
    monkeypatch.setattr(raw_fields, "_SEARCHED_BYTES_PER_STEP", request.param)


def document(rng, depth=2):
    return {name: value(rng, depth) for name in rng.sample(NAMES, rng.randrange(len(NAMES)))}


def value(rng, depth):
    kind = rng.randrange(5) if depth else 2
    if kind == 0:
        return document(rng, depth - 1)
    if kind == 1:
        return [value(rng, depth - 1) for _ in range(rng.randrange(3))]
    return rng.choice(SCALARS)


def test_only_top_level_fields_are_selected():
    rng = random.Random(1)
    for _ in range(1000):
        whole, names = document(rng), rng.sample(NAMES, rng.randrange(4))
        expected = {name: whole[name] for name in whole if name in names}
        assert FieldSelector(names).select(bson_codec.encode(whole)) == bson_codec.encode(expected)


def test_fields_are_replaced_in_place_removed_and_appended():
    rng = random.Random(2)
    for _ in range(500):
        whole, names = document(rng), rng.sample(NAMES, 3)
        raw = bson_codec.encode(whole := whole | {"padding": "x" * PATCHED_BYTES_MIN})
        spans = FieldSelector(names).spans(raw)
        old = bson_codec.decode(raw_fields.excerpt(raw, spans))
        new = dict(old)
        replacement = value(rng, 1)
        for changed in (whole, new):
            changed[names[0]] = replacement
            changed.pop(names[1], None)
        assert patched(raw, old, new, spans) == bson_codec.encode(whole)
