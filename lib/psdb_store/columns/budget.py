"""The column caches of all collections in a process, as one cache of a `MemoryBudget`.

Plain LRU would fail on scans: once the working set exceeds the limit, each column would be evicted
just before it is needed again. A column therefore displaces those whose next use is expected last.
The cached part of a working set keeps its hits, and a query that is repeated finds its columns.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from operator import itemgetter
from typing import Final, Protocol
from weakref import WeakSet

_RECENT_SCANS: Final = 32
"""A longer interval between two uses predicts nothing."""


class Use:
    """When a column was used. Time is measured in scans.

    Attributes:
        last: The time of its last use.
        is_cached: False if it has been evicted completely since then.
    """

    __slots__ = ("_interval", "is_cached", "last")

    def __init__(self) -> None:
        self.last, self._interval, self.is_cached = COLUMN_BUDGET.scans, 0, False

    def note(self) -> None:
        if age := COLUMN_BUDGET.scans - self.last:
            self._interval = age if self.is_recent else 0
        self.last, self.is_cached = COLUMN_BUDGET.scans, True

    @property
    def is_recent(self) -> bool:
        return COLUMN_BUDGET.scans - self.last <= _RECENT_SCANS

    @property
    def distance(self) -> int:
        """The expected time until its next use. Once that is overdue, it is the idle time."""
        age = COLUMN_BUDGET.scans - self.last
        return self._interval - age if age <= self._interval else age


class Tenant(Protocol):
    """The cache of one collection."""

    @property
    def size_bytes(self) -> int: ...

    def uses(self) -> Iterable[Use]: ...

    def evict(self, use: Use, goal_bytes: int) -> None:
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
        self.tenants: WeakSet[Tenant] = WeakSet()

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

    def admit(self, size_bytes: int, scan: int) -> bool:
        """Account for this much more if it fits, after evicting other columns if necessary.

        Those that were used since `scan` began stay. Measuring and evicting visit every chunk, so
        a scan does not repeat them in vain.
        """
        self.on_growth()
        if self._measured_in != self.scans:
            self._measured_in = self.scans
            self.measure()
        goal_bytes, attempt = self.bytes_max - size_bytes, (self.scans, scan)
        if goal_bytes >= 0 and attempt != self._refused:
            self._evict(scan, goal_bytes)
            self._refused = attempt if self.used_bytes > goal_bytes else self._refused
        fits = self.used_bytes <= goal_bytes
        self.used_bytes += size_bytes if fits else 0
        return fits

    def _evict(self, used_before: int, goal_bytes: int) -> None:
        if self.used_bytes <= goal_bytes:
            return
        candidates = [
            (use.distance, tenant, use)
            for tenant in self.tenants
            for use in tenant.uses()
            if use.is_cached and use.last < used_before
        ]
        for _, tenant, use in sorted(candidates, key=itemgetter(0), reverse=True):
            tenant.evict(use, goal_bytes)
            if self.used_bytes <= goal_bytes:
                return


COLUMN_BUDGET: Final = ColumnMemory()
