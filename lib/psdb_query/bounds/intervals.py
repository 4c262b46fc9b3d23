"""Index bounds of a single field: interval arithmetic and the intervals for each operator.

`field_bounds` translates one filter node on one path. The result is a superset: every matching
document has at least one index key within it, even with arrays and missing fields. Bounds are exact
if every key within them belongs to a matching document, so that no recheck is needed. Only exact
bounds may be complemented for `$not`.

An interval lies between two cuts. `(key, 0)` is just before a value and `(key, 1)` just after it.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Iterable, Sequence
from itertools import chain
from types import NoneType
from typing import Any, Final

from bson.code import Code
from bson.datetime_ms import DatetimeMS
from bson.decimal128 import Decimal128
from bson.max_key import MaxKey
from bson.min_key import MinKey
from bson.objectid import ObjectId
from bson.timestamp import Timestamp
from msgspec import Struct

from psdb_base.documents import order
from psdb_base.documents.values import SCALAR_TYPES, UNDEFINED, DBPointer, RawRegex
from psdb_base.scheduling.large_requests import retain
from psdb_base.scheduling.paced_sort import paced_sorted
from psdb_base.scheduling.pausing import CHUNK, chunks, pace, paced
from psdb_query import regex
from psdb_query.context import Collation
from psdb_query.filters import tree

type Cut = tuple[bytes, int]


class Interval(Struct, frozen=True):
    """The values between two cuts. The endpoint values are kept for `explain`."""

    low: Cut
    high: Cut
    low_value: Any
    high_value: Any


type Intervals = tuple[Interval, ...]
"""Disjoint intervals in ascending order."""


class _Points(tuple[Interval, ...]):
    """Intervals that are known to be points."""

    __slots__ = ()


MIN_KEY: Final = order.key(MinKey())
MAX_KEY: Final = order.key(MaxKey())
NULL_KEY: Final = order.key(None)
ALL: Final[Intervals] = (Interval((MIN_KEY, 0), (MAX_KEY, 1), MinKey(), MaxKey()),)
NOTHING: Final[Intervals] = ()


class FieldBounds(Struct, frozen=True):
    """The bounds of one or more predicates on one field.

    Attributes:
        intervals: The intervals in which every matching document has a key.
        exact: Whether every key within the intervals belongs to a matching document.
        present: Whether a matching document must have the field.
    """

    intervals: Intervals
    exact: bool = False
    present: bool = False

    @property
    def is_full(self) -> bool:
        """Whether the bounds include all values."""
        parts = self.intervals
        return len(parts) == 1 and parts[0].low == ALL[0].low and parts[0].high == ALL[0].high

    @property
    def is_points(self) -> bool:
        """Whether all intervals are points."""
        parts = self.intervals
        return type(parts) is _Points or all(part.low[0] == part.high[0] for part in paced(parts))

    @property
    def may_hold_text(self) -> bool:
        """Whether the bounds include a string, object or array, whose order a collation changes."""
        low, high = order.bracket(order.RANK_STRING)[0], order.bracket(order.RANK_ARRAY)[1]
        return any(
            part.low[0] < high and part.high > (low + b"\0\0", 0) for part in paced(self.intervals)
        )

    @property
    def is_open(self) -> bool:
        """Whether the bounds extend to the first or the last value of a type."""
        parts = self.intervals
        return bool(parts) and not _TYPE_ENDS.isdisjoint((parts[0].low[0], parts[-1].high[0]))


UNBOUNDED: Final = FieldBounds(ALL)


# Interval arithmetic


def point(value: Any, collation: Collation | None = None) -> Interval:
    """Return the interval that contains just one value."""
    key = order.key(value, collation)
    return Interval((key, 0), (key, 1), value, value)


def union(parts: Iterable[Interval]) -> Intervals:
    """Sort intervals and merge those that touch or overlap."""
    merged: list[Interval] = []
    for interval in paced(paced_sorted(list(parts), lambda part: part.low)):
        if merged and interval.low <= merged[-1].high:
            last = merged[-1]
            if interval.high > last.high:
                merged[-1] = Interval(last.low, interval.high, last.low_value, interval.high_value)
        else:
            merged.append(interval)
    return tuple(merged)


def intersect(left: Intervals, right: Intervals) -> Intervals:
    found: list[Interval] = []
    i = j = 0
    while i < len(left) and j < len(right):
        pace(2)
        a, b = left[i], right[j]
        low = a if a.low >= b.low else b
        high = a if a.high <= b.high else b
        if low.low < high.high:
            found.append(Interval(low.low, high.high, low.low_value, high.high_value))
        if a.high <= b.high:
            i += 1
        else:
            j += 1
    return tuple(found)


def complement(intervals: Intervals) -> Intervals:
    """Return the intervals between MinKey and MaxKey that the given ones do not cover."""
    if len(intervals) > CHUNK:
        retain(intervals)
    whole = ALL[0]
    low, low_value = whole.low, whole.low_value
    found: list[Interval] = []
    for interval in paced(intervals):
        if low < interval.low:
            found.append(Interval(low, interval.low, low_value, interval.low_value))
        low, low_value = interval.high, interval.high_value
    if low < whole.high:
        found.append(Interval(low, whole.high, low_value, whole.high_value))
    return tuple(found)


def contains(intervals: Intervals, key: bytes) -> bool:
    """Return whether an encoded value lies in one of the intervals."""
    at = (key, 0)
    return any(interval.low <= at < interval.high for interval in paced(intervals))


def is_within(inner: Intervals, outer: Intervals) -> bool:
    """Return whether `inner` is a subset of `outer`."""
    shared = intersect(inner, outer)
    return len(shared) == len(inner) and all(
        (a.low, a.high) == (b.low, b.high) for a, b in zip(paced(shared), inner, strict=True)
    )


# The range of each canonical type: (low, high, whether high is inclusive).

_NO_ID: Final = ObjectId(bytes(12))
_EXTENTS: Final[dict[int, tuple[Any, Any, bool]]] = {
    order.RANK_MIN_KEY: (MinKey(), MinKey(), True),
    order.RANK_UNDEFINED: (UNDEFINED, UNDEFINED, True),
    order.RANK_NULL: (None, None, True),
    order.RANK_NUMBER: (-math.inf, math.inf, True),
    order.RANK_STRING: ("", {}, False),
    order.RANK_OBJECT: ({}, [], False),
    order.RANK_ARRAY: ([], b"", False),
    order.RANK_BINARY: (b"", _NO_ID, False),
    order.RANK_OBJECT_ID: (_NO_ID, ObjectId(b"\xff" * 12), True),
    order.RANK_BOOL: (False, True, True),
    order.RANK_DATE: (DatetimeMS(-(2**63)), DatetimeMS(2**63 - 1), True),
    order.RANK_TIMESTAMP: (Timestamp(0, 0), Timestamp(2**32 - 1, 2**32 - 1), True),
    order.RANK_REGEX: (RawRegex("", ""), DBPointer("", _NO_ID), False),
    order.RANK_DB_POINTER: (DBPointer("", _NO_ID), Code(""), False),
    order.RANK_CODE: (Code(""), Code("", {}), False),
    order.RANK_CODE_WITH_SCOPE: (Code("", {}), MaxKey(), False),
    order.RANK_MAX_KEY: (MaxKey(), MaxKey(), True),
}
"""NaN sorts below the range of numbers, because no inequality with a number matches it."""
_TYPE_ENDS: Final = frozenset(order.key(end) for extent in _EXTENTS.values() for end in extent[:2])

_RANK_OF_TYPE: Final[dict[int, int]] = {
    -1: order.RANK_MIN_KEY,
    1: order.RANK_NUMBER,
    2: order.RANK_STRING,
    3: order.RANK_OBJECT,
    5: order.RANK_BINARY,
    6: order.RANK_UNDEFINED,
    7: order.RANK_OBJECT_ID,
    8: order.RANK_BOOL,
    9: order.RANK_DATE,
    10: order.RANK_NULL,
    11: order.RANK_REGEX,
    12: order.RANK_DB_POINTER,
    13: order.RANK_CODE,
    14: order.RANK_STRING,
    15: order.RANK_CODE_WITH_SCOPE,
    16: order.RANK_NUMBER,
    17: order.RANK_TIMESTAMP,
    18: order.RANK_NUMBER,
    19: order.RANK_NUMBER,
    127: order.RANK_MAX_KEY,
}
"""The sort rank of each BSON type code. Arrays are omitted: their keys can have any rank."""


def of_rank(rank: int) -> Interval:
    """Return the interval of all values of one canonical type."""
    low, high, inclusive = _EXTENTS[rank]
    if rank == order.RANK_NUMBER:
        low = math.nan
    return Interval((order.key(low), 0), (order.key(high), int(inclusive)), low, high)


# Bounds of predicates


class BoundsScope(Struct, frozen=True):
    """The properties of the index field for which bounds are computed.

    Attributes:
        collation: The index's collation, which equals the query's if strings are compared.
        multikey: Whether some document has an array on the field's path, and so several keys.
    """

    collation: Collation | None = None
    multikey: bool = False


def field_bounds(node: tree.Node, scope: BoundsScope) -> FieldBounds:
    """Return the bounds of a predicate, or `UNBOUNDED` if it provides none.

    `node` is a predicate on the field's path or a logical combination of such predicates.
    """
    found = _BOUNDS.get(type(node))
    return UNBOUNDED if found is None else found(node, scope)


def _bounds(intervals: Intervals, *, exact: bool) -> FieldBounds:
    return FieldBounds(intervals, exact, present=not contains(intervals, NULL_KEY))


def _compare(node: tree.Compare, scope: BoundsScope) -> FieldBounds:
    value, op = node.value, node.op
    if op == "$eq":
        return _points((value,), scope)
    kind = type(value)
    if kind is MinKey or kind is MaxKey:
        return _compare_with_extreme(op, kind)
    if value is None:
        # A superset: since 8.0, the filter rejects undefined.
        both = union((point(UNDEFINED), point(None)))
        return _bounds(both if op in ("$gte", "$lte") else NOTHING, exact=False)
    if kind is list:
        # The comparison is with the whole array, for which the index has no key.
        return UNBOUNDED
    if _is_nan(value):
        return _bounds((point(value),) if op in ("$gte", "$lte") else NOTHING, exact=True)
    low, high, inclusive = _EXTENTS[order.type_rank(value)]
    key = order.key(value, scope.collation)
    if op in ("$lt", "$lte"):
        interval = Interval((order.key(low), 0), (key, int(op == "$lte")), low, value)
    else:
        end = (order.key(high), int(inclusive))
        interval = Interval((key, int(op == "$gt")), end, value, high)
    return _bounds((interval,) if interval.low < interval.high else NOTHING, exact=True)


def _compare_with_extreme(op: str, kind: type) -> FieldBounds:
    """Return the bounds of a comparison with MinKey or MaxKey, which applies to all types."""
    if op in ("$gt", "$gte") if kind is MinKey else op in ("$lt", "$lte"):
        return UNBOUNDED
    if op in ("$gte", "$lte"):
        return _bounds((point(kind()),), exact=True)
    return _bounds(NOTHING, exact=True)


def _is_nan(value: Any) -> bool:
    if type(value) is float:
        return math.isnan(value)
    return type(value) is Decimal128 and bool(value.to_decimal().is_nan())


def _points(values: Sequence[Any], scope: BoundsScope) -> FieldBounds:
    """Return the bounds of equality with any of the values."""
    if len(values) == 1 and type(values[0]) in SCALAR_TYPES:
        return FieldBounds((point(values[0], scope.collation),), exact=True, present=True)
    points: dict[bytes, Any] = {}
    exact = True
    for chunk in chunks(values, 2):
        kinds = set(map(type, chunk))
        # The null key also represents a missing field and, in an array on the path, a non-object
        # element, which does not match.
        exact = exact and list not in kinds and not (scope.multikey and NoneType in kinds)
        listed = list(chain.from_iterable(map(_indexed_as, chunk))) if list in kinds else chunk
        for key, value in zip(order.keys(listed, scope.collation), listed, strict=True):
            points.setdefault(key, value)
    intervals = [
        Interval((key, 0), (key, 1), value := points[key], value)
        for key in paced(paced_sorted(points))
    ]
    if len(points) > CHUNK:
        retain(points)
    return FieldBounds(_Points(intervals), exact, present=NULL_KEY not in points)


def _indexed_as(value: Any) -> tuple[Any, ...]:
    """An array is indexed under its elements, or whole if it is nested in another array."""
    return (value[0] if value else UNDEFINED, value) if type(value) is list else (value,)


def _in(node: tree.In, scope: BoundsScope) -> FieldBounds:
    found = _points(node.values, scope)
    if not node.regexes:
        return found
    parts = [found, *(_regex(regex, scope) for regex in paced(node.regexes, 10))]
    return _any_of(parts)


def _any_of(parts: list[FieldBounds]) -> FieldBounds:
    if len(parts) > CHUNK:
        retain(parts)
    return FieldBounds(
        union(interval for part in paced(parts) for interval in part.intervals),
        exact=all(part.exact for part in paced(parts)),
        present=all(part.present for part in paced(parts)),
    )


def _regex(node: tree.Regex, scope: BoundsScope) -> FieldBounds:
    itself = point(RawRegex(node.pattern, "".join(sorted(node.options))))
    compiled = regex.engine.compile_regex(node.pattern, node.options)
    text = compiled.prefix
    if not text or scope.collation is not None:
        strings = of_rank(order.RANK_STRING)
        return FieldBounds(union((strings, itself)), present=True)
    end = _text_after(text)
    interval = Interval((order.key(text), 0), (order.key(end), 0), text, end)
    return FieldBounds(union((interval, itself)), exact=compiled.prefix_is_all, present=True)


def _text_after(prefix: str) -> Any:
    """Return the smallest value that is greater than all strings with this prefix."""
    while prefix:
        code = ord(prefix[-1]) + 1
        if code <= _CODE_POINT_MAX:
            return prefix[:-1] + chr(code if code not in _SURROGATES else _SURROGATES.stop)
        prefix = prefix[:-1]
    return {}


_CODE_POINT_MAX: Final = 0x10FFFF
_SURROGATES: Final = range(0xD800, 0xE000)


def _exists(_node: tree.Exists, _scope: BoundsScope) -> FieldBounds:
    return FieldBounds(ALL, present=True)


def _type(node: tree.Type, _scope: BoundsScope) -> FieldBounds:
    codes = (*node.codes, 1) if node.number else node.codes
    ranks = [_RANK_OF_TYPE.get(code) for code in codes]
    parts = [of_rank(rank) for rank in ranks if rank is not None]
    if len(parts) < len(ranks):
        return FieldBounds(ALL, present=True)
    exact = all(code in _EXACT_TYPES for code in node.codes)
    return FieldBounds(union(parts), exact=exact, present=True)


_EXACT_TYPES: Final = frozenset((-1, 3, 5, 7, 8, 9, 11, 12, 13, 15, 17, 127))
"""The type codes whose sort rank contains only keys of that type, so their bounds are exact."""


def _number(_node: Any, _scope: BoundsScope) -> FieldBounds:
    return _bounds((of_rank(order.RANK_NUMBER),), exact=False)


def _bits(_node: Any, _scope: BoundsScope) -> FieldBounds:
    parts = (of_rank(order.RANK_NUMBER), of_rank(order.RANK_BINARY))
    return _bounds(union(parts), exact=False)


def _elem_match_value(node: tree.ElemMatchValue, scope: BoundsScope) -> FieldBounds:
    """Intersect the children's bounds. One element satisfies all, even in a multikey index."""
    intervals = ALL
    for child in node.children:
        if _looks_into_arrays(child):
            continue
        intervals = intersect(intervals, field_bounds(child, scope).intervals)
    return FieldBounds(intervals, present=True)


def _looks_into_arrays(node: tree.Node) -> bool:
    """Return whether a predicate on an array element requires the element to be an array."""
    if isinstance(node, tree.Not):
        return _looks_into_arrays(node.child)
    if isinstance(node, (tree.And, tree.Nor, tree.Or)):
        return any(map(_looks_into_arrays, node.children))
    return isinstance(node, (tree.ElemMatchObject, tree.ElemMatchValue, tree.Size))


def _not(node: tree.Not, scope: BoundsScope) -> FieldBounds:
    if isinstance(node.child, tree.Exists):
        return FieldBounds((point(None),))
    inner = field_bounds(node.child, scope)
    if not inner.exact:
        return UNBOUNDED
    # In a multikey index, a document may have keys both inside and outside the bounds.
    return _bounds(complement(inner.intervals), exact=not scope.multikey)


def _and(node: tree.And, scope: BoundsScope) -> FieldBounds:
    parts = [field_bounds(child, scope) for child in paced(node.children, 4)]
    if scope.multikey and len(parts) > 1:
        # Different elements may satisfy different conditions, so only one provides the bounds.
        best = min(parts, key=looseness)
        present = any(part.present for part in parts)
        return FieldBounds(best.intervals, present=present)
    return all_of(parts)


def all_of(parts: Iterable[FieldBounds]) -> FieldBounds:
    """Intersect the bounds of predicates that one value must satisfy together."""
    intervals, exact, present = ALL, True, False
    for part in paced(parts, 4):
        if len(part.intervals) <= CHUNK:
            is_copy = intervals is ALL and len(part.intervals) > 1
            intervals = part.intervals if is_copy else intersect(intervals, part.intervals)
        else:  # avoid a copy, and free them in slices
            many = retain(part.intervals)
            intervals = many if intervals is ALL else intersect(intervals, many)
        exact = exact and part.exact
        present = present or part.present
    return FieldBounds(intervals, exact, present)


def _or(node: tree.Or, scope: BoundsScope) -> FieldBounds:
    return _any_of([field_bounds(child, scope) for child in paced(node.children, 4)])


def _nor(node: tree.Nor, scope: BoundsScope) -> FieldBounds:
    return _and(tree.And(tuple(tree.Not(child) for child in paced(node.children, 4))), scope)


def _always(node: tree.Always, _scope: BoundsScope) -> FieldBounds:
    return FieldBounds(ALL, exact=True) if node.value else FieldBounds(NOTHING, exact=True)


def looseness(bounds: FieldBounds) -> tuple[int, int]:
    """Return a sort key that orders bounds by estimated selectivity, tightest first."""
    count = len(bounds.intervals)
    if bounds.is_points:
        return (0, count)
    if bounds.is_full:
        return (4, count)
    if any(part.low[0] == MIN_KEY or part.high[0] == MAX_KEY for part in paced(bounds.intervals)):
        return (3, count)
    open_ends = sum(_is_extent(part) for part in paced(bounds.intervals))
    return (2 if open_ends else 1, count)


def _is_extent(interval: Interval) -> bool:
    """Return whether an interval extends to the end of a type's range."""
    return interval.low[0] in _ENDS or interval.high[0] in _ENDS


_ENDS: Final = frozenset(
    order.key(value) for low, high, _ in _EXTENTS.values() for value in (low, high)
)

_BOUNDS: Final[dict[type, Callable[[Any, BoundsScope], FieldBounds]]] = {
    tree.Always: _always,
    tree.And: _and,
    tree.Bits: _bits,
    tree.Compare: _compare,
    tree.ElemMatchValue: _elem_match_value,
    tree.Exists: _exists,
    tree.In: _in,
    tree.Mod: _number,
    tree.Nor: _nor,
    tree.Not: _not,
    tree.Or: _or,
    tree.Regex: _regex,
    tree.Type: _type,
}

__all__ = [
    "ALL",
    "NOTHING",
    "UNBOUNDED",
    "BoundsScope",
    "FieldBounds",
    "Interval",
    "Intervals",
    "all_of",
    "complement",
    "contains",
    "field_bounds",
    "intersect",
    "is_within",
    "looseness",
    "of_rank",
    "point",
    "union",
]
