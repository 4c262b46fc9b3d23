"""The memory budget (`--cacheSizeMB`): one accountant for all caches of a member.

There is one rule, weighted max-min fairness. A cache may grow into whatever is free. Once nothing
is, the caches that hold more than their weight entitles them to give way, until all that want more
have memory in proportion to their weights. Each cache chooses which of its own entries to evict.

A cache keeps itself within the limit that it was last given, and calls `update` when it has grown.
The limits are computed again whenever the total has moved by a step.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final, Protocol

WEIGHTS: Final = {
    "columns": 2,
    "decoded": 1,
    "pages": 4,
    "records": 4,
    "search": 4,
    "shapes": 4,
    "statements": 1,
}
"""The cost of a miss: 4 for a file read or a polygon, 2 for a scan, and 1 for cheaper work."""
_CACHES_SHARE_MIN: Final = 16
"""The caches get this fraction of the budget even if memory that cannot be evicted exceeds it."""
_STEP_DIVISOR: Final = 64
_STEP_BYTES_MAX: Final = 1024 * 1024


class Cache(Protocol):
    """A cache that counts toward a budget."""

    @property
    def used_bytes(self) -> int: ...

    def resize(self, bytes_max: int) -> None:
        """Adopt a limit, and evict the least useful entries beyond it."""


class MemoryBudget:
    """The caches of one storage engine.

    Attributes:
        caches: By their names in `WEIGHTS`.
        fixed_bytes: Returns the memory that cannot be evicted, such as that of unsaved records.
        step_bytes: The precision with which the budget is kept.
    """

    def __init__(self, bytes_max: int) -> None:
        self.bytes_max = bytes_max
        self.step_bytes = min(bytes_max // _STEP_DIVISOR, _STEP_BYTES_MAX)
        self.caches: dict[str, Cache] = {}
        self.fixed_bytes: Callable[[], int] = int
        self._balanced_bytes = 0
        self._is_balancing = False

    def add(self, name: str, cache: Cache) -> None:
        """Count a cache, in place of any other of that name, and give it a limit."""
        self.caches[name] = cache
        self._balance()

    def close(self) -> None:
        """Forget the caches, which a process-wide one would otherwise keep in memory."""
        self.caches, self.fixed_bytes = {}, int

    @property
    def used_bytes(self) -> int:
        return self._fixed() + sum([cache.used_bytes for cache in self.caches.values()])

    def _fixed(self) -> int:
        return min(self.fixed_bytes(), self.bytes_max - self.bytes_max // _CACHES_SHARE_MIN)

    def update(self) -> None:
        """Note that a cache has grown. Other caches may evict entries during this call."""
        if not self._is_balancing and abs(self.used_bytes - self._balanced_bytes) > self.step_bytes:
            self._balance()

    def _balance(self) -> None:
        available = max(0, self.bytes_max - self._fixed() - self.step_bytes)
        sizes = {name: cache.used_bytes for name, cache in self.caches.items()}
        self._is_balancing = True  # an eviction can read a record or write a page
        try:
            for name, cache in self.caches.items():
                cache.resize(limit_of(name, sizes, available))
        finally:
            self._is_balancing = False
        self._balanced_bytes = self.used_bytes


def limit_of(name: str, sizes: dict[str, int], available: int) -> int:
    """Return the most that a cache may hold if the others want no more than they have."""
    weight = sum([WEIGHTS[each] for each in sizes])
    for other in sorted(sizes, key=lambda each: sizes[each] / WEIGHTS[each]):
        if other != name and sizes[other] * weight <= available * WEIGHTS[other]:
            available, weight = available - sizes[other], weight - WEIGHTS[other]
    return available * WEIGHTS[name] // weight
