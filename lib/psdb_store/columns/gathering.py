"""Cached columns for records that an index has selected, in any order.

The first batches of such a plan are read from their own bytes, which shows what columns the query
needs. Once enough records have come, or are expected, those columns are taken from the cache for
the whole range of record ids. Each later batch then only gathers its rows from them.

Loading a range costs time in proportion to its size, so the selected records pay for it: each
earns the loading of a few others. A selective query therefore never reads a large range.

The ranges of all queries share one bound, because an idle cursor keeps its range. The least
recently used range is released first. Its query continues from bytes until it has earned another.

A gathered value is always that of the given version of a record. One that differs from the cached
version, because of a write, a snapshot or a transaction, is read from its own bytes.
"""

from __future__ import annotations

from collections.abc import Callable
from operator import attrgetter, is_
from typing import Final
from weakref import WeakKeyDictionary, finalize

from psdb_base.numpy_import import np
from psdb_base.scheduling.pausing import PAUSE_STEPS, pace, pausable
from psdb_query.columnar.column import OBJECT, Column
from psdb_query.columnar.fallback import UnsupportedError, require
from psdb_query.columnar.segments import Array, Ints
from psdb_store.columns.budget import COLUMN_BUDGET
from psdb_store.columns.cache import Segment
from psdb_store.columns.chunk import CachedColumns, Chunk, PagedRows
from psdb_store.columns.packing import Packed, Path, Unpacked
from psdb_store.columns.reader import ColumnReader, RecordHeap
from psdb_store.pages.tables import PagedRecords
from psdb_store.records.collection import Collection
from psdb_store.records.record import Record
from psdb_store.records.states import State, sees_latest

_EXTRACTED_PER_RECORD: Final = 8
_CACHED_PER_RECORD: Final = 16
"""The rows of a range that one selected record earns, if their columns are absent or cached."""
_EXPECTED_PER_RECORD_MAX: Final = 64
"""A client may abandon its cursor, so the records that are only expected count up to a limit."""
_RANGE_BYTES_MAX: Final = 64 * 1024 * 1024
_ALL_RANGES_BYTES_MAX: Final = 2 * _RANGE_BYTES_MAX
_UNPACKED_BYTES: Final = 16
"""The memory of a row in each column of a range, in addition to twice its packed size."""
_SEGMENT_STEPS: Final = 500
_RID: Final = attrgetter("rid")


class _Range:
    """Some columns of consecutive segments, as they were when it was loaded."""

    def __init__(
        self,
        collection: Collection,
        versions: list[tuple[Segment, Ints, Array]],
        columns: dict[Path, Unpacked],
        size_bytes: int,
    ) -> None:
        self._collection, self._cache = collection, collection.column_cache
        self._versions = versions
        self._rids = np.concatenate([rids for _, rids, _ in versions])
        self.columns = columns
        while _RANGES and sum(_RANGES.values()) + size_bytes > _ALL_RANGES_BYTES_MAX:
            next(iter(_RANGES)).release()
        _RANGES[self] = size_bytes
        self._uncount = finalize(self, COLUMN_BUDGET.add_gathered, -size_bytes)
        COLUMN_BUDGET.add_gathered(size_bytes)

    def release(self) -> None:
        """Free the columns, also in the batches that still refer to them."""
        _RANGES.pop(self, None)
        self._uncount()
        self.columns.clear()
        self._versions, self._rids = [], np.empty(0, np.int64)

    def rows_of(self, records: list[Record] | None, rids: Ints) -> Ints:
        """Return the row of each record, or else -1. None stands for the latest versions."""
        collection, own = self._collection, self._rids
        if not self.columns or collection.column_cache is not self._cache or collection.dropped:
            return np.full(len(rids), -1)
        _RANGES[self] = _RANGES.pop(self)
        is_dense = own[-1] - own[0] == len(own) - 1
        rows = (rids - own[0] if is_dense else np.searchsorted(own, rids)).clip(0, len(own) - 1)
        is_valid = own[rows] == rids
        if records is not None:
            latest = map(collection.in_memory, rids.tolist())
            is_valid &= np.fromiter(map(is_, latest, records), bool)
        if written := self._written():
            is_valid &= ~np.isin(rids, np.concatenate(written))
        return np.where(is_valid, rows, -1)

    def _written(self) -> list[Ints]:
        """Return the ids of the records that may have changed since the range was loaded."""
        written = []
        for segment, rids, stamps in self._versions:
            if not segment.chunk.is_latest:  # the cache no longer notes its writes
                written.append(rids)
            elif segment.chunk.stamps is not stamps:
                written.append(segment.chunk.rids[segment.chunk.rows_in(stamps) < 0])
            if segment.changed:
                written.append(np.fromiter(segment.changed, np.int64))
        return written


_RANGES: Final[WeakKeyDictionary[_Range, int]] = WeakKeyDictionary()
"""The size of each range in this process, from the least to the most recently used."""


class _LazySet:
    """Record ids that are hashed at the first lookup, because most batches meet no write."""

    def __init__(self, rids: Ints) -> None:
        self._rids = rids
        self._hashed: set[int] | None = None

    def __contains__(self, rid: object) -> bool:
        if self._hashed is None:
            self._hashed = set(self._rids.tolist())
        return rid in self._hashed


class _Selection(Chunk):
    """Records whose columns a range has, except for those in `others`.

    Attributes:
        rows: The row of each record in the range, or -1.
    """

    __slots__ = ("others", "rows", "source")
    others: Chunk | None
    rows: Ints
    source: dict[Path, Unpacked]


class GatheringReader(ColumnReader):
    """Reads the batches of one consumer of a plan.

    Args:
        progress: Returns the share of its index entries that the plan has read, or else 1.
    """

    def __init__(
        self, state: State, uses: Callable[[str], bool], progress: Callable[[], float]
    ) -> None:
        super().__init__(state, uses)
        self._progress = progress
        self._row_bytes: dict[Path, float] = {}
        self._range: _Range | None = None
        self._selected = self._spent = 0.0

    @pausable
    def gather(self, records: list[Record]) -> Column:
        """Return records as a batch, like `batch_of`."""
        rids = np.fromiter(map(_RID, records), np.int64, len(records))
        self._selected += len(records)
        rows = None if self._range is None else self._range.rows_of(records, rids)
        if not self._serves(rows) and self._load(int(rids.min()), int(rids.max())):
            rows = None if self._range is None else self._range.rows_of(records, rids)
        if self._range is None or rows is None or rows.max() < 0:
            return self.batch_of(records)
        held = np.fromiter(records, object, len(records))
        return self._batch(held, rids, rows, held[rows < 0].tolist())

    @property
    def takes_ids(self) -> bool:
        """Whether `gather_ids` may be used, which spares a cache miss for each use of a record."""
        is_paged = type(self._collection.records) is PagedRecords
        return is_paged and self._has_all_columns and sees_latest(self._state)

    @pausable
    def gather_ids(self, ids: list[int]) -> Column:
        """Like `gather`, for the present versions of records."""
        records, rids = self._collection.records, np.array(ids, np.int64)
        if self._range is not None and type(records) is PagedRecords and self.takes_ids:
            if (rows := self._range.rows_of(None, rids)).min() >= 0:
                self._selected += len(ids)
                pinned = records.pin(_LazySet(rids))
                return self._batch(PagedRows(pinned, rids), rids, rows, [])
        found = self._state.get_all(ids)
        return self.gather(found) if found else self.batch_of([])

    def _batch(
        self, held: Array | PagedRows, rids: Ints, rows: Ints, others: list[Record]
    ) -> Column:
        assert self._range is not None
        chunk = _Selection(held, rids, np.zeros(len(rids), np.uint16), CachedColumns())
        chunk.source, chunk.rows = self._range.columns, rows
        chunk.others = Chunk.of(others) if others else None
        return Column.over(OBJECT, RecordHeap(self, chunk, len(rids)))

    @property
    def _has_all_columns(self) -> bool:
        return self._range is not None and len(self._range.columns) >= len(self._row_bytes)

    @pausable
    def column(self, chunk: Chunk, path: Path) -> Packed:
        if type(chunk) is _Selection and path in chunk.source:
            is_absent = chunk.rows < 0
            packed = chunk.source[path].take(chunk.rows[~is_absent])
            if chunk.others is None:
                return packed
            places = np.argsort(np.argsort(is_absent, kind="stable"))
            return packed.spliced(self._extract(chunk.others, path), places)
        packed = super().column(chunk, path)
        self._row_bytes.setdefault(path, _unpacked_bytes(packed) / max(len(chunk), 1))
        return packed

    def _serves(self, rows: Ints | None) -> bool:
        """Return whether the range has all columns that were read so far, and most records."""
        if rows is None or not self._has_all_columns:
            return False
        return bool(4 * np.count_nonzero(rows < 0) <= len(rows))

    @pausable
    def _load(self, first: int, last: int) -> bool:
        """Replace the range with one that has these ids, if that pays. Return whether it did."""
        collection, paths = self._collection, list(self._row_bytes)
        if not paths or collection.is_capped:
            return False
        if 2 * (last - first) > collection.count:  # the next batches will exceed it on both sides
            first, last = 1, collection.next_rid
        count, cache = min(last + 1 - first, collection.count), collection.column_cache
        absent = max(0, count - (0 if cache is None else cache.cached_rows(first, last, paths)))
        cost = absent / _EXTRACTED_PER_RECORD + (count - absent) / _CACHED_PER_RECORD
        row_bytes = sum(self._row_bytes.values())
        if (
            count * row_bytes > _RANGE_BYTES_MAX
            or absent * row_bytes > max(0, COLUMN_BUDGET.bytes_max - COLUMN_BUDGET.used_bytes)
            or not self._affords(cost)
            or not self._uses("gatheredColumns")
        ):
            return False
        self._spent += cost
        if self._range is not None:  # a consumer that holds its batches must not hold each range
            self._range.release()
        try:
            self._range = self._read_range(first, last, paths)
        except UnsupportedError:
            self._range = None
        return True

    def _affords(self, cost: float) -> bool:
        """Return whether the records so far and the expected ones pay for this much more."""
        needed = self._spent + cost
        if needed > self._selected * _EXPECTED_PER_RECORD_MAX:
            return False
        return needed * self._progress() <= self._selected

    @pausable
    def _columns_of(self, chunk: Chunk, paths: list[Path]) -> list[Packed]:
        """Return columns of a segment's chunk. Writes may follow before this returns."""
        is_cached = all(map(chunk.columns.get, paths))
        found = [self.column(chunk, path) for path in paths]
        self._pinned = self._opened = None
        pace(_SEGMENT_STEPS if is_cached else PAUSE_STEPS)
        return found

    @pausable
    def _read_range(self, first: int, last: int, paths: list[Path]) -> _Range:
        collection, after, size_bytes = self._collection, first - 1, 0
        versions: list[tuple[Segment, Ints, Array]] = []
        parts: dict[Path, list[Unpacked]] = {path: [] for path in paths}
        while after < last and (found := self._latest_after(after)) is not None:
            segment, chunk = found
            previous, after = after, segment.last
            if not len(chunk):
                continue
            require(not versions or chunk.rids[0] > previous)  # segments may merge during a pause
            versions.append((segment, chunk.rids, chunk.stamps))
            for path, packed in zip(paths, self._columns_of(chunk, paths), strict=True):
                size_bytes += _unpacked_bytes(packed)
                parts[path].append(Unpacked.of(packed))
            require(collection.column_cache is self._cache and not collection.dropped)
            require(size_bytes <= 2 * _RANGE_BYTES_MAX)
        require(versions)
        columns = {path: Unpacked.concat(parts[path]) for path in paths}
        return _Range(collection, versions, columns, size_bytes)


def _unpacked_bytes(packed: Packed) -> int:
    return packed.size * _UNPACKED_BYTES + 2 * packed.size_bytes
