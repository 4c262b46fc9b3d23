"""Index entries of old record versions, for index scans in read views.

Indexes contain exactly the entries of the latest versions. The additional entries of old versions
are computed when a view first scans an index, so writers and readers of the latest state pay
nothing for them (decision 0005). Versions that were superseded before the oldest open view are
skipped, so a short transaction pays for the writes that it overlaps, not for the whole history.
"""

from __future__ import annotations

from bisect import bisect_right
from operator import itemgetter
from typing import TYPE_CHECKING, Any, Final

from msgspec import Struct
from sortedcontainers import SortedDict, SortedList

from psdb_base.documents.values import Document
from psdb_base.errors import MongoError
from psdb_base.limits import YIELD_BYTES, YIELD_DOCUMENTS
from psdb_base.scheduling.pausing import pace, pausable, uninterrupted
from psdb_store.indexes.index import Index, indexed_fields
from psdb_store.records.collection import Collection
from psdb_store.records.record import Record

if TYPE_CHECKING:
    from psdb_store.records.mvcc import MvccStore, TailEntry

_STEPS_PER_VERSION: Final = 20
_TIME: Final = itemgetter(1)


class _Kept(Struct):
    """An index's entries with their reference counts, from the first `counted` versions.

    Attributes:
        since: The time of the last skipped version. The entries serve no earlier view.
        may_skip: False once such a view has come, so that the next ones do not start over too.
    """

    index: Index
    tree: Any
    counted: int = 0
    since: int = 0
    may_skip: bool = True


class PastEntries:
    """For each index in use, the entries that old versions have and their successors lack.

    Entries from committed history are reference-counted and updated incrementally on each use.
    Entries from the uncommitted tail, which may be undone, are recomputed whenever the tail
    changes.
    """

    def __init__(self, versions: MvccStore) -> None:
        self._versions = versions
        self._kept: dict[int, _Kept] = {}
        self._added: dict[int, list[tuple[Any, bytes]]] = {}
        self._tail_cache: tuple[tuple[TailEntry, TailEntry, int], dict[int, Any]] | None = None

    @pausable
    def entries(self, c: Collection, index: Index, at: int) -> list[Any]:
        """Return up to two sorted collections, which may overlap, with the old entries of an index.

        They include all that a view at time `at` can see. Nothing is computed for a collection that
        has not changed since then.
        """
        versions, trees = self._versions, []
        if versions.superseded_at.get(id(c), 0) > at and (tree := self._committed(c, index, at)):
            trees.append(tree)
        if not versions.tail:
            self._tail_cache = None
        elif versions.tail[-1].at > at and (tree := self._uncommitted(c, index)):
            trees.append(tree)
        return trees

    def is_behind(self, c: Collection, index: Index, at: int) -> bool:
        """Return whether `entries` has too much work for a caller that cannot pause."""
        versions = self._versions
        if versions.tail_bytes > YIELD_BYTES:
            return True
        if versions.superseded_at.get(id(c), 0) <= at:
            return False
        counted = max(0, self._kept_for(index, at).counted - versions.discarded)
        return len(versions.superseded) - counted > YIELD_DOCUMENTS

    def _kept_for(self, index: Index, at: int) -> _Kept:
        """Return the entries to extend for an open view at time `at`."""
        versions, kept = self._versions, self._kept.get(id(index))
        if kept is None or at < kept.since:
            kept = self._kept[id(index)] = _Kept(index, SortedDict(), may_skip=kept is None)
        superseded, start = versions.superseded, max(0, kept.counted - versions.discarded)
        if kept.may_skip and start < len(superseded):
            end = bisect_right(superseded, versions.oldest_viewed(), start, key=_TIME)
            if end > start:  # no open view needs the entries so far either
                kept.tree, kept.counted = SortedDict(), versions.discarded + end
                kept.since = _TIME(superseded[end - 1])
        return kept

    @pausable
    def _committed(self, c: Collection, index: Index, view_at: int) -> Any:
        versions = self._versions
        superseded = versions.superseded
        while superseded:
            kept, first = self._kept_for(index, view_at), versions.discarded
            tree, start = kept.tree, max(0, kept.counted - first)
            end = min(start + YIELD_DOCUMENTS, len(superseded))
            for at in range(start, end):
                _, _, _, collection, new, old = superseded[at]
                if collection is c:
                    for entry in removed_entries(index, new, old):
                        tree[entry] = tree.get(entry, 0) + 1
                        self._added.setdefault(first + at, []).append((tree, entry))
            kept.counted = first + end
            if end == len(superseded):
                return tree
            # The state is consistent here, and is read again afterward.
            pace(_STEPS_PER_VERSION * (end - start))
        return None

    def _uncommitted(self, c: Collection, index: Index) -> Any:
        """Return the old entries from the uncommitted tail, cached until the tail changes."""
        tail = self._versions.tail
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
                for entry in removed_entries(index, new, old)
            )
        return known[id(index)]

    def dropped(self, number: int) -> None:
        """Remove the entries of a version that is being discarded after `number` others."""
        for tree, entry in self._added.pop(number, ()):
            if tree[entry] > 1:
                tree[entry] -= 1
            else:
                del tree[entry]

    def forget(self, c: Collection) -> None:
        """Release the indexes of a dropped collection."""
        for index in c.indexes.values():
            self._kept.pop(id(index), None)

    def clear(self) -> None:
        """Remove all entries, because no old versions remain or their places have changed."""
        self._kept.clear()
        self._added.clear()
        if not self._versions.tail:
            self._tail_cache = None


def removed_entries(index: Index, new: Record | None, old: Record) -> list[bytes]:
    """Return the entries of a version that its successor lacks."""
    if new is not None and uninterrupted(
        lambda: index.has_same_keys(old.document(), new.document())
    ):
        return []
    tail = old.rid.to_bytes(8, "big")
    kept = dict.fromkeys(version_keys(index, new)) if new is not None else {}
    return [key + tail for key in version_keys(index, old) if key not in kept]


@pausable
def keyed_part(index: Index, record: Record) -> Document:
    """Return a version's document, with at least the fields on which an index depends."""
    fields = indexed_fields((index,))
    return record.document() if fields is None else record.excerpt(fields)


def version_keys(index: Index, record: Record) -> list[bytes]:
    """Return a version's keys; none if it cannot be indexed, which an index build allows."""
    try:
        return uninterrupted(lambda: index.keys_of(keyed_part(index, record)))
    except MongoError:
        return []
