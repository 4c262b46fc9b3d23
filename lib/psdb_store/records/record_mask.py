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
_NARROWED_SHARE: Final = 0.7
"""Columns are extracted again only when they shrink to this, not after each small migration."""


class RecordMask:
    """One flag for each record id. It is derived data, and shares the budget of the columns.

    A write or an undo makes a record's flag unknown. So does eviction, for all records.

    Attributes:
        predicate: Identifies what the flags mean.
        misses: The unknown flags that readers have met; for the user of the mask to maintain.
        narrowed_to: The number of visible records, if they were last given their own columns.
        narrowings: How often that has happened.
    """

    def __init__(self) -> None:
        self.predicate: object = None
        self.misses = self.narrowings = 0
        self.narrowed_to: int | None = None
        self._flags = bytearray()
        self._last_used = 0
        COLUMN_BUDGET.tenants.add(self)

    def reset(self, predicate: object, *, is_stricter: bool) -> None:
        """Forget all flags. Narrowed columns stay usable if no hidden record becomes visible."""
        if not is_stricter:
            self.narrowed_to = None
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

    def candidates(self, rids: Iterable[int]) -> list[int]:
        """Return the ids of the records that may be visible."""
        flags, end = self._flags, len(self._flags)
        return [rid for rid in rids if rid >= end or flags[rid]]

    def narrow_columns(self, count: int) -> None:
        """Have scans cache the visible ones of `count` records separately, if that pays."""
        visible = count - self._flags.count(HIDDEN)
        if visible < _NARROWED_SHARE * (self.narrowed_to or count):
            self.narrowed_to, self.narrowings = visible, self.narrowings + 1

    def changed(self, rid: int, _record: Record | None) -> None:
        """Forget a record's flag. This is an `Observer` of the collection."""
        if rid < len(self._flags):
            self._flags[rid] = UNKNOWN

    @property
    def size_bytes(self) -> int:
        return len(self._flags)

    def evict(self, used_before: int, goal_bytes: int = 0) -> None:
        if self._last_used < used_before and COLUMN_BUDGET.used_bytes > goal_bytes:
            self.reset(self.predicate, is_stricter=True)
