"""Operations on NumPy arrays that both search engines use."""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING, Any

from psdb_base.numpy_import import np

if TYPE_CHECKING:
    from numpy.typing import NDArray

type Array = NDArray[Any]


def runs(values: Array) -> Array:
    """Return the index at which each run of equal numbers begins."""
    begins = np.empty(len(values), bool)
    begins[:1] = True
    np.not_equal(values[1:], values[:-1], out=begins[1:])
    return begins.nonzero()[0]


def distinct(ascending: Array) -> Array:
    return ascending[runs(ascending)]


def counted(ascending: Array) -> tuple[Array, Array]:
    """Return the distinct numbers, and how often each occurs."""
    starts = runs(ascending)
    ends = np.empty_like(starts)
    ends[:-1], ends[-1:] = starts[1:], len(ascending)
    return ascending[starts], ends - starts


def is_among(values: Array, ascending: Array) -> Array:
    if not len(ascending):
        return np.zeros(len(values), bool)
    return np.asarray(ascending.take(np.searchsorted(ascending, values), mode="clip") == values)


def joined(parts: Sequence[Array]) -> Array:
    """Concatenate arrays, without a copy if there is only one. None at all gives no integers."""
    if len(parts) == 1:
        return parts[0]
    return np.concatenate(parts) if parts else np.zeros(0, np.int64)


def narrowed(values: Array) -> Array:
    """Convert non-negative integers to the smallest type that holds them."""
    return values.astype(np.min_scalar_type(values.max(initial=0)), copy=False)


def boundaries(sizes: Array) -> Array:
    """Return the start of each of some consecutive ranges, and the end of the last."""
    found = np.zeros(len(sizes) + 1, np.int64)
    np.cumsum(sizes, dtype=np.int64, out=found[1:])
    return found


def spread(starts: Array, sizes: Array) -> Array:
    """Return the numbers in some ranges."""
    bounds = boundaries(sizes)
    return np.asarray((starts - bounds[:-1]).repeat(sizes) + np.arange(bounds[-1]))
