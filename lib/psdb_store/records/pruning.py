"""Pruning: the removal of the versions that lie between the open read views.

A view reads one version of each record, so a document that is updated 500 times under it needs two
versions, not 501. `MvccStore` discards only from the old end of its queue, which the view blocks.
A pruning pass unlinks the unreadable versions from the middle of their chains instead.

A pass runs in slices. The chains are valid between them. The queue keeps the rows of the unlinked
versions until the end, when `kept` replaces them, and nothing may be removed from it meanwhile.
"""

from __future__ import annotations

from bisect import bisect_left
from typing import Final

from psdb_base.scheduling.pausing import BYTES_PER_STEP
from psdb_store.records.collection import Collection
from psdb_store.records.past_entries import removed_entries
from psdb_store.records.record import DOCUMENT_CACHE, Record
from psdb_store.records.stubs import stub_of

type Superseded = tuple[int, int, int, Collection | None, Record | None, Record]
"""A committed effect: (log index, cluster time, wall time, collection, new, old version).

The collection is None after `MvccStore.release`.
"""
VERSION_OVERHEAD_BYTES: Final = 350
"""Memory per retained version in addition to its document: record, tombstone and queue slot."""
_STEPS_PER_ROW: Final = 4


class Pruning:
    """One pass over the oldest superseded versions.

    Attributes:
        count: The rows that it has visited.
        kept: The rows that replace those.
        freed_bytes: The difference between their sizes.
    """

    def __init__(self) -> None:
        self.count = self.freed_bytes = 0
        self.kept: list[Superseded] = []
        self._places: dict[Record | None, int] = {}  # of each row in `kept`, by its new version

    def visit(self, row: Superseded, view_times: list[int]) -> int:
        """Prune the next row, given the sorted times of the open views. Return the steps taken."""
        _, at, _, c, new, old = row
        self.count += 1
        needed: Record | None = None
        steps = _STEPS_PER_ROW
        if c is not None and bisect_left(view_times, old.at) < bisect_left(view_times, at):
            needed = old
        elif c is not None:
            if new is None or any(index.rejects_duplicates for index in c.secondary):
                steps += _STEPS_PER_ROW + len(old.raw) // BYTES_PER_STEP
                needed = stub_of(c, old) if _may_conflict(c, new, old) else None
            if needed is not old:
                self._unlink(c, new, old, needed)
        self.freed_bytes += len(old.raw) + VERSION_OVERHEAD_BYTES
        if needed is not None:
            self.freed_bytes -= len(needed.raw) + VERSION_OVERHEAD_BYTES
            self._places[new] = len(self.kept)
            self.kept.append(row if needed is old else (*row[:5], needed))
        return steps

    def _unlink(self, c: Collection, new: Record | None, old: Record, stub: Record | None) -> None:
        """Remove a version from its chain, or put its stub in its place."""
        if new is not None:
            new.prev = stub or old.prev
        elif stub is not None and old.rid in c.tombstones:
            c.tombstones[old.rid] = c.tombstones[old.rid][0], stub
        old.prev = None
        if old.is_decoded:
            DOCUMENT_CACHE.discard(old)
        if (place := self._places.pop(old, None)) is not None:
            earlier, successor = self.kept[place], stub or new
            self.kept[place], self._places[successor] = (*earlier[:4], successor, earlier[5]), place


def _may_conflict(c: Collection, new: Record | None, old: Record) -> bool:
    """Return whether a version had a unique key that an open transaction may not take."""
    return new is None or any(
        each.rejects_duplicates and removed_entries(each, new, old) for each in c.secondary
    )
