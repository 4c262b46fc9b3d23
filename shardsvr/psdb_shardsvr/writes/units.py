"""Size limits of a write unit, which bound event loop stalls and the length of a log line."""

from __future__ import annotations

from typing import Final

from psdb_base.pausing import LARGE_BYTES

DOCUMENTS_MAX: Final = 256
BYTES_MAX: Final = 1024 * 1024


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
