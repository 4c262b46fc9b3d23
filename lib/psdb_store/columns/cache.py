"""The column cache of one collection, which divides its record ids into segments."""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections.abc import Sequence
from operator import attrgetter, itemgetter
from typing import TYPE_CHECKING, Any, Final

from psdb_store.columns.budget import COLUMN_BUDGET, RECENT_SCANS
from psdb_store.columns.chunk import Chunk
from psdb_store.columns.packing import Path
from psdb_store.pages.tables import PagedRecords
from psdb_store.records.record import Record
from psdb_store.records.record_mask import RecordMask

if TYPE_CHECKING:
    from psdb_store.records.collection import Collection

SEGMENT_RECORDS: Final = 8192
SEGMENT_BYTES: Final = 4 * 1024 * 1024
"""A segment is processed without yielding, so it stops growing at either limit."""
_IDS_PER_RECORD: Final = 8
"""Each segment has a fixed cost, so a large delete must leave fewer segments, not emptier ones."""
_GROWTH_RECORDS: Final = 64
_GROWTH_IDS: Final = 512
_CHANGES_MIN: Final = 64
_IDLE_PASSES_MAX: Final = 10
_LAST: Final = attrgetter("last")


class Segment:
    """The record ids after `after` and up to `last`.

    Attributes:
        chunk: The latest versions of its records, except for those in `changed`.
        changed: The ids that were written since `chunk` was made.
        count: The number of records with which it was built.
        span: The number of ids, including those of deleted records.
        data_bytes: An estimate of the records' size.
        changes, changed_bytes: The number and the size of the changes that were applied to `chunk`.
    """

    def __init__(self, after: int) -> None:
        self.after = self.last = after
        self.chunk = Chunk.of([])
        self.changed: set[int] = set()
        self.count = self.span = self.data_bytes = self.changes = self.changed_bytes = 0
        self._next_stamp = 1

    @property
    def is_full(self) -> bool:
        weight = max(self.count, self.span // _IDS_PER_RECORD)
        return weight >= SEGMENT_RECORDS or self.data_bytes >= SEGMENT_BYTES

    @property
    def is_sparse(self) -> bool:
        """Whether a neighbor that is rebuilt should absorb it, rather than end before it."""
        return not self.is_full or 4 * (len(self.chunk) - len(self.changed)) < 3 * self.count

    @property
    def is_worn(self) -> bool:
        """Whether to rebuild it. This bounds its stamps, its size and the old versions it holds."""
        changes = self.changes + len(self.changed)
        return changes > max(self.count // 3, _CHANGES_MIN) or self.changed_bytes > SEGMENT_BYTES

    def update(self, collection: Collection, removed: list[int], added: list[Any]) -> None:
        """Make the next version of the chunk; see `Chunk.revised`. `added` is from `_existing`."""
        make = Chunk.of if collection.pages is None else Chunk.of_ids
        old, self.chunk = self.chunk, self.chunk.revised(removed, make(added, self._next_stamp))
        old.is_latest, self.chunk.is_latest = False, True
        COLUMN_BUDGET.used_bytes += self.chunk.size_bytes - old.size_bytes
        self._next_stamp += len(added)


class ColumnCache:
    """The segments of a collection that scans have read, in order and possibly with gaps.

    It holds no reference to the collection, so that dropping a collection frees both at once.

    Args:
        mask: Leave out the records that this hides.
    """

    def __init__(self, mask: RecordMask | None = None) -> None:
        self._mask = mask
        self._narrowed: tuple[int, ColumnCache] | None = None
        self._segments: list[Segment] = []
        self._last_used: dict[Path, int] = {}
        self._is_repeated: dict[Path, bool] = {}
        self._idle_passes = 0
        COLUMN_BUDGET.tenants.add(self)

    @property
    def size_bytes(self) -> int:
        return sum(segment.chunk.size_bytes for segment in self._segments)

    def narrowed(self, mask: RecordMask) -> ColumnCache:
        """Return a cache with at least the records that a mask shows, and not too many others."""
        self._idle_passes = 0
        if mask.narrowed_to is None:
            return self
        if self._narrowed is None or self._narrowed[0] != mask.narrowings:
            self._narrowed = mask.narrowings, ColumnCache(mask)
        return self._narrowed[1]

    def changed(self, rid: int) -> None:
        """Note that a record was inserted, replaced or deleted."""
        if self._narrowed is not None:
            self._narrowed[1].changed(rid)
        segments = self._segments
        at = bisect_left(segments, rid, key=_LAST)
        if at < len(segments) and rid > segments[at].after:
            segments[at].changed.add(rid)
            if segments[at].is_worn:
                segments.pop(at).chunk.is_latest = False

    def segment_after(self, collection: Collection, after: int) -> Segment | None:
        """Return the up-to-date segment with the next record id, or None at the end."""
        self._idle_passes = 0
        following = next(collection.rid_slices(after, 1), None)
        if following is None:
            return None
        segments, rid = self._segments, following[0]
        while True:
            at = bisect_left(segments, rid, key=_LAST)
            if at < len(segments) and rid > segments[at].after:
                if self._refresh(collection, segment := segments[at]):
                    return segment
                segments.pop(at).chunk.is_latest = False
            self._fill_gap(collection, at, after)

    def _fill_gap(self, collection: Collection, at: int, after: int) -> None:
        """Cover some of the ids before segment `at`, starting from the id `after` or earlier."""
        segments = self._segments
        if at and not segments[at - 1].is_full and self._refresh(collection, segments[at - 1]):
            at -= 1
        else:  # include the first few records, which a scan reads before it uses the cache
            start = segments[at - 1].last if at else 0
            segments.insert(at, Segment(start if after - start < SEGMENT_RECORDS else after))
        while at + 1 < len(segments) and segments[at + 1].is_sparse:
            segments.pop(at + 1).chunk.is_latest = False
        end = segments[at + 1].after if at + 1 < len(segments) else None
        self._grow(collection, segments[at], end)

    def _refresh(self, collection: Collection, segment: Segment) -> bool:
        """Apply the pending changes. Return False if the segment must be rebuilt."""
        if segment.changed:
            rids = sorted(segment.changed)
            records = _existing(collection, self._kept(rids))
            segment.changed_bytes += _bytes_of(collection, records)
            segment.changes += len(rids)
            segment.changed.clear()
            segment.update(collection, rids, records)
        return not segment.is_worn

    def _grow(self, collection: Collection, segment: Segment, end: int | None) -> None:
        """Extend a segment until it is full or reaches the id `end`."""
        added: list[Any] = []
        step = min(
            _GROWTH_RECORDS if collection.pages is None else _GROWTH_IDS,
            1 + SEGMENT_BYTES // _average_bytes(collection),
        )
        for rids in collection.rid_slices(segment.last, step):
            if end is not None:
                rids = rids[: bisect_right(rids, end)]
            if not rids or segment.is_full:
                break
            records = _existing(collection, self._kept(rids))
            added += records
            segment.data_bytes += _bytes_of(collection, records)
            segment.count += len(records)
            segment.span += len(rids)
            segment.last = rids[-1]
        segment.update(collection, [], added)

    def _kept(self, rids: Sequence[int]) -> Sequence[int]:
        return rids if self._mask is None else self._mask.candidates(rids)

    def cached_rows(self, first: int, last: int, paths: list[Path]) -> int:
        """Count the records of the segments that overlap a range of ids and have these columns."""
        start, end = (bisect_left(self._segments, rid, key=_LAST) for rid in (first, last))
        chunks = [segment.chunk for segment in self._segments[start : end + 1]]
        return sum([len(chunk) for chunk in chunks if all(map(chunk.columns.get, paths))])

    def begin_use(self, path: Path) -> int:
        """Record that a scan begins to use a column, and return its *horizon*.

        Columns that were last used before that scan may be evicted to admit this one.
        """
        scans, was_repeated = COLUMN_BUDGET.scans, self._is_repeated.get(path)
        previous = self._last_used.get(path, scans)
        self._is_repeated[path] = previous == scans - 1
        return scans if was_repeated or previous < scans - RECENT_SCANS else previous

    def note_use(self, path: Path) -> None:
        self._last_used[path] = COLUMN_BUDGET.scans

    def evict(self, used_before: int, goal_bytes: int = 0) -> None:
        """Drop columns last used before a scan, until those of all caches take `goal_bytes`."""
        for path, scan in sorted(self._last_used.items(), key=itemgetter(1)):
            if scan >= used_before:
                return
            for segment in reversed(self._segments):
                if COLUMN_BUDGET.used_bytes <= goal_bytes:
                    return
                segment.chunk.columns.discard(path)
            if scan < COLUMN_BUDGET.scans - RECENT_SCANS:
                del self._last_used[path]
                self._is_repeated.pop(path, None)

    def has_expired(self) -> bool:
        """Count a pass of the periodic cleanup; return whether no scan has come for a while."""
        if self._narrowed is not None and self._narrowed[1].has_expired():
            self._narrowed = None
        self._idle_passes += 1
        return self._idle_passes > _IDLE_PASSES_MAX


def _existing(collection: Collection, rids: Sequence[int]) -> list[Any]:
    """Return the records that exist, or only their ids if the collection is paged."""
    records = collection.records
    return records.existing(rids) if type(records) is PagedRecords else collection.get_all(rids)


def _average_bytes(collection: Collection) -> int:
    return 1 + collection.data_size_bytes // max(collection.count, 1)


def _bytes_of(collection: Collection, records: list[Record]) -> int:
    """Return the size of records, assuming the average for evicted ones."""
    average = _average_bytes(collection)
    if collection.pages is not None:
        return average * len(records)
    return sum([len(record.raw) if type(record) is Record else average for record in records])
