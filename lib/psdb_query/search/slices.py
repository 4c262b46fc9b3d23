"""Helpers for dividing long computations into slices."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from itertools import islice
from typing import Final

from psdb_base.scheduling.pausing import pace

BATCH: Final = 1024
_ELEMENTS_PER_STEP: Final = 32


def pace_elements(count: int) -> None:
    """Count the steps of a few vectorized operations on an array of `count` elements."""
    pace(20 + count // _ELEMENTS_PER_STEP)


def batched[T](items: Iterable[T], size: int | None = None) -> Iterator[list[T]]:
    """Yield consecutive lists of at most `size` items, by default `BATCH`."""
    iterator = iter(items)
    while batch := list(islice(iterator, size or BATCH)):
        yield batch
