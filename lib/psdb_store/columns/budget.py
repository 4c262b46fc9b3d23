"""The column caches of all collections in a process, as one cache of a `MemoryBudget`.

Plain LRU would fail on scans: once the working set exceeds the limit, each column would be evicted
just before it is needed again. A column therefore displaces those whose next use is expected last.
The cached part of a working set keeps its hits, and a query that is repeated finds its columns.

A scan whose own columns exceed the limit would empty the cache each time. It displaces only the
columns that no scan has used since its own previous use, as in LIRS.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from operator import itemgetter
from typing import Any, Final, Protocol
from weakref import WeakSet

_RECENT_SCANS: Final = 32
"""A longer interval between two uses predicts nothing."""


class Use:
    """When a column was used. Time is measured in scans.

    Attributes:
        last: The time of its last use.
        is_evicted: Whether it has been evicted completely since then.
    """

    __slots__ = ("_interval", "is_evicted", "last")

    def __init__(self) -> None:
        self.last, self.is_evicted = COLUMN_BUDGET.scans, True
        self._interval = 0  # between its last two uses, or 0 if that is unknown

    def note(self) -> int:
        """Record a use. Return the time of the previous one if that was recent, or else now."""
        now = COLUMN_BUDGET.scans
        if now != self.last:
            self._interval = now - self.last if self.is_recent else 0
        self.last, self.is_evicted = now, False
        return now - self._interval

    @property
    def is_recent(self) -> bool:
        return COLUMN_BUDGET.scans - self.last <= _RECENT_SCANS

    @property
    def distance(self) -> int:
        """The expected time until its next use. Once that is overdue, it is the idle time."""
        age = COLUMN_BUDGET.scans - self.last
        return self._interval - age if age <= self._interval else age


class Tenant[K](Protocol):
    """The cache of one collection, whose columns have keys of type `K`."""

    @property
    def size_bytes(self) -> int: ...

    def uses(self) -> Iterable[tuple[K, Use]]: ...

    def evict(self, key: K, goal_bytes: int) -> None:
        """Drop parts of one column, until those of all tenants take `goal_bytes`."""
        ...


class ColumnMemory:
    """Admission control for all column caches.

    Attributes:
        bytes_max: The limit.
        used_bytes: The size when it was last measured, plus the changes reported since then.
        gathered_bytes: The memory of the ranges that running queries have gathered.
        scans: The number of scans started, which serves as the clock for eviction.
        on_growth: The `MemoryBudget.update` of the engine that was opened last.
    """

    def __init__(self) -> None:
        self.bytes_max = self.used_bytes = self.gathered_bytes = 0
        self.scans = 0
        self.on_growth: Callable[[], None] = lambda: None
        self._measured_in = -1
        self._refused: tuple[int, int] | None = None
        self.tenants: WeakSet[Tenant[Any]] = WeakSet()

    def add_gathered(self, size_bytes: int) -> None:
        self.gathered_bytes += size_bytes
        if size_bytes > 0:
            self.on_growth()

    def measure(self) -> None:
        self.used_bytes = sum(tenant.size_bytes for tenant in self.tenants)

    def resize(self, bytes_max: int) -> None:
        """Adopt a limit. Other caches need the memory, so even columns in use give way."""
        self.bytes_max = bytes_max
        if self.used_bytes > bytes_max:
            self.measure()
        for used_before in (self.scans - 1, self.scans + 1):
            self._evict(used_before, bytes_max)

    def admit(self, size_bytes: int, used_before: int) -> bool:
        """Account for this much more if it fits, after evicting other columns if necessary.

        Only those last used before scan `used_before` may go. Measuring and evicting visit every
        chunk, so a scan does not repeat them in vain.
        """
        self.on_growth()
        if self._measured_in != self.scans:
            self._measured_in = self.scans
            self.measure()
        goal_bytes, attempt = self.bytes_max - size_bytes, (self.scans, used_before)
        if goal_bytes >= 0 and attempt != self._refused:
            self._evict(used_before, goal_bytes)
            self._refused = attempt if self.used_bytes > goal_bytes else self._refused
        fits = self.used_bytes <= goal_bytes
        self.used_bytes += size_bytes if fits else 0
        return fits

    def _evict(self, used_before: int, goal_bytes: int) -> None:
        if self.used_bytes <= goal_bytes:
            return
        candidates = [
            (use.distance, tenant, key)
            for tenant in self.tenants
            for key, use in tenant.uses()
            if not use.is_evicted and use.last < used_before
        ]
        for _, tenant, key in sorted(candidates, key=itemgetter(0), reverse=True):
            tenant.evict(key, goal_bytes)
            if self.used_bytes <= goal_bytes:
                return


COLUMN_BUDGET: Final = ColumnMemory()
