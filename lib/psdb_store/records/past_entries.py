"""Index entries of versions that are not the latest.

Indexes hold the latest versions' entries, exactly. What old versions had beside them is worked out
when a view first reads through an index, so writers and readers of the present never look at it
(decision 0005).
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

_NONE: Final = SortedList()


class Past:
    """Index entries that old versions have and their successors have not, per index in use.

    Of what is committed they are kept, with the number of versions that have each, and brought up
    to date at each use; of the tail, which may be undone, they are worked out each time.
    """

    def __init__(self, versions: MvccStore) -> None:
        self._versions = versions
        self._kept: dict[int, tuple[Index, Collection, Any, list[int]]] = {}
        self._of_tail: tuple[tuple[TailEntry, TailEntry, int], dict[int, list[bytes]]] | None = None

    def entries(self, c: Collection, index: Index) -> Any:
        """Return a tree of entries, or an empty one."""
        tree, uncommitted = self._committed(c, index), self._uncommitted(c, index)
        if not uncommitted:
            return tree
        return SortedList({*tree, *uncommitted})

    def _committed(self, c: Collection, index: Index) -> Any:
        if not self._versions.superseded:
            return _NONE
        if id(index) not in self._kept:
            self._kept[id(index)] = index, c, SortedDict(), [-1]
        _, _, tree, upto = self._kept[id(index)]
        newest = upto[0]
        for log_index, _, _, where, new, old in reversed(self._versions.superseded):
            if log_index <= upto[0]:
                break
            newest = max(newest, log_index)
            if where is c:
                for entry in _lost(index, new, old):
                    tree[entry] = tree.get(entry, 0) + 1
        upto[0] = newest
        return tree

    def _uncommitted(self, c: Collection, index: Index) -> list[bytes]:
        """Work it out once for as long as the tail is the same."""
        tail = self._versions.tail
        if not tail:
            self._of_tail = None
            return []
        same = self._of_tail is not None and all(
            a is b for a, b in zip(self._of_tail[0], (tail[0], tail[-1], len(tail)), strict=True)
        )
        if self._of_tail is None or not same:
            self._of_tail = (tail[0], tail[-1], len(tail)), {}
        known = self._of_tail[1]
        if id(index) not in known:
            known[id(index)] = [
                entry
                for _, new, old in self._versions.tail_of(c)
                if old is not None
                for entry in _lost(index, new, old)
            ]
        return known[id(index)]

    def dropped(self, log_index: int, c: Collection, new: Record | None, old: Record) -> None:
        """Forget the entries of a version that is dropped."""
        for index, where, tree, upto in self._kept.values():
            if where is c and log_index <= upto[0]:
                for entry in _lost(index, new, old):
                    if tree[entry] > 1:
                        tree[entry] -= 1
                    else:
                        del tree[entry]

    def clear(self) -> None:
        """Forget everything: there are no old versions."""
        self._kept.clear()


def _lost(index: Index, new: Record | None, old: Record) -> list[bytes]:
    """Entries of a version that its successor has not."""
    tail = old.rid.to_bytes(8, "big")
    kept = dict.fromkeys(version_keys(index, new)) if new is not None else {}
    return [key + tail for key in version_keys(index, old) if key not in kept]


def version_keys(index: Index, record: Record) -> list[bytes]:
    """Keys of a version; a version that an index being built could not take has none."""
    try:
        return index.keys_of(record.document())
    except MongoError:
        return []
