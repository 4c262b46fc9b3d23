"""The column caches of all collections in a process, as one cache of a `MemoryBudget`.

Plain LRU would fail on scans: once the working set exceeds the limit, each column would be evicted
just before it is needed again. A column therefore displaces only those that no scan has used since
its own previous use, as in LIRS. Otherwise it is not cached, and the cached part of the working set
keeps its hits. So that a repeated query finds its columns, one is admitted at once if it has no
recent use, or if its last two uses were by consecutive scans.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final, Protocol
from weakref import WeakSet

RECENT_SCANS: Final = 32
"""The use of a column is remembered for this many scans, even after its eviction."""


class Tenant(Protocol):
    """The cache of one collection."""

    @property
    def size_bytes(self) -> int: ...

    def evict(self, used_before: int, goal_bytes: int = 0) -> None:
        """Drop columns last used before a scan, until those of all tenants take `goal_bytes`."""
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
        self._measured_in = self._evicted_in = -1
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
        for age in (RECENT_SCANS, 1, -1):
            for tenant in list(self.tenants) if self.used_bytes > bytes_max else ():
                tenant.evict(self.scans - age, bytes_max)

    def admit(self, size_bytes: int, used_before: int = 0) -> bool:
        """Account for this much more if it fits, after evicting other columns if necessary.

        Those without a recent use go first, and then as many as needed of those last used before
        scan `used_before`. Measuring and evicting visit every chunk, so a scan does not repeat them
        in vain.
        """
        self.on_growth()
        if self._measured_in != self.scans:
            self._measured_in = self.scans
            self.measure()
        if self.used_bytes + size_bytes > self.bytes_max and self._evicted_in != self.scans:
            self._evicted_in = self.scans
            for tenant in self.tenants:
                tenant.evict(self.scans - RECENT_SCANS)
            self.measure()
        goal_bytes, attempt = self.bytes_max - size_bytes, (self.scans, used_before)
        if self.used_bytes > goal_bytes >= 0 and attempt != self._refused:
            for tenant in self.tenants:
                tenant.evict(used_before, goal_bytes)
            self._refused = attempt if self.used_bytes > goal_bytes else self._refused
        fits = self.used_bytes <= goal_bytes
        self.used_bytes += size_bytes if fits else 0
        return fits


COLUMN_BUDGET: Final = ColumnMemory()
