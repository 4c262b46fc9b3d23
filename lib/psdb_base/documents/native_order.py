"""Sorting, hashing and searching many values with Python's own comparisons, which run in C.

Those agree with `order` among integers and doubles other than NaN, and among strings without a
collation. Any other list uses order keys.
"""

from __future__ import annotations

from collections.abc import Iterator
from itertools import chain
from operator import attrgetter
from typing import Any, Final

from bson.int64 import Int64
from bson.objectid import ObjectId

from psdb_base.documents import order
from psdb_base.scheduling.paced_sort import paced_sorted
from psdb_base.scheduling.pausing import CHUNK, pace, paced

_VALUES_MAX: Final = 100_000
"""A longer list would keep one library call busy for too long."""
_VALUES_PER_STEP: Final = 16
_BINARY: Final = attrgetter("binary")
_NUMBERS: Final = frozenset((float, int, Int64))


def may_hold_nan(values: list[Any]) -> bool:
    """Return whether a list of numbers may contain a NaN, which would propagate to its sum."""
    total = sum(values)
    return bool(total != total)


def compare_natively(
    values: list[Any], kinds: set[type], collation: order.Collation | None
) -> bool:
    """Return whether Python's comparisons and hashes of some values agree with the BSON order."""
    if kinds <= _NUMBERS:
        return float not in kinds or not may_hold_nan(values)
    return collation is None and kinds == {str}


def is_native(values: list[Any], collation: order.Collation | None = None) -> bool:
    """Return whether values compare natively, and are few enough for single library calls."""
    if len(values) > _VALUES_MAX:
        return False
    if len(values) > _VALUES_PER_STEP:
        pace(len(values) // _VALUES_PER_STEP)
    return compare_natively(values, set(map(type, values)), collation)


def comparison_keys(values: list[Any], collation: order.Collation | None = None) -> list[Any]:
    """Return keys that sort and hash like the values. Keys of two calls are not comparable.

    The result is the same list if the values are their own keys.
    """
    if len(values) <= _VALUES_MAX:
        if is_native(values, collation):
            return values
    # The first value ties the parts together: numbers and strings are not native with each other.
    elif all(is_native([values[0], *part], collation) for part in _parts(values)):
        return values
    keys: list[Any] = []
    for part in _parts(values):
        keys += order.keys(part, collation)
    return keys


def _parts(values: list[Any]) -> Iterator[list[Any]]:
    for start in range(0, len(values), CHUNK):
        part = values[start : start + CHUNK]
        pace(len(part), may_stop=len(values) > _VALUES_MAX)
        yield part


def sorted_by(
    items: list[Any], values: list[Any], collation: order.Collation | None, *, descending: bool
) -> list[Any]:
    """Sort items stably by one value for each."""
    keys = comparison_keys(values, collation)
    if keys is items:
        return paced_sorted(items, reverse=descending)
    positions = paced_sorted(range(len(items)), keys.__getitem__, reverse=descending)
    return list(map(items.__getitem__, paced(positions)))


def position_of(value: Any, values: list[Any], collation: order.Collation | None) -> int:
    """Return the position of the first of `values` that equals `value`, or -1."""
    extended = [*values, value]
    if type(value) is ObjectId and len(values) <= CHUNK and set(map(type, values)) == {ObjectId}:
        pace(len(values))
        position = (ids := list(map(_BINARY, extended))).index(ids[-1])
        return position if position < len(values) else -1
    if is_native(extended, collation):
        position = extended.index(value)
        return position if position < len(values) else -1
    for position, element in enumerate(chain.from_iterable(_parts(values))):
        if order.equal(element, value, collation):
            return position
    return -1
