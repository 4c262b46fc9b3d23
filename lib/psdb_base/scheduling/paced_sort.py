"""A sort with pause points. One call of `sorted` on a million keys would take most of a second."""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Callable, Collection
from typing import Any, Final

from psdb_base.scheduling.pausing import pace, paced

RUN: Final = 4096
"""The number of items that are sorted in one call."""
_SAMPLES_PER_RUN: Final = 64


def paced_sorted[T](
    items: Collection[T], key: Callable[[T], Any] | None = None, *, reverse: bool = False
) -> list[T]:
    """Return the same as `sorted`. The keys must be totally ordered."""
    if len(items) <= RUN:
        return sorted(paced(items), key=key, reverse=reverse)  # type: ignore[type-var, arg-type]
    values = list(items)
    if reverse:
        values.reverse()  # so that equal items keep their order in the end
    if key is None:
        ordered = _sample_sort(values, None)
    else:
        keys = list(map(key, paced(values, 2)))
        positions = _sample_sort(range(len(values)), keys.__getitem__)
        ordered = list(map(values.__getitem__, paced(positions)))
    if reverse:
        ordered.reverse()
    return ordered


def _sample_sort(values: Any, key: Callable[[Any], Any] | None) -> list[Any]:
    """Sort runs, then merge the parts of all runs that lie between two pivots. This is stable."""
    runs = []
    for start in range(0, len(values), RUN):
        runs.append(sorted(values[start : start + RUN], key=key))
        pace(RUN)
    step = max(1, RUN // _SAMPLES_PER_RUN)
    samples = sorted((value for run in runs for value in run[step - 1 :: step]), key=key)
    ordered: list[Any] = []
    starts = [0] * len(runs)
    for pivot in samples[_SAMPLES_PER_RUN::_SAMPLES_PER_RUN]:
        bound = pivot if key is None else key(pivot)
        ends = [bisect_right(run, bound, at, key=key) for run, at in zip(runs, starts, strict=True)]
        ordered += _merged(runs, starts, ends, key)
        starts = ends
    ordered += _merged(runs, starts, list(map(len, runs)), key)
    return ordered


def _merged(
    runs: list[list[Any]], starts: list[int], ends: list[int], key: Callable[[Any], Any] | None
) -> list[Any]:
    part: list[Any] = []
    for run, start, end in zip(runs, starts, ends, strict=True):
        part += run[start:end]
    part.sort(key=key)
    pace(len(part))
    return part
