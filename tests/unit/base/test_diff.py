"""Document diffs: applying a diff reproduces the new document exactly."""

from __future__ import annotations

import random
from functools import reduce
from itertools import pairwise
from typing import Any

import pytest
from bson.int64 import Int64
from hypothesis import given, settings
from hypothesis import strategies as st

from psdb_base.documents import diff
from psdb_base.encoding import bson_codec
from support.slices import size
from support.strategies import bson_documents, bson_values, names

BIG = "x" * 400


def exactly(old: dict[str, Any], new: dict[str, Any], delta: dict[str, Any]) -> None:
    before = bson_codec.encode(old)
    # Diffs are transmitted as BSON, so apply one that has been encoded and decoded.
    delta = bson_codec.decode(bson_codec.encode(delta))
    assert bson_codec.encode(diff.apply(old, delta)) == bson_codec.encode(new)
    assert bson_codec.encode(old) == before


@pytest.mark.parametrize(
    ("old", "new", "delta"),
    [
        ({"n": 1}, {"n": 1}, {}),
        ({"n": 1}, {"n": 2}, {"u": {"n": 2}}),
        ({"n": 1}, {"n": Int64(1)}, {"u": {"n": Int64(1)}}),
        ({"n": 0.0}, {"n": -0.0}, {"u": {"n": -0.0}}),
        ({"n": 1}, {}, {"d": ["n"]}),
        ({"n": 1}, {"n": 1, "m": 2}, {"i": {"m": 2}}),
        ({"n": 1, "m": 2}, {"m": 2, "n": 1}, {"d": ["n"], "i": {"n": 1}}),
        (
            {"n": 1, "m": 2}, {"x": 0, "n": 1, "m": 2},
            {"d": ["n", "m"], "i": {"x": 0, "n": 1, "m": 2}},
        ),
        ({"n": 1, "m": 2}, {"m": 3, "o": 4}, {"d": ["n"], "u": {"m": 3}, "i": {"o": 4}}),
        ({"s": {"a": 1, "b": 2}}, {"s": {"a": 1, "b": 3}}, {"u": {"s": {"a": 1, "b": 3}}}),
        ({"s": {"a": BIG, "b": 2}}, {"s": {"a": BIG, "b": 3}}, {"s": {"s": {"u": {"b": 3}}}}),
        ({"s": {"a": 1}}, {"s": {"a": 2}}, {"u": {"s": {"a": 2}}}),
        ({"s": {"a": 1, "b": 2}}, {"s": {"b": 2, "a": 1}}, {"u": {"s": {"b": 2, "a": 1}}}),
        ({"l": [1, 2, 3]}, {"l": [1, 9, 3]}, {"s": {"l": {"a": True, "l": 3, "u": {"1": 9}}}}),
        ({"l": [1, 2]}, {"l": [1, 2, 3]}, {"s": {"l": {"a": True, "l": 3, "u": {"2": 3}}}}),
        ({"l": [BIG, 2]}, {"l": [BIG]}, {"s": {"l": {"a": True, "l": 1, "t": True}}}),
        ({"l": [1, 2]}, {"l": []}, {"u": {"l": []}}),
        (
            {"l": [{"a": BIG, "b": 1}, 2]},
            {"l": [{"a": BIG, "b": 2}, 2]},
            {"s": {"l": {"a": True, "l": 2, "s": {"0": {"u": {"b": 2}}}}}},
        ),
        ({"s": {}}, {"s": []}, {"u": {"s": []}}),
        ({"": 1, "$set": 1, "a.b": 1}, {"": 2, "$set": 1}, {"d": ["a.b"], "u": {"": 2}}),
        ({"a": {"x": 1, "y": 1}}, {"a": {"x": 1, "a": True}},
         {"u": {"a": {"x": 1, "a": True}}}),
    ],
)  # fmt: skip
def test_known_diffs(old: dict[str, Any], new: dict[str, Any], delta: Any) -> None:
    old, new = {"big": BIG, **old}, {"big": BIG, **new}
    found = diff.diff(old, new)
    assert bson_codec.encode(found) == bson_codec.encode(delta)
    exactly(old, new, found)


@st.composite
def changed(draw: st.DrawFn) -> tuple[dict[str, Any], dict[str, Any]]:
    """Generate a document and a copy with a few edits at any depth."""
    old = draw(bson_documents())
    new = bson_codec.decode(bson_codec.encode(old))
    for _ in range(draw(st.integers(0, 3))):
        target: Any = new
        while True:
            inner = target.values() if type(target) is dict else target
            nested = [value for value in inner if type(value) in {dict, list} and value]
            if not nested or draw(st.booleans()):
                break
            target = draw(st.sampled_from(nested))
        if type(target) is dict:
            name = draw(names() | st.sampled_from(sorted(target) or [""]))
            if name in target and draw(st.booleans()):
                del target[name]
            else:
                target[name] = draw(bson_values())
        elif draw(st.booleans()):
            target.append(draw(bson_values()))
        elif draw(st.booleans()):
            del target[draw(st.integers(0, len(target) - 1)) :]
        elif target:
            target[draw(st.integers(0, len(target) - 1))] = draw(bson_values())
    return old, new


@pytest.mark.long
@given(changed() | st.tuples(bson_documents(), bson_documents()))
def test_apply_gives_the_new_document(pair: tuple[dict[str, Any], dict[str, Any]]) -> None:
    old, new = pair
    exactly(old, new, diff.diff(old, new))


@pytest.mark.long
@given(changed())
@settings(max_examples=size(10, 30))
def test_a_diff_omits_unchanged_values(pair: tuple[dict[str, Any], dict[str, Any]]) -> None:
    padding = "x" * 40_000
    old, new = ({"pad": padding, **doc} for doc in pair)
    assert padding not in str(diff.diff(old, new))


@pytest.mark.long
@given(bson_documents())
def test_nothing_changed_is_an_empty_diff(doc: dict[str, Any]) -> None:
    same = bson_codec.decode(bson_codec.encode(doc))
    assert diff.diff(doc, same) == {}


@pytest.mark.parametrize("levels", [5, 60, 175])
def test_deep_documents(levels: int) -> None:
    def beneath(frames: int, work: Any) -> Any:
        return work() if frames == 0 else beneath(frames - 1, work)

    def document(leaf: int) -> dict[str, Any]:
        value: Any = {"n": leaf, "pad": BIG}
        for level in range(levels):
            value = [value, 1, 2] if level % 2 else {"k": value, "pad": BIG}
        return {"": value}

    old, new = document(1), document(2)
    found = beneath(300, lambda: diff.diff(old, new))
    shown = {"effects": [{"o": {"$v": 2, "diff": found}}]}  # as it appears in the oplog
    assert bson_codec.decode(bson_codec.encode(shown)) == shown
    exactly(old, new, found)


def test_removing_a_field_looks_up_no_other_by_name() -> None:
    class WithoutLookups(dict):
        __getitem__ = __contains__ = None

    old = {f"f{number}": number for number in range(100)}
    new = {name: value for name, value in old.items() if name != "f1"}
    assert diff.diff(WithoutLookups(old), WithoutLookups(new)) == {"d": ["f1"]}


def _mutated(rng: random.Random, value: Any, depth: int = 0) -> Any:
    """Return a slightly different value, whose parts are long enough to be diffed."""
    if depth and (depth > 3 or rng.random() < 0.2 or type(value) not in (dict, list)):
        return rng.choice([1, 2, None, BIG, {"a": BIG, "b": 1}, [BIG, {"a": BIG}, 1]])
    if type(value) is list:
        kept = value[: rng.choice([1, 2, 9, 9])] + [None, 1][: rng.choice([0, 0, 2])]
        return [_mutated(rng, one, depth + 1) if rng.random() < 0.4 else one for one in kept]
    result, name = dict(value), rng.choice("abc")
    old = result.pop(name, None) if rng.random() < 0.3 else result.get(name)
    return result if rng.random() < 0.2 else result | {name: _mutated(rng, old, depth + 1)}


def test_reapplying_diffs_to_any_version_gives_the_last_one() -> None:
    rng = random.Random(1)
    for _ in range(size(100, 3000)):
        versions = [{"a": {"a": BIG, "b": [BIG, 1]}, "b": [BIG, {"a": BIG}]}]
        for _ in range(8):
            versions.append(_mutated(rng, versions[-1]))
        deltas = [diff.diff(old, new) for old, new in pairwise(versions)]
        for version in versions:
            replayed = reduce(diff.reapply, deltas, version)
            assert bson_codec.encode(replayed) == bson_codec.encode(versions[-1])
