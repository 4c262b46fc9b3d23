"""Execution stages for count scans and distinct scans, which work on index keys."""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from typing import Final

from psdb_base.documents import paths
from psdb_base.documents.values import Document
from psdb_query.bounds.keys import component_ends
from psdb_query.bounds.ranges import PREFIX_END, KeyRanges
from psdb_query.filters.tree import GuardRule
from psdb_shardsvr.planning.distinct_values import values_at
from psdb_shardsvr.planning.stages.scanning import IndexScan, Stage, check_index, share_before
from psdb_store.indexes.index import Index
from psdb_store.records.record import Record
from psdb_store.records.states import State

_KEYS_PER_SEEK: Final = 12
"""Reading this many keys costs as much as a seek."""
_CHUNK_MAX: Final = 256


class CountKeys(IndexScan):
    """An index scan whose rows the caller only counts."""

    __slots__ = ()

    def examine_range_ends(self) -> None:
        """Count the step past the only range, which MongoDB reports even if no key follows."""
        if len(self._ranges.ranges) == 1:
            self.keys_examined += self.done
        else:
            super().examine_range_ends()


class DistinctKeys(Stage):
    """Returns one record for each distinct value of an index field.

    Args:
        collection: The source of the records.
        index: The index to scan.
        ranges: The key ranges.
        descending: The directions of the leading fields, up to and including the distinct field.
        guard: The shard filter. A value counts only if it accepts one of the value's documents.
        fetched: The field, if a document that has no value there must not represent a key.
    """

    __slots__ = (
        "_after",
        "_bound",
        "_chunk",
        "_collection",
        "_descending",
        "_fetched",
        "_guard",
        "_hits",
        "_index",
        "_ranges",
        "seeks",
    )

    def __init__(
        self,
        collection: State,
        index: Index,
        ranges: KeyRanges,
        descending: tuple[bool, ...],
        guard: GuardRule | None,
        fetched: str | None,
    ) -> None:
        super().__init__()
        self._collection = collection
        self._index = index
        self._ranges = ranges
        self._descending = descending
        self._guard = guard
        self._fetched = None if fetched is None else paths.split(fetched)
        self._after: tuple[bytes, int] | None = None
        self._chunk: list[tuple[bytes, int]] = []
        self.seeks = self._hits = 0
        self.done = not ranges.ranges
        self._bound = b"" if self.done else ranges.ranges[0][0]

    def pull(self, want: int) -> list[Record]:
        return self._collection.get_all(self.pull_ids(want))

    def pull_ids(self, want: int) -> list[int]:
        check_index(self._collection, self._index)
        found: list[int] = []
        self._chunk, self._hits = [], 0  # a write may have changed the index
        end = self.works + want
        while self.works < end and not self.done:
            entry = self._first(self._bound, self._ranges.ranges[-1][1])
            if entry is None:
                self.done = True
                break
            key, rid = entry
            is_inside, edge = self._ranges.ahead(key)
            if not is_inside:
                self._bound, self._after = edge, None
                continue
            if self._guard is None:
                found += self._firsts(entry, edge, end - self.works)
                continue
            record = self._collection.get(rid)
            if record is None or not self._represents_key(record):
                self._after = entry
                continue
            ends = component_ends(key, self._descending)
            self._bound, self._after = key[: ends[-1]] + PREFIX_END, None
            found.append(rid)
        self.advanced += len(found)
        return found

    def progress(self) -> float:
        return share_before(self._index, self._ranges, self._bound, self.works, reverse=False)

    def _represents_key(self, record: Record) -> bool:
        assert self._guard is not None
        if not self._guard.visible(self._collection, [record]):
            return False
        path = self._fetched
        return path is None or bool(values_at(record.document(), path, as_keys=False))

    def _firsts(self, entry: tuple[bytes, int], edge: bytes, more: int) -> list[int]:
        """Return the record ids for an entry and for up to `more` later values before `edge`."""
        chunk, descending, rids = self._chunk, self._descending, []
        at, end = bisect_left(chunk, entry), bisect_left(chunk, (edge,))
        is_whole = len(descending) == len(self._index.key_pattern) and self._index.kind == "btree"
        while True:
            key, rid = chunk[at]
            rids.append(rid)
            bound = (key if is_whole else key[: component_ends(key, descending)[-1]]) + PREFIX_END
            if (at := bisect_left(chunk, (bound,), at + 1)) >= end or len(rids) > more:
                break
        self._bound, self._after = bound, None
        self._count_hits(len(rids) - 1)
        self.works += len(rids) - 1
        self.seeks += len(rids) - 1
        return rids

    def _count_hits(self, count: int) -> None:
        self._hits += count
        self.keys_examined += count

    def _first(self, low: bytes, high: bytes) -> tuple[bytes, int] | None:
        """Seek within the latest chunk of keys, or read one. Chunks grow while runs are short."""
        self.works += 1
        self.seeks += 1
        if low >= high:
            return None
        chunk, after = self._chunk, self._after
        at = bisect_left(chunk, (low,)) if after is None else bisect_right(chunk, after)
        if at == len(chunk):
            limit = min(_KEYS_PER_SEEK * max(self._hits, 1), _CHUNK_MAX)
            chunk = self._collection.index_scan(self._index, low, high, after=after, limit=limit)
            self._chunk, self._hits, at = chunk, 0, 0
        if not chunk:
            return None
        self._count_hits(1)
        return chunk[at]

    def counters(self) -> Document:
        return {"keysExamined": self.keys_examined}
