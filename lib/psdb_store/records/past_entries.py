"""Index entries of old record versions, for index scans in read views.

Indexes contain exactly the entries of the latest versions. The additional entries of old versions
are computed when a view first scans an index, so writers and readers of the latest state pay
nothing for them (decision 0005).
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final

from sortedcontainers import SortedDict, SortedList

from psdb_base.errors import MongoError
from psdb_store.indexes.index import Index
from psdb_store.records.collection import Collection
from psdb_store.records.record import Record

if TYPE_CHECKING:
    from psdb_store.records.mvcc import MvccStore, TailEntry

_EMPTY: Final = SortedList()


class PastEntries:
    """For each index in use, the entries that old versions have and their successors lack.

    Entries from committed history are reference-counted and updated incrementally on each use.
    Entries from the uncommitted tail, which may be undone, are recomputed whenever the tail
    changes.
    """

    def __init__(self, versions: MvccStore) -> None:
        self._versions = versions
        self._kept: dict[int, tuple[Index, Collection, Any, list[int]]] = {}
        self._tail_cache: tuple[tuple[TailEntry, TailEntry, int], dict[int, list[bytes]]] | None = (
            None
        )

    def entries(self, c: Collection, index: Index) -> Any:
        """Return the old entries of an index as a sorted collection, possibly empty."""
        tree, uncommitted = self._committed(c, index), self._uncommitted(c, index)
        if not uncommitted:
            return tree
        return SortedList({*tree, *uncommitted})

    def _committed(self, c: Collection, index: Index) -> Any:
        if not self._versions.superseded:
            return _EMPTY
        if id(index) not in self._kept:
            self._kept[id(index)] = index, c, SortedDict(), [-1]
        _, _, tree, upto = self._kept[id(index)]
        newest = upto[0]
        for log_index, _, _, collection, new, old in reversed(self._versions.superseded):
            if log_index <= upto[0]:
                break
            newest = max(newest, log_index)
            if collection is c:
                for entry in _removed_entries(index, new, old):
                    tree[entry] = tree.get(entry, 0) + 1
        upto[0] = newest
        return tree

    def _uncommitted(self, c: Collection, index: Index) -> list[bytes]:
        """Return the old entries from the uncommitted tail, cached until the tail changes."""
        tail = self._versions.tail
        if not tail:
            self._tail_cache = None
            return []
        same = self._tail_cache is not None and all(
            a is b for a, b in zip(self._tail_cache[0], (tail[0], tail[-1], len(tail)), strict=True)
        )
        if self._tail_cache is None or not same:
            self._tail_cache = (tail[0], tail[-1], len(tail)), {}
        known = self._tail_cache[1]
        if id(index) not in known:
            known[id(index)] = [
                entry
                for _, new, old in self._versions.tail_of(c)
                if old is not None
                for entry in _removed_entries(index, new, old)
            ]
        return known[id(index)]

    def dropped(self, log_index: int, c: Collection, new: Record | None, old: Record) -> None:
        """Remove the entries of a version that is being discarded."""
        for index, collection, tree, upto in self._kept.values():
            if collection is c and log_index <= upto[0]:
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
        return index.keys_of(record.document())
    except MongoError:
        return []
