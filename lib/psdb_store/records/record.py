"""Records (one version of one document), and the bounded cache of decoded documents.

An evicted record is the same object with its class changed to `EvictedRecord` and its `raw` slot
deleted. Accessing `raw` reads it back from the data file (see `record_cache`). Resident records
therefore need no check for eviction.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterable, Iterator, Mapping
from itertools import repeat
from typing import TYPE_CHECKING, Any, Final

from msgspec import Struct

from psdb_base.documents.values import MISSING, Document
from psdb_base.encoding.bson_codec import decode, decode_all_plain, decode_plain, encode
from psdb_base.encoding.raw_fields import FieldSelector
from psdb_base.scheduling.batching import cache_sized
from psdb_base.scheduling.pausing import LONG_SCAN_BYTES, pace_bytes, pausable

if TYPE_CHECKING:
    from psdb_store.records.record_cache import CachedFile

NOT_PLAIN: Final[Any] = object()
"""The `doc` value of a record that only the exact codec can decode. Such records are not cached."""

CACHE_BYTES: Final = 32 * 1024 * 1024
"""The most BSON whose documents are cached. Removing some of them takes time linear in this."""
_DECODED_RATIO: Final = 7
"""A decoded document takes 5 to 10 times the memory of its BSON."""
_REPORTED_BYTES: Final = 64 * 1024
_SWEPT_RECORDS: Final = 1024
_INHERITED_BYTES_MIN: Final = 1024
"""A smaller document is decoded again almost as fast as its changes are found."""
_EXCERPTED_BYTES_MIN: Final = 8 * 1024
_EXCERPT_FIELDS_MAX: Final = 8
_EXCERPT_DIVISOR: Final = 4
_SEARCH_SPEEDUP: Final = 16
"""Locating a field in a document is at least this much faster than decoding the document."""


class Record(Struct, eq=False, gc=False):
    """One version of a document. Its content is immutable.

    Records are not tracked by the garbage collector, so a `CachedFile` breaks the reference cycle
    with its records when it is closed.

    Attributes:
        rid: The record id within the collection. Ids increase and are never reused.
        raw: The document's BSON.
        doc: The cached decoded document, None, or `NOT_PLAIN`. Use `document()`.
        at: Cluster time of the entry that created this version, as an integer.
        prev: The previous version, while a reader or a rollback may need it.
        cached_file: The data file that holds this version, if it is the latest one and is
            checkpointed. Only then can it be evicted.
    """

    rid: int
    raw: bytes
    at: int
    prev: Record | None = None
    doc: Any = None
    cached_file: CachedFile | None = None
    # Without this field a record would be in the same allocator size class as dictionaries and
    # lists. A few long-lived ones would then pin half of a dropped collection's memory.
    _padding: None = None

    @pausable
    def document(self) -> Document:
        """Return the decoded document and cache it. Callers must not modify it."""
        doc: Document | None = self.doc
        if doc is None:
            doc = self.doc = decode_plain(self.raw)
            DOCUMENT_CACHE.add(self)
        elif doc is NOT_PLAIN:
            return decode(self.raw)
        return doc

    @pausable
    def peek(self) -> Document:
        """Return the decoded document without caching it, for full scans."""
        doc: Document | None = self.doc
        if doc is None:
            return decode_plain(self.raw)
        return decode(self.raw) if doc is NOT_PLAIN else doc

    @pausable
    def excerpt(self, fields: Iterable[str]) -> Document:
        """Return a document with at least some top-level fields; "" stands for all.

        The result is partial only if those are a small part of a large record that is not cached.
        Otherwise `document` is cheaper, because it serves later calls too.
        """
        if self.doc is None and len(raw := self.raw) >= _EXCERPTED_BYTES_MIN:
            names = sorted(set(fields))
            if len(names) <= _EXCERPT_FIELDS_MAX and "" not in names:
                selected = FieldSelector(names).select(raw)
                pace_bytes(len(raw) * len(names) // _SEARCH_SPEEDUP)
                if len(selected) < min(len(raw) // _EXCERPT_DIVISOR, LONG_SCAN_BYTES):
                    return decode_plain(selected)
        return self.document()

    @property
    def is_plain(self) -> bool:
        """Whether its BSON round-trips through plain JSON (see `bson_codec.is_plain`)."""
        return self.doc is not NOT_PLAIN

    @property
    def is_decoded(self) -> bool:
        """Whether its decoded document is cached, which prevents eviction."""
        return type(self.doc) is dict

    def __repr__(self) -> str:
        return f"{type(self).__name__}(rid={self.rid}, at={self.at})"


@pausable
def documents_of(records: list[Record]) -> list[Document]:
    """Return the decoded documents, avoiding a method call for those already cached."""
    return [doc if type(doc := record.doc) is dict else record.document() for record in records]


def pieces_of(records: list[Record]) -> Iterator[list[Record]]:
    """Split records into pieces that are decoded and processed together; see `cache_sized`."""
    return cache_sized(records, sum([len(record.raw) for record in records]))


def narrowed(
    raws: list[bytes], fields: Iterable[str] | None, *, is_plain: bool = True
) -> list[bytes]:
    """Reduce documents to some top-level fields, if that is faster than decoding the rest."""
    if fields is not None and (selector := FieldSelector(fields)).beats_decoding(raws):
        return list(map(selector.select if is_plain else selector.select_all, raws))
    return raws


def peek_all(records: list[Record], fields: Iterable[str] | None = None) -> list[Document]:
    """Return the documents like `Record.peek`, decoding them in one batch.

    With `fields`, the other top-level fields may be omitted.
    """
    raws = [record.raw for record in records if record.doc is None]
    decoded = decode_all_plain(narrowed(raws, fields))
    if len(decoded) == len(records):
        return decoded
    known = [record.doc for record in records]
    unusual = [record.raw for record in records if record.doc is NOT_PLAIN]
    exact = map(decode, unusual and narrowed(unusual, fields, is_plain=False))
    rest = iter(decoded)
    return [
        next(rest) if doc is None else next(exact) if doc is NOT_PLAIN else doc for doc in known
    ]


class EvictedRecord(Record):
    """An evicted record. Accessing `raw` reads it back and turns it into a `Record`."""

    def __getattr__(self, name: str) -> Any:
        """Read the BSON back from disk. Python calls this only for `raw`, the empty slot.

        Raises StorageDamagedError, or MongoError if the file cannot be read.
        """
        cached_file = self.cached_file
        if name != "raw" or cached_file is None:
            raise AttributeError(name)
        return cached_file.read_back(self)


def evicted_records(rids: list[int], stamps: list[int], cached_file: CachedFile) -> list[Record]:
    """Create evicted records, with these timestamps, for lines that have not been read."""
    none = repeat(None)
    records: list[Record] = list(
        map(EvictedRecord, rids, repeat(b""), stamps, none, none, repeat(cached_file))
    )
    for record in records:
        del record.raw
    return records


class DocumentCache:
    """A process-wide FIFO cache of decoded documents.

    Attributes:
        bytes_max: The limit on their BSON size.
        on_growth: The `MemoryBudget.update` of the engine that was opened last.
    """

    __slots__ = ("_bytes", "_discarded", "_records", "_unreported", "bytes_max", "on_growth")

    def __init__(self) -> None:
        self.bytes_max = CACHE_BYTES // 4  # until an engine is open
        self.on_growth: Callable[[], None] = lambda: None
        self._bytes = self._discarded = self._unreported = 0
        self._records: deque[Record] = deque()

    @property
    def used_bytes(self) -> int:
        return self._bytes * _DECODED_RATIO

    def has_room_for(self, size_bytes: int) -> bool:
        """Return whether a scan may fill it with a collection, which must fit in a quarter."""
        return 4 * size_bytes <= self.bytes_max

    def resize(self, bytes_max: int) -> None:
        self.bytes_max = min(bytes_max // _DECODED_RATIO, CACHE_BYTES)
        self._evict()

    def add(self, record: Record) -> None:
        """Register a newly decoded record, and evict the oldest ones if the cache is full."""
        self._records.append(record)
        self._bytes += (size := len(record.raw))
        if self._bytes > self.bytes_max:
            self._evict()
        self._unreported += size
        if self._unreported > _REPORTED_BYTES:
            self._unreported = 0
            self.on_growth()

    def _evict(self) -> None:
        while self._bytes > self.bytes_max and self._records:
            oldest = self._records.popleft()
            oldest.doc = None
            self._bytes -= len(oldest.raw)

    def inherit(self, old: Record, new: Record, doc: Document) -> None:
        """Cache a new version if it shares most of its top-level values with the cached old one.

        `new` was encoded from `doc`, whose other values may not have their stored types yet.
        """
        shared = old.doc
        if type(shared) is dict and new.doc is None and len(new.raw) >= _INHERITED_BYTES_MIN:
            changed = {
                name: value for name, value in doc.items() if value is not shared.get(name, MISSING)
            }
            if 4 * len(raw := encode(changed)) < len(new.raw):
                new.doc = doc | decode_plain(raw)
                self.add(new)

    def supersede(self, old: Record, new: Record, doc: Document) -> None:
        """Cache the document of a new version in place of the old one's.

        This takes linear time. It pays for a large document, whose old versions would otherwise
        displace everything else, and whose next update would have to decode it again.
        """
        if old.is_decoded:
            self._records.remove(old)
            self._bytes -= len(old.raw)
            old.doc = None
        self.adopt(new, doc)

    def adopt(self, new: Record, doc: Document) -> None:
        """Cache the document from which a record was encoded. Its values have the stored types."""
        if new.doc is None:
            new.doc = doc
            self.add(new)

    def forget(self, records: Mapping[int, Record]) -> list[Document]:
        """Remove a dropped collection's documents, if they may fill much of the cache.

        Return them, because freeing them at once would take far longer.
        """
        removed = []
        if len(records) * 4 > len(self._records):
            cached, self._records = self._records, deque()
            for record in cached:
                if records.get(record.rid) is record:
                    removed.append(record.doc)
                    record.doc = None
                    self._bytes -= len(record.raw)
                else:
                    self._records.append(record)
        return removed

    def discard(self, record: Record) -> None:
        """Drop the document of a purged version. Its entry goes when a sweep reaches it."""
        record.doc, records = None, self._records
        self._discarded += 1
        if self._discarded * 4 > (count := min(len(records), _SWEPT_RECORDS)):
            swept, self._discarded = [records.popleft() for _ in range(count)], 0
            records += [kept for kept in swept if kept.doc is not None]
            self._bytes -= sum([len(gone.raw) for gone in swept if gone.doc is None])


DOCUMENT_CACHE: Final = DocumentCache()
