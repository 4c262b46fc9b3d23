"""A record: one version of one document, and the bounded cache of decoded ones.

A record whose bytes are not in memory is a `ColdRecord`: the same object with another class and
without `raw`, which is read back from its data file when somebody asks
(`psdb_store.records.record_cache`). So records that are in memory cost no look at whether they are.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Iterable
from itertools import repeat
from typing import TYPE_CHECKING, Any, Final

from msgspec import Struct

from psdb_base.bson_codec import decode, decode_plain
from psdb_base.values import Document

if TYPE_CHECKING:
    from psdb_store.records.record_cache import CachedFile

NOT_PLAIN: Final[Any] = object()
"""In the `doc` slot of a record whose bytes only the exact codec reads (never cached)."""

CACHE_BYTES: Final = 8 * 1024 * 1024
"""Raw bytes whose decoded form is kept, in the whole process (decoded takes 5 to 10 times that)."""


class Record(Struct, eq=False, gc=False):
    """One version of a document; immutable but for what the versions' upkeep cuts off.

    The garbage collector does not know of it: a home lets go of its records when it ends.

    Attributes:
        rid: The record's number in its collection, ascending with time, never used again.
        raw: The document's BSON.
        doc: Decoded document while it is hot, or `NOT_PLAIN`; use `document()`.
        at: Cluster time of the entry that made this version, as a number (`hlc.number_of`).
        prev: The version before, while somebody may need it.
        home: The data file's home when it is the record's latest version and saved there, so that
            its bytes may leave memory; else None.

    """

    rid: int
    raw: bytes
    at: int
    prev: Record | None = None
    doc: Any = None
    home: CachedFile | None = None
    # Without this a record has the size of a dictionary or list, and shares their pools in Python's
    # allocator. A few of those that live on would keep half of a dropped collection's memory.
    _padding: None = None

    def document(self) -> Document:
        """Return the decoded document. Callers must not change it."""
        doc: Document | None = self.doc
        if doc is None:
            doc = self.doc = decode_plain(self.raw)
            HOT.keep(self)
        elif doc is NOT_PLAIN:
            return decode(self.raw)
        return doc

    def peek(self) -> Document:
        """Return the decoded document without keeping it, for passes over everything."""
        doc: Document | None = self.doc
        if doc is None:
            return decode_plain(self.raw)
        return decode(self.raw) if doc is NOT_PLAIN else doc

    @property
    def is_plain(self) -> bool:
        """Whether its bytes are what plain JSON gives back (`bson_codec.is_plain`)."""
        return self.doc is not NOT_PLAIN

    @property
    def holds_document(self) -> bool:
        """Whether it is among the hot ones, which keep their bytes."""
        return type(self.doc) is dict

    def __repr__(self) -> str:
        return f"{type(self).__name__}(rid={self.rid}, at={self.at})"


def documents_of(records: list[Record]) -> list[Document]:
    """Return the decoded documents, without a call for those that are at hand."""
    return [doc if type(doc := one.doc) is dict else one.document() for one in records]


class ColdRecord(Record):
    """A record whose bytes are in its data file only; asking for them makes it a `Record`."""

    def __getattr__(self, name: str) -> Any:
        """Read the bytes back; called for `raw` only, the slot that is empty.

        Raises StorageDamagedError, or MongoError when the file cannot be read.
        """
        home = self.home
        if name != "raw" or home is None:
            raise AttributeError(name)
        return home.read_back(self)


def cold_records(rids: Iterable[int], at: int, home: CachedFile) -> list[Record]:
    """Make the records of lines that have not been read."""
    records: list[Record] = list(
        map(ColdRecord, rids, repeat(b""), repeat(at), repeat(None), repeat(None), repeat(home))
    )
    for record in records:
        del record.raw
    return records


class HotDocuments:
    """Which records hold their decoded document: first in, first out, bounded by raw bytes."""

    __slots__ = ("_bytes", "_records", "bytes_max")

    def __init__(self, bytes_max: int) -> None:
        self.bytes_max = bytes_max
        self._bytes = 0
        self._records: deque[Record] = deque()

    def limit(self, bytes_max: int) -> None:
        """Keep no more than so many bytes from the next on."""
        self.bytes_max = bytes_max

    def keep(self, record: Record) -> None:
        """Note that a record now holds its document; let the oldest go when it is too much."""
        self._records.append(record)
        self._bytes += len(record.raw)
        while self._bytes > self.bytes_max:
            oldest = self._records.popleft()
            oldest.doc = None
            self._bytes -= len(oldest.raw)

    def give_way(self, gone: int) -> None:
        """Let all go when so many records have left the store that a good part may be of those."""
        if gone * 4 > len(self._records):
            for record in self._records:
                record.doc = None
            self._records.clear()
            self._bytes = 0


HOT: Final = HotDocuments(CACHE_BYTES)
