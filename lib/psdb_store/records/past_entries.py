"""Index entries of old record versions, for index scans in read views.

Indexes contain exactly the entries of the latest versions. The additional entries of old versions
are computed when a view first scans an index, so writers and readers of the latest state pay
nothing for them (decision 0005).
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final

from sortedcontainers import SortedDict, SortedList

from psdb_base.errors import MongoError
from psdb_base.limits import YIELD_DOCUMENTS
from psdb_base.scheduling.pausing import pace, pausable, uninterrupted
from psdb_store.indexes.index import Index
from psdb_store.records.collection import Collection
from psdb_store.records.record import Record

if TYPE_CHECKING:
    from psdb_store.records.mvcc import MvccStore, TailEntry

_STEPS_PER_VERSION: Final = 20


class PastEntries:
    """For each index in use, the entries that old versions have and their successors lack.

    Entries from committed history are reference-counted and updated incrementally on each use.
    Entries from the uncommitted tail, which may be undone, are recomputed whenever the tail
    changes.
    """

    def __init__(self, versions: MvccStore) -> None:
        self._versions = versions
        self._kept: dict[int, tuple[Index, Collection, Any, list[int]]] = {}
        self._tail_cache: tuple[tuple[TailEntry, TailEntry, int], dict[int, Any]] | None = None

    @pausable
    def entries(self, c: Collection, index: Index) -> list[Any]:
        """Return the old entries of an index, as up to two sorted collections that may overlap."""
        committed = self._committed(c, index)
        return [tree for tree in (committed, self._uncommitted(c, index)) if tree]

    @pausable
    def _committed(self, c: Collection, index: Index) -> Any:
        versions = self._versions
        superseded = versions.superseded
        while superseded:
            if id(index) not in self._kept:
                self._kept[id(index)] = index, c, SortedDict(), [0]
            _, _, tree, counted = self._kept[id(index)]
            start = max(0, counted[0] - versions.discarded)
            end = min(start + YIELD_DOCUMENTS, len(superseded))
            for at in range(start, end):
                *_, collection, new, old = superseded[at]
                if collection is c:
                    for entry in _removed_entries(index, new, old):
                        tree[entry] = tree.get(entry, 0) + 1
            counted[0] = versions.discarded + end
            if end == len(superseded):
                return tree
            # The state is consistent here, and is read again afterward.
            pace(_STEPS_PER_VERSION * (end - start))
        return None

    def _uncommitted(self, c: Collection, index: Index) -> Any:
        """Return the old entries from the uncommitted tail, cached until the tail changes."""
        tail = self._versions.tail
        if not tail:
            self._tail_cache = None
            return None
        same = self._tail_cache is not None and all(
            a is b for a, b in zip(self._tail_cache[0], (tail[0], tail[-1], len(tail)), strict=True)
        )
        if self._tail_cache is None or not same:
            self._tail_cache = (tail[0], tail[-1], len(tail)), {}
        known = self._tail_cache[1]
        if id(index) not in known:
            known[id(index)] = SortedList(
                entry
                for _, new, old in self._versions.tail_of(c)
                if old is not None
                for entry in _removed_entries(index, new, old)
            )
        return known[id(index)]

    def dropped(self, number: int, c: Collection, new: Record | None, old: Record) -> None:
        """Remove the entries of a version that is being discarded after `number` others."""
        for index, collection, tree, counted in self._kept.values():
            if collection is c and number < counted[0]:
                for entry in _removed_entries(index, new, old):
                    if tree[entry] > 1:
                        tree[entry] -= 1
                    else:
                        del tree[entry]

    def clear(self) -> None:
        """Remove all entries, because no old versions remain."""
        self._kept.clear()


def _removed_entries(index: Index, new: Record | None, old: Record) -> list[bytes]:
    """Return the entries of a version that its successor lacks."""
    tail = old.rid.to_bytes(8, "big")
    kept = dict.fromkeys(version_keys(index, new)) if new is not None else {}
    return [key + tail for key in version_keys(index, old) if key not in kept]


def version_keys(index: Index, record: Record) -> list[bytes]:
    """Return a version's keys; none if it cannot be indexed, which an index build allows."""
    try:
        return uninterrupted(lambda: index.keys_of(record.document()))
    except MongoError:
        return []
