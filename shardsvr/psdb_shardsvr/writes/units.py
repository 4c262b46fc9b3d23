"""Size limits of a write unit, which bound event loop stalls and the length of a log line."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from psdb_base.scheduling.pausing import LARGE_BYTES

DOCUMENTS_MAX: Final = 256
BYTES_MAX: Final = 1024 * 1024


_TINY_DOCUMENTS_MAX: Final = 1024
_TINY_BYTES_MAX: Final = 64 * 1024


def next_sizes(raws: list[bytes], start: int, *, is_cheap: bool) -> list[int]:
    """Return the sizes of the documents that the next unit inserts.

    If `is_cheap`, they need no indexing or checks. A unit then takes more of them if they are tiny,
    since its fixed costs would be a tenth of the total.
    """
    sizes = list(map(len, raws[start : start + DOCUMENTS_MAX]))
    if is_cheap and sum(sizes) * _TINY_DOCUMENTS_MAX <= _TINY_BYTES_MAX * DOCUMENTS_MAX:
        longer = list(map(len, raws[start : start + _TINY_DOCUMENTS_MAX]))
        if sum(longer) <= _TINY_BYTES_MAX:
            return longer
    return sizes[: fitting(sizes)]


def spans(sizes: list[int]) -> Iterator[slice]:
    """Divide documents of these sizes into units."""
    start = 0
    while start < len(sizes):
        end = start + fitting(sizes[start : start + DOCUMENTS_MAX])
        yield slice(start, end)
        start = end


def fitting(sizes: list[int]) -> int:
    """Return how many leading documents of these sizes share a unit. A large one has its own."""
    if sum(sizes) < LARGE_BYTES:
        return len(sizes)
    total = 0
    for count, size in enumerate(sizes):
        total += size
        if size >= LARGE_BYTES or total > BYTES_MAX:
            return max(1, count)
    return len(sizes)
