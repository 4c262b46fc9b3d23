"""An index tree with a large change that is already visible, but is merged in slices.

Inserting a million entries takes seconds, and a write must become visible at once. The entries to
add and to remove are therefore kept in two more trees, which reads combine with the main one until
they have been moved into it.

Invariant: no entry of `added` is in `base`, and every entry of `removed` is. During an index build
the latter may not hold yet, which affects only the counts.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from heapq import merge
from itertools import chain, filterfalse, islice
from typing import Final

from psdb_store.indexes.btree import BTree
from psdb_store.pages.tree import PagedTree

MERGE_ENTRIES: Final = 4096
"""The number of entries that are merged without a pause."""
_READ_ENTRIES: Final = 256


class MergingTree:
    """The set `base - removed + added`, with the interface of `BTree`."""

    def __init__(self, base: Tree, removed: BTree, added: BTree) -> None:
        self._base = base
        self._removed = removed
        self._added = added

    def merge_slice(self) -> Tree:
        """Move some entries into the base, and return the tree to use from now on."""
        if isinstance(self._base, MergingTree):
            self._base = self._base.merge_slice()
        elif self._removed.count:
            self._base.difference_update(self._removed.pop_last(MERGE_ENTRIES))
        else:
            self._base.merge(self._added.pop_last(MERGE_ENTRIES))
        return self if self._removed.count or self._added.count else self._base

    def base_entries(self, visible: Iterable[list[bytes]]) -> Iterable[list[bytes]]:
        """Return the entries of the innermost base, given those of the whole set, in batches."""
        kept = (list(filterfalse(self._added.__contains__, batch)) for batch in visible)
        entries = chain(kept, [list(self._removed)])
        return self._base.base_entries(entries) if isinstance(self._base, MergingTree) else entries

    @property
    def count(self) -> int:
        return self._base.count - self._removed.count + self._added.count

    @property
    def size_bytes(self) -> int:
        return self._base.size_bytes - self._removed.size_bytes + self._added.size_bytes

    def __iter__(self) -> Iterator[bytes]:
        return self.irange(b"", None)

    def __contains__(self, entry: bytes) -> bool:
        return entry in self._added or (entry in self._base and entry not in self._removed)

    def between(self, low: bytes, high: bytes) -> int:
        kept = self._base.between(low, high) - self._removed.between(low, high)
        return kept + self._added.between(low, high)

    def irange(
        self,
        low: bytes,
        high: bytes | None,
        inclusive: tuple[bool, bool] = (True, True),
        reverse: bool = False,
    ) -> Iterator[bytes]:
        kept = self._without_removed(self._base.irange(low, high, inclusive, reverse))
        return merge(kept, self._added.irange(low, high, inclusive, reverse), reverse=reverse)

    def _without_removed(self, entries: Iterator[bytes]) -> Iterator[bytes]:
        size = 1  # most scans need only a few entries
        while batch := list(islice(entries, size)):
            removed = set(self._removed.irange(*sorted((batch[0], batch[-1]))))  # type: ignore[arg-type]
            yield from filterfalse(removed.__contains__, batch)
            size = min(4 * size, _READ_ENTRIES)

    def update(self, entries: Iterable[bytes]) -> None:
        self._base.update(self._supersede(entries))

    def merge(self, ordered: list[bytes]) -> None:
        self._base.merge(self._supersede(ordered))

    def difference_update(self, entries: Iterable[bytes]) -> None:
        self._base.difference_update(self._supersede(entries))

    def _supersede(self, entries: Iterable[bytes]) -> list[bytes]:
        """Drop the pending changes to entries that a later write is about to change in the base."""
        entries = list(entries)
        self._removed.difference_update(entries)
        self._added.difference_update(entries)
        return entries


type Tree = BTree | PagedTree | MergingTree
