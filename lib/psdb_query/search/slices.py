"""Helpers for dividing long computations into slices."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from itertools import islice
from typing import Final, TypeVar

from psdb_base.scheduling.pausing import is_slice_over
from psdb_query.search.model import Steps

T = TypeVar("T")

BATCH: Final = 1024
_ELEMENTS_PER_STEP: Final = 32


class Meter:
    """Charges the steps of a generator to the counter of `pausing`, and reports when to yield.

    Attributes:
        steps: The number of steps charged so far.
    """

    def __init__(self) -> None:
        self.steps = self._carried = 0

    def add(self, steps: int, *, elements: int = 0) -> None:
        """Count work at a place where the caller cannot yield."""
        self._carried += steps + elements // _ELEMENTS_PER_STEP

    def spent(self, steps: int) -> bool:
        """Count steps, and return whether the caller should yield."""
        steps, self._carried = steps + self._carried, 0
        self.steps += steps
        return is_slice_over(steps)

    def scanned(self, elements: int) -> bool:
        """Count a few vectorized operations on an array, like `spent`."""
        return self.spent(20 + elements // _ELEMENTS_PER_STEP)


def finished(steps: Steps[T]) -> T:
    """Run a computation to its end without a pause."""
    while True:
        try:
            next(steps)
        except StopIteration as end:
            result: T = end.value
            return result


def batched(items: Iterable[T], size: int | None = None) -> Iterator[list[T]]:
    """Yield consecutive lists of at most `size` items, by default `BATCH`."""
    iterator = iter(items)
    while batch := list(islice(iterator, size or BATCH)):
        yield batch
