"""Exact summation, so that a vectorized sum has the same type and rounding as a row-wise one.

NumPy rounds after every addition. A double is therefore first split into parts whose sums need no
rounding (Rump, Ogita and Oishi's error-free extraction).
"""

from __future__ import annotations

import math
from typing import Final

from msgspec import Struct

from psdb_base.numpy_import import np
from psdb_query.columnar.column import DOUBLE, INT, INTEGERS, LONG, NUMBERS, OTHER, Column, widened
from psdb_query.columnar.fallback import require
from psdb_query.columnar.ordering import EXACT_BITS
from psdb_query.columnar.segments import Array, Floats, Ints, offsets_of

_MAGNITUDE_MAX: Final = 2.0**900
"""Beyond this and its reciprocal, splitting could overflow or underflow."""


def split_exactly(doubles: Floats, terms: int, parts_max: int) -> list[tuple[Floats, float]]:
    """Split doubles into arrays that add up to them, such that any `terms` of one sum exactly.

    Returns:
        Each array, with the power of two of which all its values are multiples.
    """
    parts: list[tuple[Floats, float]] = []
    while largest := float(np.abs(doubles).max(initial=0.0)):
        require(1 / _MAGNITUDE_MAX < largest < _MAGNITUDE_MAX and len(parts) < parts_max)
        scale = math.ldexp(1.0, math.frexp(largest)[1] + terms.bit_length() + 1)
        high = (doubles + scale) - scale
        parts.append((high, math.ldexp(scale, -EXACT_BITS)))
        doubles = doubles - high
    return parts


class RangeSums(Struct, frozen=True):
    """The sums of the numbers in ranges of rows.

    Attributes:
        counts: How many numbers each range has.
        tags: Their widest type.
        integers: The exact sum of the ints and longs.
        doubles: The correctly rounded sum of the doubles.
    """

    counts: Ints
    tags: Array
    integers: Ints
    doubles: Floats

    def totals(self, doubles: Floats) -> Column:
        """Return the results of `$sum`, given those of the ranges that contain a double."""
        data = np.where(self.tags == DOUBLE, doubles.view(np.int64), self.integers)
        return Column(widened(self.tags, data), data)


def range_sums(column: Column, starts: Ints, ends: Ints, *, joined: bool = False) -> RangeSums:
    """Sum `column[start:end]` for each pair, ignoring values that are not numbers.

    If `joined` is set, `doubles` includes the integers, with a single rounding.
    """

    def sums(values: Array) -> Ints:
        running = offsets_of(values)  # it may wrap around, but the differences are exact
        return running[ends] - running[starts]

    terms = int((ends - starts).max(initial=0))
    require(OTHER not in column.kinds)
    require(column.integers_within(min(EXACT_BITS, 62 - terms.bit_length())))
    tags = np.full(len(starts), INT, np.uint8)
    for tag in sorted(column.kinds & {LONG, DOUBLE}):
        tags[sums(column.tags == tag) > 0] = tag
    doubles = np.zeros(len(starts))
    terms_as_doubles = np.where(column.has(NUMBERS if joined else (DOUBLE,)), column.doubles(), 0.0)
    # Adding two exact sums rounds once. A third would round twice.
    for part, unit in split_exactly(terms_as_doubles, terms, parts_max=2):
        doubles += sums((part / unit).astype(np.int64)) * unit
    integers = sums(column.data * column.has(INTEGERS))
    return RangeSums(sums(column.has(NUMBERS)), tags, integers, doubles)
