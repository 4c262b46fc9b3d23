"""`RecordMask`: the cached result of a predicate for the latest version of each record."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

from psdb_store.columns.budget import COLUMN_BUDGET
from psdb_store.records.record import Record

HIDDEN: Final = 0
VISIBLE: Final = 1
UNKNOWN: Final = 2
"""The flags. Only `HIDDEN` is false, so they select the records that may be visible."""
_GROWTH_IDS: Final = 4096


class RecordMask:
    """One flag for each record id. It is derived data, and shares the budget of the columns.

    A write or an undo makes a record's flag unknown. So does eviction, for all records.

    Attributes:
        predicate: Identifies what the flags mean.
        misses: The unknown flags that readers have met; for the user of the mask to maintain.
    """

    def __init__(self) -> None:
        self.predicate: object = None
        self.misses = 0
        self._flags = bytearray()
        self._last_used = 0
        COLUMN_BUDGET.tenants.add(self)

    def reset(self, predicate: object) -> None:
        COLUMN_BUDGET.used_bytes -= len(self._flags)
        self.predicate, self.misses, self._flags = predicate, 0, bytearray()

    def flags_below(self, next_rid: int) -> bytearray | None:
        """Return the flags, which are valid until the next yield, or None if they do not fit."""
        self._last_used = COLUMN_BUDGET.scans
        if (known := len(self._flags)) < next_rid:
            growth = next_rid + _GROWTH_IDS - known
            if not COLUMN_BUDGET.admit(growth) or len(self._flags) != known:
                return None  # the admission itself may evict the mask
            self._flags += bytes([UNKNOWN]) * growth
        return self._flags

    def mark(self, rids: Iterable[int], flag: int) -> None:
        flags, end = self._flags, len(self._flags)
        for rid in rids:
            if rid < end:
                flags[rid] = flag

    def changed(self, rid: int, _record: Record | None) -> None:
        """Forget a record's flag. This is an `Observer` of the collection."""
        if rid < len(self._flags):
            self._flags[rid] = UNKNOWN

    @property
    def size_bytes(self) -> int:
        return len(self._flags)

    def evict(self, used_before: int, goal_bytes: int = 0) -> None:
        if self._last_used < used_before and COLUMN_BUDGET.used_bytes > goal_bytes:
            self.reset(self.predicate)
