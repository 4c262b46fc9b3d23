"""The memory of a member's search indexes: a cache for the pages of their files.

Plain LRU would fail on a vector scan that exceeds the limit: each page would be evicted just before
it is needed again. As in the column cache, a new page therefore displaces only pages that have not
been used recently. Otherwise it is not cached.
"""

from __future__ import annotations

from collections import OrderedDict
from typing import Final

from psdb_base.memory_budget import MemoryBudget

_RECENT_TICKS: Final = 32
_ENTRY_BYTES: Final = 250


class SearchCache:
    """The pages of search indexes, and their parts that cannot be evicted.

    Attributes:
        ticks: The number of searches and batches of changes, which is the clock for eviction.
    """

    def __init__(self, budget: MemoryBudget) -> None:
        self._budget = budget
        self._bytes_max = self.used_bytes = self._last_file = self.ticks = 0
        self._pages: OrderedDict[tuple[int, int], tuple[bytes, int]] = OrderedDict()
        budget.add("search", self)

    def resize(self, bytes_max: int) -> None:
        """Adopt a limit. Other caches need the memory, so even pages in use give way."""
        self._bytes_max = bytes_max
        self._make_room(0, self.ticks + 1)

    def new_file(self) -> int:
        """Return a number that distinguishes the pages of one file."""
        self._last_file += 1
        return self._last_file

    def get(self, key: tuple[int, int]) -> bytes | None:
        """Return a page by the numbers of its file and of itself, if it is cached."""
        entry = self._pages.get(key)
        if entry is None:
            return None
        if entry[1] != self.ticks:
            self._pages[key] = entry[0], self.ticks
            self._pages.move_to_end(key)
        return entry[0]

    def offer(self, key: tuple[int, int], page: bytes) -> None:
        """Cache a new page if there is room, or if unused pages can make room."""
        size = _ENTRY_BYTES + len(page)
        if self._make_room(size, self.ticks - _RECENT_TICKS):
            self._pages[key] = page, self.ticks
            self._add(size)

    def discard(self, key: tuple[int, int]) -> None:
        if (entry := self._pages.pop(key, None)) is not None:
            self._add(-_ENTRY_BYTES - len(entry[0]))

    def charge(self, size_bytes: int) -> None:
        """Account for memory that cannot be evicted, or release it if the size is negative."""
        self._add(size_bytes)
        self._make_room(0, self.ticks + 1)

    def _make_room(self, size_bytes: int, used_before: int) -> bool:
        while self.used_bytes + size_bytes > self._bytes_max:
            oldest = next(iter(self._pages), None)
            if oldest is None or self._pages[oldest][1] >= used_before:
                return False
            self.discard(oldest)
        return True

    def _add(self, size_bytes: int) -> None:
        self.used_bytes += size_bytes
        if size_bytes > 0:
            self._budget.update()
