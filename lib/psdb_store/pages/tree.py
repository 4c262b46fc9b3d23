"""A sorted set whose entries are on disk: a list of pages, each of which is a small `BTree`.

The list, with a fence key and a count for each page, is always in memory. It takes about 250 bytes
for each thousand entries, and makes range counts exact without a scan.

Reading and rewriting a page for each random key would make writes slow. As in a buffered tree, a
few changes to a page are therefore only appended to its list of *pending changes*. A read
applies them to the cached copy, and the page is rewritten once the list is long.

Invariant: `fences[n]` is greater than every entry of page n, and no entry of page n + 1 is less
than it. A page may already include some of its pending changes, which can be applied again.
"""

from __future__ import annotations

import struct
from array import array
from bisect import bisect_left, bisect_right
from collections import deque
from collections.abc import Callable, Iterable, Iterator
from itertools import chain, compress, filterfalse, repeat
from typing import Final

from msgspec import Struct

from psdb_base.errors import MongoError
from psdb_store.files.derived import DerivedFileError
from psdb_store.indexes.btree import ENTRY_OVERHEAD_BYTES, BTree
from psdb_store.pages.store import Page, PageStore

PAGE_LEAVES: Final = 16
"""The target size of a page. A page splits when it has twice as many leaves."""
_PAGE_BYTES_MAX: Final = 128 * 1024
_PENDING_BYTES_MAX: Final = 4096
_PAGE_OVERHEAD_BYTES: Final = 6 * 1024
_OUTLINE_BYTES_PER_PAGE: Final = 250
_CHANGES_AHEAD_MAX: Final = 2
"""A write removes entries and adds entries, once each, before it changes their records."""
_LENGTH: Final = struct.Struct("<h")
"""Precedes the entry of a pending change. It is negative for a removal."""

type TreeRebuilder = Callable[[DerivedFileError], Iterable[list[bytes]]]
"""Computes a tree's entries from the documents, in batches, after the given error."""


class Outline(Struct):
    """The part of a tree that is always in memory. Counts and size include the pending changes."""

    fences: list[bytes]
    counts: array[int]
    size_bytes: int
    pending: list[bytes]
    pages: list[Page]

    @staticmethod
    def lost(count: int) -> Outline:
        """Return the outline of a tree whose entries must all be recomputed."""
        return Outline([], array("I", [count]), 0, [b""], [Page()])


def _charge(tree: BTree | PagedTree, pages: int = 1) -> int:
    return tree.size_bytes + tree.count * ENTRY_OVERHEAD_BYTES + pages * _PAGE_OVERHEAD_BYTES


def _unpack(data: bytes) -> tuple[BTree, int]:
    block = BTree.frombytes(data)
    return block, _charge(block)


def _apply_pending(block: BTree, pending: bytes, at: int) -> None:
    is_present: dict[bytes, bool] = {}
    end, length_at, width = len(pending), _LENGTH.unpack_from, _LENGTH.size
    while at < end:
        (length,) = length_at(pending, at)
        start = at + width
        if length > 0:
            is_present[pending[start : (at := start + length)]] = True
        else:
            is_present[pending[start : (at := start - length)]] = False
    block.update(sorted(compress(is_present, is_present.values())))
    block.subtract(sorted(filterfalse(is_present.get, is_present)))


class PagedTree:
    """A sorted set of byte strings, with the interface of `BTree`."""

    def __init__(self, store: PageStore, source: TreeRebuilder, content: Outline | BTree) -> None:
        """Initialize from stored pages, or take over the leaves of a tree in memory."""
        self._store, self._source = store, source
        if isinstance(content, BTree):
            fences, blocks = content.split(PAGE_LEAVES)
            counts = array("I", [block.count for block in blocks])
            pages = [store.new_page(block, _charge(block)) for block in blocks]
            content = Outline(fences, counts, content.size_bytes, [b""] * len(pages), pages)
        self._fences, self._counts = content.fences, content.counts
        self._pending, self._pages = content.pending, content.pages
        self.count, self.size_bytes = sum(content.counts), content.size_bytes
        self._rebuilt_in = -1  # the epoch of the last rebuild
        self._latest: deque[tuple[list[bytes], int]] = deque(maxlen=_CHANGES_AHEAD_MAX)
        self._lost: set[bytes] = set()  # an entry of each page that has missed a change

    def outline(self) -> Outline:
        """Return the current state. `PageStore.begin_snapshot` keeps its pages from changing."""
        self._recover()
        self._latest.clear()
        fences, counts, pending = self._fences[:], self._counts[:], self._pending[:]
        return Outline(fences, counts, self.size_bytes, pending, self._pages[:])

    @property
    def pending_bytes(self) -> int:
        return sum(map(len, self._pending))

    @property
    def unpacked_bytes(self) -> int:
        """The memory that all pages would take in the cache."""
        return _charge(self, len(self._pages))

    @property
    def outline_bytes(self) -> int:
        """The memory that cannot be evicted."""
        return len(self._pages) * _OUTLINE_BYTES_PER_PAGE + self.pending_bytes

    # -- reading ---------------------------------------------------------------------------------

    def _block(self, number: int, *, is_current: bool = True) -> BTree:
        page = self._pages[number]
        try:
            block: BTree = self._store.content(page, _unpack)
        except DerivedFileError as error:
            return self._rebuild(error, number)
        if is_current and len(pending := self._pending[number]) > page.applied:
            if page.file is None:  # a snapshot may have yet to save it as it is
                page = self._pages[number] = self._store.writable(page)
                block = page.content
            _apply_pending(block, pending, page.applied)
            page.applied = len(pending)
            self._store.recharge(page, _charge(block))
        return block

    def _rebuild(self, error: DerivedFileError, needed: int) -> BTree:
        """Recompute all damaged pages in one scan, and return the content of page `needed`.

        A write may be in progress. If it changes the tree first, the records lack its changes, so
        the latest ones are applied again. If it changes the records first, the pages get its
        remaining changes early, so `_change` checks each entry until the next checkpoint.
        """
        numbers = [n for n, page in enumerate(self._pages) if n != needed and page.is_damaged]
        blocks = {number: BTree.for_page() for number in (*numbers, needed)}
        for entries, sign in chain(zip(self._source(error), repeat(1)), self._latest):
            for entry in entries:
                if (block := blocks.get(bisect_right(self._fences, entry))) is not None:
                    (block.update if sign > 0 else block.difference_update)((entry,))
        self._rebuilt_in = self._store.epoch
        for number, block in blocks.items():
            self._store.discard(self._pages[number])
            self._pages[number] = self._store.new_page(block, _charge(block))
            self._pending[number] = b""
            self._counts[number] = block.count
        self.count = sum(self._counts)
        return blocks[needed]

    def repair(self) -> None:
        """Rebuild the damaged pages, if there are any. This reads all pages."""
        for number, page in enumerate(self._pages):
            if page.is_damaged:
                self._store.discard(page)
                self._block(number)

    def _recover(self) -> None:
        """Rebuild the pages that have missed a change, whose counts are wrong until then."""
        for entry in sorted(self._lost):
            self._block(bisect_right(self._fences, entry))
        self._lost.clear()

    def __iter__(self) -> Iterator[bytes]:
        return self.irange(b"", None)

    def __contains__(self, entry: bytes) -> bool:
        return entry in self._block(bisect_right(self._fences, entry))

    def between(self, low: bytes, high: bytes) -> int:
        if high <= low:
            return 0
        if self._lost:
            self._recover()
        first, last = bisect_right(self._fences, low), bisect_right(self._fences, high)
        count = self._block(first).between(low, high)
        if last > first:
            count += self._block(last).between(low, high) + sum(self._counts[first + 1 : last])
        return count

    def irange(
        self,
        low: bytes,
        high: bytes | None,
        inclusive: tuple[bool, bool] = (True, True),
        reverse: bool = False,
    ) -> Iterator[bytes]:
        first = bisect_right(self._fences, low)
        last = len(self._fences) if high is None else bisect_right(self._fences, high)
        if first >= last:
            pending = self._pending[first]
            if pending and high is not None and high.startswith(low) and low not in pending:
                # No pending change has this prefix, so a uniqueness check need not apply them.
                block = self._block(first, is_current=False)
                return iter(list(block.irange(low, high, inclusive, reverse)))
            return self._block(first).irange(low, high, inclusive, reverse)
        numbers = range(last, first - 1, -1) if reverse else range(first, last + 1)
        return chain.from_iterable(
            self._block(number).irange(low, high, inclusive, reverse) for number in numbers
        )

    # -- writing ---------------------------------------------------------------------------------

    def update(self, entries: Iterable[bytes]) -> None:
        self.merge(sorted(entries))

    def merge(self, ordered: list[bytes]) -> None:
        self._change(ordered, 1, is_certain=False)

    def difference_update(self, entries: Iterable[bytes]) -> None:
        self._change(sorted(entries), -1, is_certain=False)

    def add_new(self, entries: Iterable[bytes]) -> None:
        """Add distinct entries that are known to be absent. This may not need their pages."""
        self._change(sorted(entries), 1, is_certain=True)

    def remove_present(self, entries: Iterable[bytes]) -> None:
        """Remove distinct entries that are known to be present. This may not need their pages."""
        self._change(sorted(entries), -1, is_certain=True)

    def _change(self, ordered: list[bytes], sign: int, *, is_certain: bool) -> None:
        fences, pending, at = self._fences, self._pending, 0
        if ordered:
            self._latest.append((ordered, sign))
        counts, total, pack = self._counts, len(ordered), _LENGTH.pack
        is_certain = is_certain and self._rebuilt_in != self._store.epoch
        while at < total:
            start, number = at, bisect_right(fences, entry := ordered[at])
            at = bisect_left(ordered, fences[number], at + 1) if number < len(fences) else total
            added = sign * (at - start)
            size = len(entry) if added == sign else sum(map(len, ordered[start:at]))
            is_emptied = counts[number] + added <= 0  # such a page must be removed
            if not is_certain or is_emptied or len(pending[number]) + size > _PENDING_BYTES_MAX:
                self._rewrite(number, ordered[start:at], sign)
                is_certain = is_certain and self._rebuilt_in != self._store.epoch
                continue
            if added == sign:  # random keys rarely share a page
                pending[number] += pack(sign * size) + entry
            else:
                pending[number] += b"".join([pack(sign * len(e)) + e for e in ordered[start:at]])
            counts[number] += added
            self.count += added
            self.size_bytes += sign * size

    def _rewrite(self, number: int, ordered: list[bytes], sign: int) -> None:
        """Make a page dirty, and add or remove entries. This cannot fail: an undo depends on it."""
        try:
            self._block(number)
        except MongoError:  # the data file is damaged as well; reads of this page will report that
            if ordered:
                self._lost.add(ordered[0])
                self._pages[number] = Page()  # the stored one is outdated, should it reappear
            return
        page = self._pages[number] = self._store.writable(self._pages[number])
        block: BTree = page.content
        size_bytes = block.size_bytes
        if sign > 0:
            block.merge(ordered)
        else:
            block.subtract(ordered)
        self.count += block.count - self._counts[number]
        self.size_bytes += block.size_bytes - size_bytes
        self._counts[number], self._pending[number] = block.count, b""
        page.applied = 0
        self._store.recharge(page, _charge(block))
        if not block.count and self._fences and not self._lost:
            self._store.discard(page)
            del self._pages[number], self._counts[number], self._pending[number]
            del self._fences[max(0, number - 1)]
        elif block.leaf_count >= 2 * PAGE_LEAVES or block.size_bytes > _PAGE_BYTES_MAX:
            self._split(number, block)

    def _split(self, number: int, block: BTree) -> None:
        if block.leaf_count > 1:
            fences, blocks = block.split(min(PAGE_LEAVES, block.leaf_count // 2))
            self._store.discard(self._pages[number])
            place = slice(number, number + 1)
            self._pages[place] = [self._store.new_page(part, _charge(part)) for part in blocks]
            self._counts[place] = array("I", [part.count for part in blocks])
            self._pending[place] = [b""] * len(blocks)
            self._fences[number:number] = fences

    def absorb(self, bytes_min: int) -> Iterator[None]:
        """Rewrite the pages with at least this much pending. The tree may change at each yield."""
        for number in reversed(range(len(self._pages))):
            if number < len(self._pages) and len(self._pending[number]) >= bytes_min:
                self._rewrite(number, [], 1)
                yield
