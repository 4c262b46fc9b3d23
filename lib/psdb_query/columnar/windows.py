"""Vectorized window functions, computed for many partitions at once."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from itertools import pairwise
from typing import Final

from msgspec import Struct
from msgspec.structs import replace

from psdb_base.former_behavior import Former
from psdb_base.numpy_import import np
from psdb_query.columnar.column import (
    DATE,
    DOUBLE,
    ELEMENTS_MAX,
    INT,
    LONG,
    MISSING,
    NULL,
    NULLISH,
    NUMBERS,
    OTHER,
    Column,
)
from psdb_query.columnar.fallback import attempt, count_kernel, require
from psdb_query.columnar.nested import arrays
from psdb_query.columnar.ordering import sort_keys
from psdb_query.columnar.segments import Floats, Ints, Mask, offsets_of, owners_of, ranges
from psdb_query.columnar.summation import RangeSums, range_sums
from psdb_query.numeric import INT64_MAX, INT64_MIN
from psdb_query.windows.bounds import EXACT_MAX, ROUNDING_MARGIN, Bounds
from psdb_query.windows.sliding import two_sum

_SORTED_ELEMENTS_MAX: Final = 1 << 20
"""The most rows, summed over all windows, that one step sorts."""
_SORTED_WINDOW_MAX: Final = 256
"""Above this mean length, row code that keeps one window sorted is faster."""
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


type WindowKernel = Callable[[Column, Windows], Column]
"""Computes a window function from the values of its argument."""


def run_starts(is_first: Mask) -> Ints:
    """Return, for each row, the last row up to it that begins a run."""
    return np.maximum.accumulate(np.arange(len(is_first)) * is_first)


def range_edges(values: Column, partitions: Ints, bounds: Bounds, *, is_upper: bool) -> Ints:
    """Return the first row of each range window, or the row after its last; see `Bounds`."""
    offsets = bounds.range_offsets()
    require(offsets is not None)
    assert offsets is not None
    numbers, offset = sort_numbers(values, bounds), offsets[is_upper]
    # Complex numbers sort by their real part first.
    keys, thresholds = partitions + 1j * numbers, partitions + 1j * (numbers + offset)
    require((keys[1:] >= keys[:-1]).all())
    if offset % 1 == 0 or values.kinds == {DOUBLE}:
        exact: Ints = np.searchsorted(keys, thresholds, side="right" if is_upper else "left")
        return exact
    margins = 1j * (np.abs(numbers) + abs(offset)) * ROUNDING_MARGIN
    edges: Ints = np.searchsorted(keys, thresholds - margins)
    require((edges == np.searchsorted(keys, thresholds + margins, side="right")).all())
    return edges


def sort_numbers(values: Column, bounds: Bounds) -> Floats:
    """Return the sort values of a range window, which must be valid and of moderate size."""
    require(values.kinds <= (NUMBERS if bounds.unit is None else {DATE}))
    numbers = values.doubles()
    require((np.abs(numbers) < EXACT_MAX).all())
    if bounds.unit is not None and Former.LOST_SECOND.applies(bounds.version):
        require((numbers >= 0).all())
    return numbers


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
    return attempt(_exact_sums, values, windows) or _running_sums(values, windows)


def _exact_sums(values: Column, windows: Windows) -> RangeSums:
    magnitudes = np.abs(values.doubles()[values.tags == DOUBLE])
    if magnitudes.any():
        steps = int((np.arange(len(values)) - windows.partition_starts).max()) + 1
        terms = int((windows.ends - windows.starts).max()) + 1
        finest = np.spacing(magnitudes[magnitudes != 0].min())
        require(magnitudes.max() * terms * steps <= finest * 2.0**_COMPENSATED_BITS)
    return range_sums(values, windows.starts, windows.ends)


def _running_sums(values: Column, windows: Windows) -> RangeSums:
    """Reproduce the rounding of `DoubleDouble`, one partition at a time."""
    require(not windows.is_sliding)
    is_double = values.tags == DOUBLE
    doubles, totals = np.where(is_double, values.doubles(), 0.0), np.zeros(len(values) + 1)
    for start, end in pairwise([*np.unique(windows.partition_starts).tolist(), len(values)]):
        count_kernel(end - start)
        highs = np.cumsum(np.append(0.0, doubles[start:end]))
        errors = two_sum(highs[:-1], doubles[start:end])[1]
        totals[start + 1 : end + 1] = highs[1:] + np.cumsum(errors)
    require(np.isfinite(totals).all())
    others = Column(values.tags, np.where(is_double, 0, values.data))
    sums = range_sums(others, windows.starts, windows.ends)
    return replace(sums, doubles=np.where(windows.starts < windows.ends, totals[windows.ends], 0.0))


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


def _arrays_of(values: Column, starts: Ints, ends: Ints) -> Column:
    """Return each row's range of values as an array."""
    lengths = ends - starts
    require(lengths.sum() <= ELEMENTS_MAX)
    count_kernel(len(starts))
    count_kernel(len(rows := ranges(starts, lengths)))
    return arrays(lengths, values.take(rows))


def _within(windows: Windows, is_kept: Mask) -> tuple[Ints, Ints]:
    """Return the starts and the ends of the windows among the kept rows."""
    before = offsets_of(is_kept)
    return before[windows.starts], before[windows.ends]


def _push(values: Column, windows: Windows) -> Column:
    is_present = values.tags != MISSING
    return _arrays_of(values.take(is_present), *_within(windows, is_present))


def edge_n(values: Column, windows: Windows, n: int, *, last: bool) -> Column:
    """Compute `$firstN` or `$lastN`."""
    starts, ends, n = windows.starts, windows.ends, min(n, len(values))
    if last:
        return _arrays_of(values.null_if_missing(), np.maximum(starts, ends - n), ends)
    return _arrays_of(values.null_if_missing(), starts, np.minimum(ends, starts + n))


def extreme_n(values: Column, windows: Windows, n: int, *, greatest: bool) -> Column:
    """Compute `$minN` or `$maxN`."""
    require(OTHER not in values.kinds)  # it includes undefined
    is_present = ~values.has(NULLISH)
    values = values.take(is_present)
    require(len(values))
    keys = [~key if greatest else key for key in sort_keys(values)]
    lengths, rows = _ranked_rows(keys, *_within(windows, is_present), n, last=False)
    return arrays(lengths, values.take(rows))


def ranked(
    outputs: Column, keys: list[Ints], windows: Windows, n: int | None, *, last: bool
) -> Column:
    """Compute `$topN` or `$bottomN`, or without `n`, `$top` or `$bottom`."""
    lengths, rows = _ranked_rows(keys, windows.starts, windows.ends, n or 1, last=last)
    found = outputs.null_if_missing().take(rows)
    if n is not None:
        return arrays(lengths, found)
    return Column.filled(NULL, len(lengths)).replaced(np.flatnonzero(lengths), found)


def _ranked_rows(
    keys: list[Ints], starts: Ints, ends: Ints, n: int, *, last: bool
) -> tuple[Ints, Ints]:
    """Sort each window stably, and return the numbers and the rows of their first or last `n`."""
    lengths, size = ends - starts, len(keys[0])
    require(lengths.sum() <= min(_SORTED_ELEMENTS_MAX, _SORTED_WINDOW_MAX * len(lengths)))
    rows, ranks = np.lexsort(keys[::-1]), np.empty(size, np.int64)
    ranks[rows] = np.arange(size)
    ordered = np.sort(owners_of(lengths) * size + ranks[ranges(starts, lengths)])
    counts, offsets = np.minimum(lengths, min(n, size)), offsets_of(lengths)
    chosen = ranges(offsets[1:] - counts if last else offsets[:-1], counts)
    return counts, rows[ordered[chosen] % size]


KERNELS: Final[dict[str, WindowKernel]] = {
    "$avg": _average,
    "$count": _count,
    "$denseRank": _dense_rank,
    "$documentNumber": _document_number,
    "$first": partial(_edge, last=False),
    "$last": partial(_edge, last=True),
    "$max": partial(_extreme, greatest=True),
    "$min": partial(_extreme, greatest=False),
    "$push": _push,
    "$rank": _rank,
    "$sum": _sum,
}
