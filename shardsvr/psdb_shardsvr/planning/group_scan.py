"""The group scan: an ordered index scan that skips the middle of each group of equal keys.

It feeds a `$group` whose accumulators need only the first or last documents of a group. The result
is a subsequence of the full scan that contains those documents, so the `$group` runs unchanged and
any further document is harmless. The scan therefore seeks only past long runs of keys. It reads
short runs in growing chunks, which costs less than a seek for each.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Iterator
from functools import partial
from typing import Any, Final

from msgspec import Struct

from psdb_base.documents.values import Document
from psdb_base.scheduling.pausing import pausable
from psdb_query.bounds import intervals, keys
from psdb_query.bounds.ranges import PREFIX_END
from psdb_query.filters import tree
from psdb_shardsvr.planning import nodes
from psdb_shardsvr.planning.indexes import layout_of
from psdb_shardsvr.planning.query import Query
from psdb_shardsvr.planning.stages.scanning import IndexScan, Selector, Stage, rid_of_entry
from psdb_store.indexes.index import Index
from psdb_store.records.record import Record

RUN_MIN: Final = 4
"""A group is skipped once this many consecutive keys belong to it."""
_CHUNK_MAX: Final = 256
_SEEK_KEYS: Final = 32
"""A seek costs as much as passing this many records on as columns."""
_SAMPLED_SEEKS: Final = 64
_MISSES_MAX: Final = 2
"""After more consecutive samples of a shorter group, only runs of `_SEEK_KEYS` are skipped."""


class GroupEnds(Struct, frozen=True):
    """The documents that a `$group` needs of each group.

    Attributes:
        paths: The paths of the group key.
        first, last: How many documents are needed from each end.
    """

    paths: tuple[str, ...]
    first: int
    last: int


class GroupScan(nodes.Node, Struct, frozen=True):
    """Replaces a fetch from an index scan. `filter` is the fetch's, or None if it needs none."""

    scan: nodes.IndexScan
    filter: tree.Node | None
    ends: GroupEnds
    stage = "DISTINCT_SCAN"

    @property
    def index(self) -> Index:
        return self.scan.index

    @pausable
    def describe(self) -> Document:
        return self.scan.describe() | nodes.filter_field(self.filter) | {"isFetching": True}

    def open(self, query: Query) -> Stage:
        return _GroupScan(query, self)


def _has_prefix(prefix: bytes, pair: tuple[bytes, int]) -> bool:
    return pair[0].startswith(prefix)


class _GroupScan(Stage):
    __slots__ = ("_descending", "_forward", "_node", "_query", "_steps", "_wants_ids")

    def __init__(self, query: Query, node: GroupScan) -> None:
        super().__init__()
        self._query = query
        self._node = node
        names = list(node.scan.pattern)
        length = 1 + max(map(names.index, node.ends.paths), default=-1)
        columns = layout_of(node.scan.index).columns[:length]
        self._descending = tuple(column.descending for column in columns)
        self._forward = self._open(reverse=node.scan.reverse)
        self._steps = self._scan()
        self._wants_ids = False

    def progress(self) -> float:
        return self._forward.progress()

    @pausable
    def pull(self, want: int) -> list[Any]:
        found: list[Record] = []
        end = self.works + want
        while self.works < end and not self.done:
            records = next(self._steps, None)
            self.done = records is None
            found += records or ()
        self.advanced += len(found)
        return found

    def pull_ids(self, want: int) -> list[int] | None:
        if not self._is_unfiltered or self._node.ends.last:  # `_tail` keeps rows between pulls
            return None
        self._wants_ids = True
        try:
            return self.pull(want)
        finally:
            self._wants_ids = False

    @property
    def _is_unfiltered(self) -> bool:
        return self._node.filter is None and not self._node.index.multikey

    def counters(self) -> Document:
        return {"keysExamined": self.keys_examined, "docsExamined": self.docs_examined}

    @pausable
    def _scan(self) -> Iterator[list[Record]]:
        """Yield the matches of one chunk of keys at a time."""
        ends, scan = self._node.ends, self._forward
        size, group, matched, seeks, misses = RUN_MIN, None, 0, 0, 0
        while not scan.done:
            if not (pairs := self._read(scan, size)):
                yield []
                continue
            prefix = self._prefix(pairs[-1][0])
            start = bisect_left(pairs, True, key=partial(_has_prefix, prefix))
            records, run = self._matches(pairs[:start]), pairs[start:]
            group, matched = prefix, matched if prefix == group else 0
            if (
                len(run) < RUN_MIN
                or not self._is_one_group(prefix)
                or (misses > _MISSES_MAX and len(run) < _SEEK_KEYS)
            ):
                size = min(2 * size, _CHUNK_MAX)
                own = self._matches(run)
                matched += len(own)
                yield records + own
                continue
            while run and matched < ends.first:
                count = ends.first - matched
                own, last, run = self._matches(run[:count]), run[:count][-1], run[count:]
                records, matched = records + own, matched + len(own)
            yield records
            if matched < ends.first:
                size = min(2 * size, _CHUNK_MAX)
                continue
            if ends.last:
                yield from self._tail(prefix, run[0] if run else last, is_included=bool(run))
            scan.skip_prefix(prefix)
            seeks += 1
            if seeks % _SAMPLED_SEEKS == 0:
                is_short = self._node.index.count(prefix, prefix + PREFIX_END) < _SEEK_KEYS
                misses = misses + 1 if is_short else 0
            size = RUN_MIN

    @pausable
    def _tail(
        self, prefix: bytes, stop: tuple[bytes, int], *, is_included: bool
    ) -> Iterator[list[Record]]:
        """Yield the last matches of a group, from the entry `stop` on or after it."""
        reverse, wanted = self._node.scan.reverse, self._node.ends.last
        scan = self._open(reverse=not reverse)
        scan.narrow(prefix, prefix + PREFIX_END)
        found: list[Record] = []
        size = min(wanted, _CHUNK_MAX)
        while len(found) < wanted and not scan.done:
            pairs = self._read(scan, size)
            unread = [p for p in pairs if (is_included if p == stop else (p < stop) == reverse)]
            found += self._matches(unread)
            if len(unread) < len(pairs):
                break
            size = min(2 * size, _CHUNK_MAX)
            yield []
        yield found[::-1]

    def _open(self, *, reverse: bool) -> IndexScan:
        scan = self._node.scan
        return IndexScan(self._query.state, scan.index, scan.ranges, reverse=reverse)

    @pausable
    def _read(self, scan: IndexScan, size: int) -> list[tuple[bytes, int]]:
        before = scan.keys_examined
        pairs = scan.pull(size)
        self.keys_examined += scan.keys_examined - before
        self.works += size
        return pairs

    @pausable
    def _matches(self, pairs: list[tuple[bytes, int]]) -> list[Any]:
        query, rids = self._query, list(map(rid_of_entry, pairs))
        records: list[Any] = rids if self._wants_ids else query.state.get_all(rids)
        self.docs_examined += len(records)
        if self._is_unfiltered:
            return records
        return Selector(query, query.filter).select(records)

    def _prefix(self, key: bytes) -> bytes:
        return key[: keys.component_ends(key, self._descending)[-1]] if self._descending else b""

    def _is_one_group(self, prefix: bytes) -> bool:
        """Return whether all keys with a prefix belong to the same group.

        A compound group key distinguishes null from a missing field, unlike an index. The index
        may also have become multikey since planning.
        """
        if self._node.scan.index.multikey:
            return False
        is_compound = len(self._node.ends.paths) > 1
        return not is_compound or intervals.NULL_KEY not in keys.split(prefix, self._descending)
