"""Updates of excerpts and patches of BSON, compared with whole documents."""

from __future__ import annotations

import random

import pytest

from psdb_base.documents.diff import diff
from psdb_base.encoding.bson_codec import decode, encode
from psdb_base.encoding.patches import decode_excerpt, patched
from psdb_base.errors import MongoError
from psdb_base.limits import NESTING_STORED_MAX
from psdb_query.context import DEFAULT_CONTEXT
from psdb_query.updates import compile_update
from support.thresholds import shrunk

NAMES = ["a", "b", "0", "1", "ba"]
OPERANDS = {
    "$set": [1, "a\0", {"b": 1}, [1]],
    "$inc": [0, 1, 2**31 - 1],
    "$unset": [1],
    "$push": [1, {"$each": [1, 2], "$slice": -3}],
    "$pop": [1, -1],
    "$addToSet": [1],
    "$rename": ["b.z", "a.a", "z"],
}


def _value(rng, depth):
    kind = rng.randrange(5) if depth else 0
    if kind == 0:
        return rng.choice([1, 2.5, None, "a\0b", "b" * 120])
    if kind == 1:
        return [_value(rng, depth - 1) for _ in range(rng.randrange(4))]
    return {name: _value(rng, depth - 1) for name in rng.sample(NAMES, rng.randrange(2, 6))}


def _update(rng):
    paths = [".".join(rng.choices(NAMES, k=rng.randint(1, 4))) for _ in range(rng.randint(1, 3))]
    if rng.random() < 0.2:
        return [{"$set": dict.fromkeys(paths[1:], "$a")}, {"$unset": paths[0]}]
    names = rng.sample(list(OPERANDS), len(paths))
    return {n: {path: rng.choice(OPERANDS[n])} for n, path in zip(names, paths, strict=True)}


@pytest.mark.sweep("1-2")
@pytest.mark.parametrize(("size", "changes"), [(1, 32), (150, 32), (1, 2)])
def test_a_patch_equals_the_encoded_result(size, changes):
    rng, excerpts = random.Random(size + changes), 0
    limits = {"PATCHED_BYTES_MIN": size, "_CHANGES_MAX": changes}
    with shrunk({f"psdb_base.encoding.patches.{name}": value for name, value in limits.items()}):
        for _ in range(400):
            raw, spec = encode({name: _value(rng, 3) for name in NAMES[1:]}), _update(rng)
            try:
                update = compile_update(spec, DEFAULT_CONTEXT)
                new = update.apply(old := decode(raw), {})
            except MongoError:
                continue
            assert patched(raw, old, new) in (None, encode(new)), spec
            if update.along is None or (part := decode_excerpt(raw, update.along())) is None:
                continue
            changed, excerpts = update.apply(part, {}), excerpts + 1
            assert (changed is part) == (new is old), spec
            assert patched(raw, part, changed) == encode(new), spec
            expected = diff(old, new, update.along)
            assert encode(diff(part, changed, update.along)) == encode(expected), spec
    assert excerpts > 50


def test_a_result_that_is_nested_too_deeply_is_left_to_the_general_check():
    old = {"a": {"text": "x" * 2000}}
    for levels in (NESTING_STORED_MAX, NESTING_STORED_MAX + 1):
        value = 1
        for _ in range(levels - 2):
            value = {"n": value}
        new = {"a": old["a"] | {"deep": value}}
        expected = encode(new) if levels == NESTING_STORED_MAX else None
        assert patched(encode(old), old, new) == expected
