"""NumPy idioms for segmented arrays and for grouping rows by equal keys.

A segmented array stores a list of lists as one flat array and the length of each list.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import TYPE_CHECKING, Any, Final

from psdb_base.numpy_import import np

if TYPE_CHECKING:
    from numpy.typing import NDArray

type Array = NDArray[Any]
type Ints = NDArray[np.int64]
type Floats = NDArray[np.float64]
type Mask = NDArray[np.bool_]

_TABLE_SLOTS_PER_ROW: Final = 4
"""Keys in a range of up to this many values per row are numbered by table lookup, not sorted."""


def offsets_of(lengths: Array) -> Ints:
    """Return the start of each segment, followed by the end of the last one."""
    offsets = np.zeros(len(lengths) + 1, np.int64)
    np.cumsum(lengths, out=offsets[1:])
    return offsets


def owners_of(lengths: Ints) -> Ints:
    """Return the segment number of each element."""
    return np.repeat(np.arange(len(lengths)), lengths)


def ranges(starts: Ints, lengths: Ints) -> Ints:
    """Return the concatenation of `range(start, start + length)` for each pair."""
    offsets = offsets_of(lengths)
    return np.repeat(starts - offsets[:-1], lengths) + np.arange(offsets[-1])


def segment_sums(values: Array, lengths: Ints) -> Ints:
    """Return the sum of the integers or booleans in each segment."""
    return np.diff(offsets_of(values)[offsets_of(lengths)])


def bounded_slices(weights: Ints, weight_max: int) -> Iterator[slice]:
    """Split rows into consecutive slices of at most `weight_max`, or of a single heavier row."""
    offsets, start = offsets_of(weights), 0
    while start < len(weights):
        fitting = int(np.searchsorted(offsets, offsets[start] + weight_max, side="right")) - 1
        end = max(fitting, start + 1)
        yield slice(start, end)
        start = end


def is_uniform(values: Array) -> bool:
    """Return whether all elements have the same bytes."""
    return values.tobytes() == values[:1].tobytes() * len(values)


def first_rows(groups: Ints, count: int) -> Ints:
    """Return the first row of each of `count` groups, or `len(groups)` if it has none."""
    first = np.full(count, len(groups))
    np.minimum.at(first, groups, np.arange(len(groups)))
    return first


def factorize(keys: Sequence[Array], size: int) -> tuple[Ints, Ints]:
    """Number the distinct tuples of integer keys in order of first appearance.

    Returns:
        The group number of each row, and the first row of each group.
    """
    if not size:
        return np.zeros(0, np.int64), np.zeros(0, np.int64)
    groups, count = ranks_of(keys or [np.zeros(size, np.int64)])
    first = first_rows(groups, count)
    rows = np.sort(first[first < size])
    numbers = np.empty(count, np.int64)
    numbers[groups[rows]] = np.arange(len(rows))
    return numbers[groups], rows


def ranks_of(keys: Sequence[Array]) -> tuple[Ints, int]:
    """Map tuples of integer keys, in order, to small numbers with gaps. Return their range too."""
    ranks, count = _small_codes(keys[0].astype(np.int64, copy=False))
    for key in keys[1:]:
        codes, width = _small_codes(key.astype(np.int64, copy=False))
        if count == 1:
            ranks, count = codes, width
        elif width > 1:
            ranks, count = _small_codes(ranks * width + codes)
    return ranks, count


def _small_codes(key: Ints) -> tuple[Ints, int]:
    """Map integers one-to-one into a range proportional to their count; return its size too."""
    low, high = int(key.min()), int(key.max())
    if high - low < _TABLE_SLOTS_PER_ROW * len(key):
        return key - low, high - low + 1
    distinct, codes = np.unique(key, return_inverse=True)
    return codes, len(distinct)
