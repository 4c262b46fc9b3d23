"""The sorted set of an index's entries: a two-level B+ tree with packed leaves.

A `bytes` object and its list slot take three times the size of a typical entry, so each leaf is
stored as one MessagePack buffer, which is decoded by one C call. Only two kinds of leaves are
lists: recently written ones, and those with long keys, where packing saves little and copies a lot.

Invariant: `_fences[n]` is greater than every entry of leaf n, and no entry of leaf n + 1 is less
than it.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections import deque
from collections.abc import Callable, Iterable, Iterator
from functools import partial
from heapq import merge
from itertools import chain, groupby, islice
from operator import itemgetter
from typing import Final

from msgspec import msgpack

LEAF_ENTRIES: Final = 32
"""The target size of a leaf. A leaf splits when it reaches twice this size."""
OPEN_LEAVES: Final = 1024
RUN_ENTRIES: Final = 16_384
ENTRY_OVERHEAD_BYTES: Final = 6
"""The overhead per entry: a length prefix and a share of the leaf."""
_PACKED_BYTES_MAX: Final = 8192
_RUNS_BYTES_MAX: Final = 8 * 1024 * 1024
"""`EntrySorter` spills what it collects beyond this size."""
_SPILLED_LEAVES: Final = 16
_encode: Final = msgpack.Encoder().encode
_decode: Final = msgpack.Decoder(list[bytes]).decode
type _Page = tuple[list[bytes | list[bytes]], list[bytes], bytearray, int]
_decode_page: Final = msgpack.Decoder(_Page).decode


def _packed(entries: list[bytes]) -> bytes | list[bytes]:
    data = _encode(entries)
    return entries if len(data) > _PACKED_BYTES_MAX else b"%b" % data  # copy to drop spare capacity


class BTree:
    """A sorted set of byte strings. The read methods follow `SortedList`."""

    __slots__ = ("_fences", "_leaves", "_open_max", "_opened", "_sizes", "count", "size_bytes")

    def __init__(self, ordered: list[bytes]) -> None:
        """Initialize from sorted entries, which may contain duplicates."""
        self._leaves: list[bytes | list[bytes]] = [_packed([])]
        self._fences: list[bytes] = []
        self._sizes = bytearray(1)
        self._opened: deque[list[bytes]] = deque()
        self._open_max = OPEN_LEAVES
        self.count = self.size_bytes = 0
        if ordered:
            self._replace(0, ordered)

    # -- as a page of a `PagedTree` ----------------------------------------------------------------

    @staticmethod
    def for_page(parts: _Page | None = None) -> BTree:
        """Return a tree that keeps only one leaf unpacked, from its leaves, fences and sizes."""
        tree = BTree.__new__(BTree)
        tree._adopt(parts or ([_packed([])], [], bytearray(1), 0))  # noqa: SLF001
        return tree

    def _adopt(self, parts: _Page) -> None:
        self._leaves, self._fences, self._sizes, self.size_bytes = parts
        self._opened, self._open_max, self.count = deque(), 1, sum(self._sizes)

    @staticmethod
    def frombytes(data: bytes) -> BTree:
        return BTree.for_page(_decode_page(data))

    def tobytes(self) -> bytes:
        return _encode((self._closed_leaves(), self._fences, self._sizes, self.size_bytes))

    def _closed_leaves(self) -> list[bytes | list[bytes]]:
        return [_packed(leaf[:]) if isinstance(leaf, list) else leaf for leaf in self._leaves]

    def __copy__(self) -> BTree:
        parts = self._closed_leaves(), self._fences[:], self._sizes[:], self.size_bytes
        return BTree.for_page(parts)

    @property
    def leaf_count(self) -> int:
        return len(self._leaves)

    def split(self, leaves: int) -> tuple[list[bytes], list[BTree]]:
        """Return the fences and the pages that result from cutting it every so many leaves."""
        closed, pages = self._closed_leaves(), []
        starts = range(0, max(1, len(closed) - leaves // 2), leaves)
        left = self.size_bytes
        for start, end in zip(starts, [*starts[1:], len(closed)], strict=True):
            entries = chain.from_iterable(map(self._read, range(start, end)))
            size = left if end == len(closed) else sum(map(len, entries))
            left -= size
            fences, sizes = self._fences[start : end - 1], self._sizes[start:end]
            pages.append(BTree.for_page((closed[start:end], fences, sizes, size)))
        return [self._fences[start - 1] for start in starts[1:]], pages

    # -- as a set ----------------------------------------------------------------------------------

    def _replace(self, number: int, ordered: list[bytes]) -> None:
        """Replace a leaf with new leaves built from a non-empty sorted list."""
        leaves, fences, sizes = [], [], bytearray()
        # Make a single pass: sorted entries are scattered in memory, so each access is a cache
        # miss.
        distinct = map(itemgetter(0), groupby(ordered))
        while leaf := list(islice(distinct, LEAF_ENTRIES)):
            fences.append(b"%b" % leaf[0])  # copy, or a few survivors would pin all the arenas
            leaves.append(_packed(leaf))
            sizes.append(len(leaf))
            self.size_bytes += sum(map(len, leaf))
        old = self._read(number)
        self.count += sum(sizes) - len(old)
        self.size_bytes -= sum(map(len, old))
        old.clear()  # `_opened` may still refer to it
        self._leaves[number : number + 1], self._sizes[number : number + 1] = leaves, sizes
        self._fences[number:number] = fences[1:]

    def copy(self) -> BTree:
        """Return an independent tree. The packed leaves are immutable, so they are shared."""
        tree = BTree([])
        tree._leaves = [leaf[:] for leaf in self._leaves]
        tree._fences, tree._sizes = self._fences[:], self._sizes[:]
        tree.count, tree.size_bytes = self.count, self.size_bytes
        return tree

    def _read(self, number: int) -> list[bytes]:
        leaf = self._leaves[number]
        return leaf if isinstance(leaf, list) else _decode(leaf)

    def __iter__(self) -> Iterator[bytes]:
        return self.irange(b"", None)

    def __contains__(self, entry: bytes) -> bool:
        return entry in self._read(bisect_right(self._fences, entry))

    def between(self, low: bytes, high: bytes) -> int:
        """Count the entries in the range [low, high)."""
        if high <= low:
            return 0
        first, last = bisect_right(self._fences, low), bisect_right(self._fences, high)
        before = bisect_left(self._read(first), low)
        return sum(self._sizes[first:last]) - before + bisect_left(self._read(last), high)

    def irange(
        self,
        low: bytes,
        high: bytes | None,
        inclusive: tuple[bool, bool] = (True, True),
        reverse: bool = False,
    ) -> Iterator[bytes]:
        """Iterate over a range; `high=None` is unbounded. The set must not change meanwhile."""
        if not inclusive[0]:
            low += b"\0"
        if high is not None and inclusive[1]:
            high += b"\0"
        last = len(self._fences) if high is None else bisect_left(self._fences, high)
        first = bisect_right(self._fences, low)
        if first >= last:
            return iter(self._within(low, high, reverse, first))
        numbers = range(last, first - 1, -1) if reverse else range(first, last + 1)
        return chain.from_iterable(map(partial(self._within, low, high, reverse), numbers))

    def _within(self, low: bytes, high: bytes | None, reverse: bool, number: int) -> list[bytes]:
        """Return the entries of a leaf in the range [low, high)."""
        leaf = self._leaves[number]
        if not isinstance(leaf, list):
            leaf = _decode(leaf)
        part = leaf[bisect_left(leaf, low) : None if high is None else bisect_left(leaf, high)]
        return part[::-1] if reverse else part

    def update(self, entries: Iterable[bytes], *, repacks: bool = False) -> None:
        """Add entries, ignoring those already present.

        `repacks` closes a leaf at once, while it is in the processor's cache. That is cheaper if
        the leaf would not be written again before it is closed anyway.
        """
        fences, leaves, sizes, last = self._fences, self._leaves, self._sizes, -1
        for entry in entries:
            number = bisect_right(fences, entry)
            leaf = leaves[number]
            if not isinstance(leaf, list):
                stays_closed = repacks and number != last and sizes[number] < 2 * LEAF_ENTRIES - 1
                leaf, last = _decode(leaf) if stays_closed else self._open(number), number
            at = bisect_right(leaf, entry)
            if at and leaf[at - 1] == entry:
                continue
            leaf.insert(at, entry)
            self.count += 1
            self.size_bytes += len(entry)
            sizes[number] = len(leaf)
            if leaf is not leaves[number]:
                leaves[number] = _packed(leaf)
            elif len(leaf) == 2 * LEAF_ENTRIES:
                # The upper half stays unpacked, because most keys are inserted in ascending order.
                leaves.insert(number, _packed(leaf[:LEAF_ENTRIES]))
                del leaf[:LEAF_ENTRIES]
                fences.insert(number, leaf[0])
                sizes[number : number + 1] = LEAF_ENTRIES, LEAF_ENTRIES

    def add_new(self, entries: Iterable[bytes]) -> None:
        self.merge(sorted(entries))

    def remove_present(self, entries: Iterable[bytes]) -> None:
        self.difference_update(entries)

    def merge(self, ordered: list[bytes]) -> None:
        """Add sorted entries like `update`, rebuilding a leaf that receives many in one step."""
        fences, at = self._fences, 0
        is_scattered = len(ordered) > LEAF_ENTRIES and len(fences) > max(len(ordered), OPEN_LEAVES)
        while at < len(ordered):
            number = bisect_right(fences, ordered[at])
            end = bisect_left(ordered, fences[number], at) if number < len(fences) else len(ordered)
            if end - at > LEAF_ENTRIES:
                self._replace(number, sorted(self._read(number) + ordered[at:end]))
            else:
                end = at + LEAF_ENTRIES
                self.update(ordered[at:end], repacks=is_scattered)
            at = end

    def difference_update(self, entries: Iterable[bytes]) -> None:
        """Remove entries, ignoring those not present."""
        fences, leaves, sizes = self._fences, self._leaves, self._sizes
        for entry in entries:
            number = bisect_right(fences, entry)
            leaf = leaves[number]
            if not isinstance(leaf, list):
                leaf = self._open(number)
            at = bisect_left(leaf, entry)
            if at == len(leaf) or leaf[at] != entry:
                continue
            del leaf[at]
            self.count -= 1
            self.size_bytes -= len(entry)
            sizes[number] -= 1
            if not leaf and fences:
                del leaves[number], sizes[number], fences[max(0, number - 1)]

    def subtract(self, ordered: list[bytes]) -> None:
        """Remove sorted entries like `difference_update`, with one step for each leaf."""
        fences, leaves, sizes, at = self._fences, self._leaves, self._sizes, 0
        while at < len(ordered):
            number = bisect_right(fences, ordered[at])
            end = bisect_left(ordered, fences[number], at) if number < len(fences) else len(ordered)
            leaf, part, at = self._read(number), ordered[at:end], end
            first = bisect_left(leaf, part[0])
            if leaf[first : first + len(part)] == part:
                del leaf[first : first + len(part)]
                self.size_bytes -= sum(map(len, part))
            else:
                for entry in part:
                    first = bisect_left(leaf, entry, first)
                    if first < len(leaf) and leaf[first] == entry:
                        del leaf[first]
                        self.size_bytes -= len(entry)
            self.count -= sizes[number] - len(leaf)
            sizes[number] = len(leaf)
            if not leaf and fences:
                del leaves[number], sizes[number], fences[max(0, number - 1)]
            elif leaf is not leaves[number]:
                leaves[number] = _packed(leaf)

    def pop_last(self, count: int) -> list[bytes]:
        """Remove and return about `count` of the greatest entries, in order."""
        first = max(0, len(self._leaves) - 1 - count // LEAF_ENTRIES)
        leaves = list(map(self._read, range(first, len(self._leaves))))
        entries = list(chain.from_iterable(leaves))
        for leaf in leaves:
            leaf.clear()  # `_opened` may still refer to it
        del self._leaves[first:], self._sizes[first:], self._fences[max(0, first - 1) :]
        if not first:
            self._leaves, self._sizes = [_packed([])], bytearray(1)
        self.count -= len(entries)
        self.size_bytes -= sum(map(len, entries))
        return entries

    def _open(self, number: int) -> list[bytes]:
        """Unpack a leaf for writing. At the limit, repack the leaf that was unpacked first."""
        if len(self._opened) >= self._open_max and (oldest := self._opened.popleft()):
            self._leaves[bisect_right(self._fences, oldest[0])] = _packed(oldest)
        leaf = self._leaves[number] = self._read(number)
        self._opened.append(leaf)
        return leaf


class EntrySorter:
    """An incremental merge sort: collects entries in sorted runs, so that no step takes long.

    Args:
        spill: Moves bytes out of memory, and returns a function that reads them back.
    """

    def __init__(self, spill: Callable[[bytes], Callable[[], bytes]] | None = None) -> None:
        self._runs: list[Iterator[list[bytes]]] = []
        self._latest: list[bytes] = []
        self._spill, self._size_bytes = spill, 0

    def extend(self, entries: list[bytes]) -> None:
        self._latest += entries
        if len(self._latest) >= RUN_ENTRIES:
            self._end_run()

    def _end_run(self) -> None:
        run, self._latest = sorted(self._latest), []
        leaves = list(map(_encode, _batches(run, LEAF_ENTRIES)))
        self._size_bytes += sum(map(len, leaves))
        if self._spill is None or self._size_bytes <= _RUNS_BYTES_MAX:
            self._runs.append(_drained(deque(leaves)))
        else:
            readers = [self._spill(_encode(part)) for part in _batches(leaves, _SPILLED_LEAVES)]
            self._runs.append(_decode(leaf) for read in readers for leaf in _decode(read()))

    def drain(self, size: int) -> Iterator[list[bytes]]:
        """Yield sorted batches of at most `size` entries, freeing memory along the way."""
        if not self._runs:
            entries, self._latest = sorted(self._latest), []
            yield from _batches(entries, size)
            return
        self._end_run()
        # Merge whole leaves by their first entry in Python, and leave the ordering of individual
        # entries to `list.sort` in C.
        leaves = merge(*self._runs)
        pool: list[bytes] = []
        while batch := list(islice(leaves, len(self._runs) + size // LEAF_ENTRIES)):
            pool += chain.from_iterable(batch)
            pool.sort()
            end = bisect_left(pool, batch[-1][0])  # no later leaf has a smaller entry
            yield from _batches(pool[:end], size)
            del pool[:end]
        yield from _batches(pool, size)


def _batches(entries: list[bytes], size: int) -> Iterator[list[bytes]]:
    return (entries[at : at + size] for at in range(0, len(entries), size))


def _drained(run: deque[bytes]) -> Iterator[list[bytes]]:
    return (_decode(run.popleft()) for _ in range(len(run)))
