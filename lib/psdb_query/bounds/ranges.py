"""Conversion of index bounds to ranges of encoded keys, with a skip scan for the other fields.

A compound key is the concatenation of its components. Ranges cover the leading fields that have
point bounds and then one field with intervals, as long as their combinations are few. The bounds on
later fields are checked against the keys that the scan meets. A key outside the bounds yields the
next possible key, to which the scan seeks.

Ranges are half-open: `low <= key < high`. No component starts with the byte FF, even when inverted,
so `prefix + FF` sorts after every key that starts with `prefix`.
"""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Callable, Sequence
from operator import itemgetter
from typing import Any, Final

from msgspec import Struct

from psdb_base.documents import order
from psdb_base.scheduling.large_requests import retain
from psdb_base.scheduling.paced_sort import paced_sorted
from psdb_base.scheduling.pausing import CHUNK, paced
from psdb_query.bounds.intervals import Cut, FieldBounds, Interval
from psdb_query.bounds.keys import component_ends

type Range = tuple[bytes, bytes]

PREFIX_END: Final = b"\xff"
RANGES_MAX: Final = 256
"""The bounds of two fields are multiplied out only if that gives at most this many ranges."""
_low_of: Final = itemgetter(0)

type Run = tuple[bool, bytes]
"""Whether a key is in bounds, and the edge up to which the following keys share that answer."""

type PointKey = Callable[[Any], bytes]


class FieldEncoding(Struct, frozen=True):
    """The encoding of one index field.

    Attributes:
        descending: Whether its bytes are inverted.
        point_key: Encodes a value in place of `order.key`, as for a hashed field.
    """

    descending: bool = False
    point_key: PointKey | None = None


class KeyRanges(Struct, frozen=True):
    """The parts of an index that a scan must read.

    Attributes:
        ranges: Disjoint key ranges, ascending in index order.
        check: The check for keys within the ranges, or None if all of them are in bounds.
        points: The number of leading fields that have point bounds.
    """

    ranges: tuple[Range, ...]
    check: KeyCheck | None
    points: int

    def contains(self, key: bytes) -> bool:
        return bool(self.ranges) and key >= self.ranges[0][0] and self.behind(key)[0]

    def ahead(self, key: bytes) -> Run:
        """Return the run `[key, edge)`. The key must lie below the end of the last range."""
        at = bisect_right(self.ranges, key, key=_low_of)
        if not at or key >= (high := self.ranges[at - 1][1]):
            return False, self.ranges[at][0]
        return (True, high) if self.check is None else self.check.ahead(key)

    def behind(self, key: bytes) -> Run:
        """Return the run `[edge, key]`. The key must not lie below the first range."""
        low, high = self.ranges[bisect_right(self.ranges, key, key=_low_of) - 1]
        if key >= high:
            return False, high
        return (True, low) if self.check is None else self.check.behind(key)


def is_point(low: bytes, high: bytes) -> bool:
    """Return whether a range of a single-field index holds exactly one key."""
    return bool(low) and high == low + PREFIX_END


def key_ranges(bounds: Sequence[FieldBounds], columns: Sequence[FieldEncoding]) -> KeyRanges:
    """Convert the bounds of an index's fields to ranges of encoded keys."""
    fields = [_byte_intervals(part, column) for part, column in zip(bounds, columns, strict=True)]
    prefixes, at = [b""], 0
    while at < len(fields) and _are_few(prefixes, fields[at]) and bounds[at].is_points:
        prefixes = [prefix + low for prefix in paced(prefixes) for low, _ in paced(fields[at])]
        at += 1
    points = at
    ranges: Sequence[Range]
    if at < len(fields) and _are_few(prefixes, fields[at]):
        ranges = [
            (prefix + low, prefix + high)
            for prefix in paced(prefixes)
            for low, high in paced(fields[at])
        ]
        at += 1
    else:
        ranges = [(prefix, prefix + PREFIX_END) for prefix in paced(prefixes)]
    rest = range(at, len(fields))
    checked = [number for number in rest if not bounds[number].is_full]
    if checked and len(fields[checked[0]]) > CHUNK:
        retain(fields)
    check = KeyCheck(fields, columns, checked) if checked else None
    return KeyRanges(tuple(ranges), check, points)


def _are_few(prefixes: list[bytes], intervals: list[Range]) -> bool:
    """Return whether the combinations are few, or no more than the query itself lists."""
    return len(prefixes) * len(intervals) <= max(RANGES_MAX, len(prefixes), len(intervals))


def _byte_intervals(bounds: FieldBounds, column: FieldEncoding) -> list[Range]:
    if column.point_key is not None:
        if not bounds.is_points:
            return [(b"", PREFIX_END)]
        make = column.point_key
        keys = {make(interval.low_value) for interval in paced(bounds.intervals)}
        return [(key, key + PREFIX_END) for key in paced(paced_sorted(keys))]
    if len(bounds.intervals) > 1 and bounds.is_points:
        points = [interval.low[0] for interval in paced(bounds.intervals)]
        ordered = map(order.descending, reversed(points)) if column.descending else points
        return [(key, key + PREFIX_END) for key in paced(ordered)]
    if column.descending:
        return [_inverted(interval) for interval in paced(reversed(bounds.intervals))]
    return [
        (_cut_key(interval.low), _cut_key(interval.high)) for interval in paced(bounds.intervals)
    ]


def _cut_key(cut: Cut) -> bytes:
    key, side = cut
    return key + PREFIX_END if side else key


def _inverted(interval: Interval) -> Range:
    (low, low_side), (high, high_side) = interval.low, interval.high
    return (
        _cut_key((order.descending(high), 1 - high_side)),
        _cut_key((order.descending(low), 1 - low_side)),
    )


class KeyCheck:
    """Checks the bounds of the key components that the ranges do not constrain.

    Components are prefix-free, so the rest of a key compares with a bound as its first component
    does. Only the start of a component has to be found.

    Args:
        fields: The encoded intervals of every field of the index.
        columns: The encoding of every field.
        checked: The positions of the fields to check, in ascending order.
    """

    __slots__ = ("_descending", "_fields")

    def __init__(
        self, fields: list[list[Range]], columns: Sequence[FieldEncoding], checked: list[int]
    ) -> None:
        last = checked[-1]
        self._descending = tuple(column.descending for column in columns[:last])
        self._fields = [
            (
                number,
                [low for low, _ in paced(fields[number])],
                [high for _, high in paced(fields[number])],
            )
            for number in checked
        ]

    def ahead(self, key: bytes) -> Run:
        """Return the run `[key, edge)`, for a key that lies in one of the ranges."""
        ends = component_ends(key, self._descending)
        for number, lows, highs in self._fields:
            start = ends[number - 1] if number else 0
            rest = key[start:]
            at = bisect_right(lows, rest)
            if not at or rest >= highs[at - 1]:
                return False, key[:start] + (lows[at] if at < len(lows) else PREFIX_END)
        return True, key[:start] + highs[at - 1]

    def behind(self, key: bytes) -> Run:
        """Return the run `[edge, key]`, for a key that lies in one of the ranges."""
        ends = component_ends(key, self._descending)
        for number, lows, highs in self._fields:
            start = ends[number - 1] if number else 0
            rest = key[start:]
            at = bisect_right(lows, rest)
            if not at or rest >= highs[at - 1]:
                return False, key[:start] + (highs[at - 1] if at else b"")
        return True, key[:start] + lows[at - 1]
