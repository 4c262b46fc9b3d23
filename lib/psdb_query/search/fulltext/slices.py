"""Helpers for dividing long computations into slices."""

from __future__ import annotations

import heapq
from collections.abc import Callable, Iterable, Iterator
from itertools import islice
from typing import Any, Final, TypeVar

from psdb_query.search.model import Steps

T = TypeVar("T")

BATCH: Final = 1024
_SLICE_STEPS: Final = 4000
_ELEMENTS_PER_STEP: Final = 32


class Meter:
    """Counts steps, of roughly a microsecond each, and reports when a slice is used up."""

    def __init__(self) -> None:
        self._steps = 0

    def add(self, steps: int, *, elements: int = 0) -> None:
        """Count work at a place where the caller cannot yield."""
        self._steps += steps + elements // _ELEMENTS_PER_STEP

    def spent(self, steps: int) -> bool:
        """Count steps, and return whether the caller should yield."""
        self._steps += steps
        if self._steps < _SLICE_STEPS:
            return False
        self._steps = 0
        return True

    def scanned(self, elements: int) -> bool:
        """Count a few vectorized operations on an array, like `spent`."""
        return self.spent(20 + elements // _ELEMENTS_PER_STEP)


def batched(items: Iterable[T], size: int = BATCH) -> Iterator[list[T]]:
    """Yield consecutive lists of at most `size` items."""
    iterator = iter(items)
    while batch := list(islice(iterator, size)):
        yield batch


def sorted_in_slices(items: Iterable[T], key: Callable[[T], Any], meter: Meter) -> Steps[list[T]]:
    """Sort by merging sorted runs."""
    runs = []
    for batch in batched(items, 8 * BATCH):
        runs.append(sorted(batch, key=key))
        if meter.spent(len(batch)):
            yield
    merged: list[T] = []
    for batch in batched(heapq.merge(*runs, key=key)):
        merged += batch
        if meter.spent(len(batch)):
            yield
    return merged
