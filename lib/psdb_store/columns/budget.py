"""The column caches of all collections in a process, as one cache of a `MemoryBudget`.

Plain LRU would fail on scans: once the working set exceeds the limit, each column would be evicted
just before it is needed again. A miss reads every record, however narrow the column is. Keeping a
column therefore costs its width times the wait for its next use, and the costliest ones are evicted
first. The cached part of a working set keeps its hits, a repeated query finds its columns, and long
strings do not displace the numbers that are in use.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from math import inf
from operator import itemgetter
from typing import Any, Final, Protocol
from weakref import WeakSet

_RECENT_SCANS: Final = 32
"""A longer interval between two uses predicts nothing."""


class Use:
    """When a column was used, and how wide it is. Time is measured in scans.

    Attributes:
        last: The time of its last use.
        is_evicted: Whether it has been evicted completely since then.
    """

    __slots__ = ("_bytes", "_interval", "_records", "is_evicted", "last")

    def __init__(self) -> None:
        self.last, self.is_evicted = COLUMN_BUDGET.scans, True
        self._interval = 0  # between its last two uses, or 0 if that is unknown
        self._bytes = self._records = 1

    def note(self) -> None:
        if age := COLUMN_BUDGET.scans - self.last:
            self._interval = age if self.is_recent else 0
        self.last, self.is_evicted = COLUMN_BUDGET.scans, False

    def note_size(self, size_bytes: int, records: int) -> None:
        self._bytes += size_bytes
        self._records += records

    @property
    def is_recent(self) -> bool:
        return COLUMN_BUDGET.scans - self.last <= _RECENT_SCANS

    @property
    def width(self) -> float:
        """The mean bytes for each record."""
        return self._bytes / self._records

    @property
    def cost(self) -> float:
        """The cost of keeping it. An overdue use is expected to take as long again as it has."""
        if not self._interval or not self.is_recent:  # no further use is expected
            return inf
        age = COLUMN_BUDGET.scans - self.last
        return self.width * (1 + (self._interval - age if age <= self._interval else age))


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
        self._refused: tuple[int, int, int] | None = None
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
            self._evict(bytes_max, used_before, 0)

    def admit(self, size_bytes: int, width: float, scan: int) -> bool:
        """Account for this much more if it fits, after evicting other columns if necessary.

        A column stays if it was used since `scan` began, or if it costs less than this `width`.
        Measuring and evicting visit every chunk, so a scan does not repeat them in vain.
        """
        self.on_growth()
        if self._measured_in != self.scans:
            self._measured_in = self.scans
            self.measure()
        goal_bytes, attempt = self.bytes_max - size_bytes, (self.scans, scan, round(width))
        if goal_bytes >= 0 and attempt != self._refused:
            self._evict(goal_bytes, scan, width)
            self._refused = attempt if self.used_bytes > goal_bytes else self._refused
        fits = self.used_bytes <= goal_bytes
        self.used_bytes += size_bytes if fits else 0
        return fits

    def _evict(self, goal_bytes: int, used_before: int, cost_min: float) -> None:
        if self.used_bytes <= goal_bytes:
            return
        candidates = [
            (use.cost, tenant, key)
            for tenant in self.tenants
            for key, use in tenant.uses()
            if not use.is_evicted and use.last < used_before and use.cost >= cost_min
        ]
        for _, tenant, key in sorted(candidates, key=itemgetter(0), reverse=True):
            tenant.evict(key, goal_bytes)
            if self.used_bytes <= goal_bytes:
                return


COLUMN_BUDGET: Final = ColumnMemory()
