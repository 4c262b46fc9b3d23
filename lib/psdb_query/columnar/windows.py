"""Vectorized window functions over document windows, computed for many partitions at once."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import Final, TypeAlias

from msgspec import Struct

from psdb_base.numpy_import import np
from psdb_query.columnar.column import DOUBLE, INT, LONG, MISSING, NULL, NULLISH, OTHER, Column
from psdb_query.columnar.fallback import require
from psdb_query.columnar.ordering import sort_keys
from psdb_query.columnar.segments import Ints, Mask
from psdb_query.columnar.summation import RangeSums, range_sums
from psdb_query.numeric import INT64_MAX, INT64_MIN

_COMPENSATED_BITS: Final = 104
"""Row code's compensated sum is exact while all of its terms fit in this many bits."""


class Windows(Struct, frozen=True):
    """The window of each row, and its partition. All are ranges of row numbers.

    Attributes:
        starts, ends: The window. It is empty if they are equal.
        partition_starts: The first row of the partition.
        is_new_peer: Whether the row's sort key or partition differs from that of the previous row.
        is_sliding: Whether rows leave the window.
    """

    starts: Ints
    ends: Ints
    partition_starts: Ints
    is_new_peer: Mask
    is_sliding: bool


WindowKernel: TypeAlias = Callable[[Column, Windows], Column]
"""Computes a window function from the values of its argument."""


def run_starts(is_first: Mask) -> Ints:
    """Return, for each row, the last row up to it that begins a run."""
    return np.maximum.accumulate(np.arange(len(is_first)) * is_first)


def _document_number(_values: Column, windows: Windows) -> Column:
    return Column.uniform(INT, np.arange(1, len(windows.starts) + 1) - windows.partition_starts)


def _rank(_values: Column, windows: Windows) -> Column:
    return Column.uniform(INT, run_starts(windows.is_new_peer) - windows.partition_starts + 1)


def _dense_rank(_values: Column, windows: Windows) -> Column:
    peers: Ints = np.cumsum(windows.is_new_peer)
    return Column.uniform(INT, peers - peers[windows.partition_starts] + 1)


def _count(_values: Column, windows: Windows) -> Column:
    return Column.uniform(INT, np.subtract(windows.ends, windows.starts))


def _edge(values: Column, windows: Windows, *, last: bool) -> Column:
    is_empty = windows.starts == windows.ends
    rows = np.where(is_empty, 0, windows.ends - 1 if last else windows.starts)
    return values.take(rows).blank(is_empty, NULL).null_if_missing()


def shifted(values: Column, windows: Windows, default: Column) -> Column:
    """Compute `$shift`, whose window is the one row that it reads."""
    found = values.take(np.minimum(windows.starts, len(values) - 1))
    absent = np.flatnonzero((windows.starts == windows.ends) | (found.tags == MISSING))
    return found.replaced(absent, default.take(absent))


def _sums(values: Column, windows: Windows) -> RangeSums:
    magnitudes = np.abs(values.doubles()[values.tags == DOUBLE])
    if magnitudes.any():
        steps = int((np.arange(len(values)) - windows.partition_starts).max()) + 1
        terms = int((windows.ends - windows.starts).max()) + 1
        finest = np.spacing(magnitudes[magnitudes != 0].min())
        require(magnitudes.max() * terms * steps <= finest * 2.0**_COMPENSATED_BITS)
    return range_sums(values, windows.starts, windows.ends)


def _sum(values: Column, windows: Windows) -> Column:
    sums = _sums(values, windows)
    if windows.is_sliding:  # a sliding sum of longs is an int if it fits
        sums.tags[sums.tags == LONG] = INT
    return sums.totals(sums.doubles + sums.integers)


def _average(values: Column, windows: Windows) -> Column:
    sums = _sums(values, windows)
    means = (sums.doubles + sums.integers) / sums.counts
    return Column.uniform(DOUBLE, means).blank(sums.counts == 0, NULL)


def _extreme(values: Column, windows: Windows, *, greatest: bool) -> Column:
    """Combine the extremes of two overlapping ranges whose length is a power of two."""
    present = ~values.has(NULLISH)
    # With one type and no negative zero, equal values are identical, so any of them can win.
    require(len(values.kinds - NULLISH) == 1 and OTHER not in values.kinds)
    require(DOUBLE not in values.kinds or not (values.data == INT64_MIN).any())
    keys = sort_keys(values)[-1]
    keys = np.where(present, ~keys if greatest else keys, INT64_MAX)
    require(not (present & (keys == INT64_MAX)).any())

    def better(left: Ints, right: Ints) -> Ints:
        return np.where(keys[left] <= keys[right], left, right)

    lengths = windows.ends - windows.starts
    best, winners, width = np.arange(len(values)), np.zeros(len(values), np.int64), 1
    while width <= lengths.max():  # `best[row]` is the winner of the `width` rows from `row`
        rows = np.flatnonzero((lengths >= width) & (lengths < 2 * width))
        winners[rows] = better(best[windows.starts[rows]], best[windows.ends[rows] - width])
        best, width = better(best[:-width], best[width:]), 2 * width
    return values.take(winners).blank(lengths == 0, NULL).null_if_missing()


KERNELS: Final[dict[str, WindowKernel]] = {
    "$avg": _average,
    "$count": _count,
    "$denseRank": _dense_rank,
    "$documentNumber": _document_number,
    "$first": partial(_edge, last=False),
    "$last": partial(_edge, last=True),
    "$max": partial(_extreme, greatest=True),
    "$min": partial(_extreme, greatest=False),
    "$rank": _rank,
    "$sum": _sum,
}
