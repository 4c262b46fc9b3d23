"""Presents stored records as batches of columns, which are loaded when an operator needs them."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from contextlib import suppress
from operator import attrgetter
from typing import Any, Final

from msgspec import Struct

from psdb_base.documents.repeated_names import has_repeated_names
from psdb_base.documents.values import Document
from psdb_base.encoding.bson_codec import decode_all, decode_all_plain, encode
from psdb_base.numpy_import import np
from psdb_base.scheduling.pausing import pace, pausable
from psdb_query.columnar.bson_projection import project
from psdb_query.columnar.bson_reader import BsonValues
from psdb_query.columnar.column import IN_HEAP, OBJECT, Column, Heap, Names, batch_of
from psdb_query.columnar.fallback import UnsupportedError, attempt, require
from psdb_query.columnar.nested import ArrayHeap
from psdb_query.columnar.segments import Array, Ints, offsets_of
from psdb_store.columns.budget import COLUMN_BUDGET
from psdb_store.columns.cache import ColumnCache, Segment
from psdb_store.columns.chunk import Chunk, PagedRows
from psdb_store.columns.packing import Into, Packed, Path
from psdb_store.pages.tables import PagedRecords
from psdb_store.records.record import DOCUMENT_CACHE, NOT_PLAIN, Record, documents_of, peek_all
from psdb_store.records.record_mask import UNKNOWN, VISIBLE
from psdb_store.records.states import State, sees_latest

_ENCODED_ROWS_MIN: Final = 64
_ENCODED_BYTES_MIN: Final = 32 * 1024
"""For fewer and smaller records, decoding is faster than working on their bytes."""
_KEPT_BYTES_MIN: Final = 1024
"""Shorter documents are read from their blocks about as fast as from the record cache."""
_DOC: Final = attrgetter("doc")
_UNCACHED_ROWS: Final = 1024


class Slice(Struct, frozen=True):
    """Consecutive records of a scan.

    Attributes:
        documents: The records, as a batch.
        last: The record id after which the scan continues.
    """

    documents: Column
    last: int


class ColumnReader:
    """Reads one state of a collection for one scan. `uses` is `CompileContext.uses`."""

    def __init__(self, state: State, uses: Callable[[str], bool] = lambda _name: True) -> None:
        self._state, self._uses = state, uses
        self._collection = state.collection
        self._cache: ColumnCache | None = None
        self._opened: tuple[Chunk, BsonValues | Column] | None = None
        self._last_changes: tuple[Chunk, Array, Ints, Chunk] | None = None
        self._last_opened: tuple[Chunk, Ints, BsonValues] | None = None
        self._pinned: Chunk | None = None
        self._last_decoded: dict[Record, Document] = {}
        self._horizons: dict[Path, int] = {}
        COLUMN_BUDGET.scans += 1

    def slice_after(
        self, after: int, limit: int | None = None, *, is_masked: bool = False
    ) -> Slice | None:
        """Return the next records up to the end of their segment, or None at the end.

        With `is_masked`, they may lack those that the collection's mask hides.
        """
        found = self._latest_after(after, is_masked=is_masked)
        if found is None:  # a transaction's own inserts follow the stored records
            records = self._state.scan(after, limit or _UNCACHED_ROWS)
            return Slice(self.batch_of(records), records[-1].rid) if records else None
        segment, chunk = found
        if not sees_latest(self._state):
            chunk = self._visible(segment, chunk)
        start = int(np.searchsorted(chunk.rids, after, side="right"))
        documents = Column.over(OBJECT, RecordHeap(self, chunk, len(chunk)))
        if limit is None or start + limit >= len(chunk):
            return Slice(documents.take(slice(start, None)), segment.last)
        return Slice(
            documents.take(slice(start, start + limit)), int(chunk.rids[start + limit - 1])
        )

    def _latest_after(self, after: int, *, is_masked: bool = False) -> tuple[Segment, Chunk] | None:
        """Return the segment with the next record id, and the latest versions of its records."""
        collection = self._collection
        if collection.column_cache is None:
            collection.column_cache = ColumnCache()
        whole = collection.column_cache
        self._cache = whole.narrowed(collection.mask) if is_masked else whole
        if (segment := self._cache.segment_after(collection, after)) is None:
            return None
        if type(collection.records) is not PagedRecords:
            return segment, segment.chunk
        if self._pinned is None or self._pinned.stamps is not segment.chunk.stamps:
            self._pinned = segment.chunk.pinned(collection.records)
        return segment, self._pinned

    def _visible(self, segment: Segment, chunk: Chunk) -> Chunk:
        """Return the version of a segment's chunk that a snapshot or a transaction sees."""
        rids = self._collection.rids_between(segment.after, segment.last)
        visible, latest = self._state.get, self._collection.records.get
        differing = [rid for rid in rids if visible(rid) is not latest(rid)]
        if not differing:
            return chunk
        return chunk.revised(differing, Chunk.of(self._state.get_all(differing)))

    def batch_of(self, records: list[Record]) -> Column:
        """Return any records as a batch, whose columns are not cached."""
        return Column.over(OBJECT, RecordHeap(self, Chunk.of(records), len(records)))

    @pausable
    def column(self, chunk: Chunk, path: Path) -> Packed:
        """Return a column of a chunk, using and updating the cache."""
        if self._cache is not None:
            if path not in self._horizons:
                self._horizons[path] = self._cache.begin_use(path)
            self._cache.note_use(path)
        cached = chunk.columns.get(path)
        if cached is None:
            packed = self._extract(chunk, path)
        else:
            packed, stamps = cached
            if stamps is chunk.stamps:
                return packed
            rows, stale = self._changes(chunk, stamps)
            packed = packed.spliced(self._extract(stale, path), rows)
        if chunk.is_latest:
            chunk.columns.put(path, packed, chunk.stamps, self._horizons.get(path, 0))
            if self._collection.data is not None:
                self._collection.data.cached_file.make_room()
        return packed

    def _changes(self, chunk: Chunk, stamps: Array) -> tuple[Ints, Chunk]:
        """Return the arguments of `Packed.spliced` that bring a column up to date."""
        known = self._last_changes
        if known is None or known[0] is not chunk or known[1] is not stamps:
            rows = chunk.rows_in(stamps)
            stale = np.flatnonzero(rows < 0)
            rows[stale] = np.arange(len(stamps), len(stamps) + len(stale))
            known = self._last_changes = chunk, stamps, rows, Chunk.of(list(chunk.records[stale]))
        return known[2:]

    @pausable
    def _extract(self, chunk: Chunk, path: Path) -> Packed:
        """Read a column from the records. Their bytes are kept for the chunk's next column."""
        if self._opened is None or self._opened[0] is not chunk:
            self._opened = chunk, self._open(chunk)
        source = self._opened[1]
        pace(len(chunk))
        try:
            return Packed.extract(source, path)
        except UnsupportedError:
            self._opened = chunk, (source := batch_of(self.documents(chunk.records[:], None)))
            return Packed.extract(source, path)

    @pausable
    def _open(self, chunk: Chunk) -> BsonValues | Column:
        if type(chunk.records) is PagedRows and len(chunk):
            # A single scan should not pay for caching records. A second one suggests more.
            is_wide = self._collection.data_size_bytes >= _KEPT_BYTES_MIN * self._collection.count
            keeps = is_wide and chunk.columns.size_bytes > 0 and self._uses("rereadRecords")
            if cold := chunk.records.cold_raws(keeps=keeps):
                raws, unusual = cold
                return BsonValues.of_documents(raws, is_plain=not unusual)
        records = chunk.records[:]
        raws = self._collection.peek_raws(listed := records.tolist())
        if len(raws) < _ENCODED_ROWS_MIN and sum(map(len, raws)) < _ENCODED_BYTES_MIN:
            return batch_of(self.documents(records, None))
        return BsonValues.of_documents(raws, is_plain=NOT_PLAIN not in map(_DOC, listed))

    def _raws(self, records: list[Record]) -> list[bytes]:
        """Return the records' BSON. Reencoding an unusual one renumbers its array keys."""
        raws = self._collection.peek_raws(records)
        if NOT_PLAIN in map(_DOC, records):
            for at in [at for at, record in enumerate(records) if not record.is_plain]:
                require(not has_repeated_names(doc := records[at].peek()))
                raws[at] = encode(doc)
        return raws

    def opened(self, chunk: Chunk, rows: Ints, bytes_max: int) -> BsonValues:
        """Return the BSON of some records. It is kept, because a projection reads several paths."""
        known = self._last_opened
        if known is None or known[0] is not chunk or not np.array_equal(known[1], rows):
            raws = self._raws(chunk.records[rows].tolist())
            require(sum(map(len, raws)) <= bytes_max)
            known = self._last_opened = chunk, rows, BsonValues.of_documents(raws)
        return known[2]

    def documents(self, selected: Array, names: Names) -> list[Document]:
        """Decode records, or at least the fields `names`."""
        records: list[Record] = selected.tolist()
        if records and records[0] in self._last_decoded:  # a projection reads several paths
            with suppress(KeyError):
                return list(map(self._last_decoded.__getitem__, records))
        is_small = DOCUMENT_CACHE.has_room_for(self._collection.data_size_bytes)
        if names is not None and not is_small and len(records) >= _ENCODED_ROWS_MIN:
            is_plain = NOT_PLAIN not in map(_DOC, records)
            raws = with_fields(self._collection.peek_raws(records), names, is_plain=is_plain)
            if raws is not None:
                return decode_all_plain(raws) if is_plain else decode_all(raws)
        self._collection.warm(records)
        if is_small:
            return documents_of(records)
        documents = peek_all(records)
        self._last_decoded = dict(zip(records, documents, strict=True))
        return documents


@pausable
def with_fields(raws: list[bytes], names: Iterable[str], *, is_plain: bool) -> list[bytes] | None:
    """Return documents with only some top-level fields, or None if that is unsupported."""
    return attempt(project, raws, dict.fromkeys(names), is_plain=is_plain)


class RecordHeap(Heap):
    """The values at one path in the records of a chunk.

    Args:
        path: The path, which is empty for the documents themselves.
        offsets: For each `Into.ELEMENTS` in the path, where the elements of each array start.
    """

    is_stored = True
    holds_only_arrays = False

    def __init__(
        self,
        reader: ColumnReader,
        chunk: Chunk,
        size: int,
        path: Path = (),
        offsets: tuple[Ints, ...] = (),
    ) -> None:
        self.size = size
        self.chunk = chunk
        self._reader = reader
        self._path = path
        self._offsets = offsets
        self._children: dict[str | Into, Column] = {}

    @pausable
    def field(self, name: str) -> Column:
        return self._child(name, self._offsets)

    def has_loaded(self, name: str) -> bool:
        return name in self._children

    def retained(self) -> list[Column]:
        return list(self._children.values())

    def release(self, kept: frozenset[str]) -> None:
        for step, child in list(self._children.items()):
            if isinstance(step, Into):
                child.heap.release(kept)
            elif step in kept:
                continue
            elif below := [path[len(step) + 1 :] for path in kept if path.startswith(f"{step}.")]:
                child.heap.release(frozenset(below))
            else:
                del self._children[step]

    @pausable
    def elements(self) -> tuple[Ints, Column]:
        lengths = self._child(Into.LENGTHS, ()).data
        return lengths, self._child(Into.ELEMENTS, (*self._offsets, offsets_of(lengths)))

    @pausable
    def _child(self, step: str | Into, offsets: tuple[Ints, ...]) -> Column:
        if step not in self._children:
            path = (*self._path, step)
            packed = self._reader.column(self.chunk, path)
            heap = RecordHeap(self._reader, self.chunk, packed.size, path, offsets)
            child = packed.unpack(heap)
            heap.holds_only_arrays = OBJECT not in child.kinds
            self._children.setdefault(step, child)  # a branch of `$facet` may have been faster
        return self._children[step]

    def values(self, slots: Ints, names: Names = None) -> list[Any]:
        """Decode the records that own the slots, and follow the path in each."""
        if self._path:
            if (found := attempt(self._arrays_of_scalars, slots)) is not None:
                return found
            names = frozenset([str(self._path[0])])
        elif names is not None and not names:
            return [{}] * len(slots)
        rows, repeats, positions = self._owners(slots)
        documents = self._reader.documents(self.chunk.records[rows], names)
        found = list(map(documents.__getitem__, repeats.tolist()))
        for step in self._path:
            if step is Into.ELEMENTS:
                pairs = zip(found, positions.pop().tolist(), strict=True)
                found = [array[at] for array, at in pairs]
            else:
                found = [value[step] for value in found]
        return found

    def located(self, slots: Ints, bytes_max: int) -> BsonValues:
        rows, found, positions = self._owners(slots)
        values = self._reader.opened(self.chunk, rows, bytes_max)
        for step in self._path:
            if isinstance(step, str):
                values = values.field(step)
            else:
                lengths, values = values.elements()
                found = offsets_of(lengths)[found] + positions.pop()
        return values.take(found)

    def _owners(self, slots: Ints) -> tuple[Ints, Ints, list[Ints]]:
        """Return the distinct rows of the slots' records, and each slot's index among those.

        The third result has the slots' positions in the arrays on the path, innermost first.
        """
        positions = []
        for offsets in reversed(self._offsets):
            owners = np.searchsorted(offsets, slots, side="right") - 1
            positions.append(slots - offsets[owners])
            slots = owners
        rows, repeats = np.unique(slots, return_inverse=True)
        return rows, repeats, positions

    def _arrays_of_scalars(self, slots: Ints) -> list[Any]:
        """Build arrays from the column of their elements, which is faster than decoding."""
        require(len(slots) >= _ENCODED_ROWS_MIN and self.holds_only_arrays)
        lengths, elements = self.elements()
        require(elements.kinds.isdisjoint(IN_HEAP))
        return ArrayHeap(lengths, elements).values(slots)


def records_of(documents: Column) -> Array:
    """Return the records of a batch that a `ColumnReader` produced, as an array of objects."""
    assert isinstance(documents.heap, RecordHeap)
    records: Array = documents.heap.chunk.records[documents.data]
    return records


@pausable
def masked(
    documents: Column, flags: bytearray | None, visible: Callable[[list[Record]], list[Record]]
) -> Column:
    """Return the visible rows of such a batch. `visible` decides where a `RecordMask` does not."""
    assert isinstance(documents.heap, RecordHeap)
    rids = documents.heap.chunk.rids[documents.data]
    known = np.full(len(rids), UNKNOWN) if flags is None else np.frombuffer(flags, np.uint8)[rids]
    if len(rows := np.flatnonzero(known == UNKNOWN)):
        shown = visible(records_of(documents.take(rows)).tolist())
        known[rows] = np.isin(rids[rows], [record.rid for record in shown])
    return documents.take(known == VISIBLE)
