"""The record cache: evicts checkpointed records from memory and reads them back on demand.

A record is evictable (`Record.cached_file` is set) if it is the latest version and a completed
checkpoint has saved it, so that the last line with its id in the data file is that version.
Superseding a record first reads it back and clears `cached_file`. Old versions, undo and
uncheckpointed changes therefore never depend on a file.

The cache is bounded in bytes. Eviction takes the oldest residents of the file with the most
resident bytes, skipping records whose decoded document is cached. A scan of a large collection thus
evicts its own records, not those of a small one. Reads are synchronous, verify each line's checksum
and record id, and coalesce nearby lines.
"""

from __future__ import annotations

import struct
from array import array
from collections import deque
from collections.abc import Iterator
from typing import Final

from psdb_base.encoding.bson_codec import encode_plain
from psdb_base.errors import Code, MongoError
from psdb_store.errors import StorageDamagedError
from psdb_store.files.data_file import line_rid, parse_lines
from psdb_store.files.document_json import read_document
from psdb_store.log.lines import has_valid_checksum, have_valid_checksums
from psdb_store.records.record import EvictedRecord, Record
from psdb_world.ports import Disk, DiskFile

_PAGE_BITS: Final = 10
_PAGE: Final = 1 << _PAGE_BITS
_ZEROS: Final = bytes(8 * _PAGE)
_GAP_BYTES: Final = 16 * 1024
"""Lines closer together than this are fetched by one read."""
_PIECE_BYTES: Final = 1024 * 1024
_OPEN_FILES: Final = 16
_STALE_SLACK: Final = 1024
_EVICTION_DIVISOR: Final = 64
_EVICTION_BYTES_MAX: Final = 1024 * 1024
"""An eviction frees at least the smaller of this and `bytes_max // _EVICTION_DIVISOR`."""


def packed(numbers: list[int]) -> array[int]:
    """Return an int64 array, in a third of the time that the `array` constructor takes."""
    return array("q", struct.Struct(f"{len(numbers)}q").pack(*numbers))


class Offsets:
    """Maps record ids to line offsets in a data file, using eight bytes per id."""

    __slots__ = ("_pages",)

    def __init__(self) -> None:
        self._pages: dict[int, array[int]] = {}

    def put(self, rid: int, offset: int) -> None:
        page = self._pages.get(rid >> _PAGE_BITS)
        if page is None:
            page = self._pages[rid >> _PAGE_BITS] = array("q", _ZEROS)
        page[rid & (_PAGE - 1)] = offset

    def put_all(self, rids: list[int], offsets: list[int]) -> None:
        """Store the offsets of a non-empty batch. Consecutive ids are copied a page at a time."""
        if rids != list(range(rids[0], rids[0] + len(rids))):
            for rid, offset in zip(rids, offsets, strict=True):
                self.put(rid, offset)
            return
        at = 0
        while at < len(rids):
            self.put(rids[at], offsets[at])
            page, start = divmod(rids[at], _PAGE)
            part = packed(offsets[at : at + _PAGE - start])
            self._pages[page][start : start + len(part)] = part
            at += len(part)

    def has(self, rid: int) -> bool:
        """Return whether a record has had a line. Offset 0 is the header, so it means none."""
        return rid >> _PAGE_BITS in self._pages and self.get(rid) > 0

    def get(self, rid: int) -> int:
        """Return the offset of a record that has a line."""
        return self._pages[rid >> _PAGE_BITS][rid & (_PAGE - 1)]


class RecordCache:
    """The memory budget for an engine's checkpointed records, and its open data files.

    Attributes:
        bytes_max: The limit on resident and lent bytes together.
        lent_bytes: The memory of search indexes.
        resident_bytes: BSON size of the checkpointed records in memory.
        reads: Number of records read back.
        evictions: Number of records evicted.
    """

    def __init__(self, disk: Disk, dbpath: str, bytes_max: int) -> None:
        self._disk = disk
        self._dbpath = dbpath
        self.bytes_max = bytes_max
        self.resident_bytes = self.lent_bytes = 0
        self.reads = 0
        self.evictions = 0
        self._cached_files: dict[int, CachedFile] = {}
        self._files: dict[str, DiskFile] = {}

    @property
    def records(self) -> int:
        """Number of records that are currently evicted."""
        return sum(cached_file.evicted_count for cached_file in self._cached_files.values())

    @property
    def evicted_bytes(self) -> int:
        """Total BSON size of the evicted records."""
        return sum(cached_file.evicted_bytes for cached_file in self._cached_files.values())

    @property
    def has_room(self) -> bool:
        """Whether more records can be read in without causing evictions."""
        return (self.resident_bytes + self.lent_bytes) * 8 < self.bytes_max * 7

    def make_room(self, wanted: int) -> None:
        """Evict records until `wanted` more bytes fit or nothing more can be evicted."""
        wanted += self.lent_bytes
        while self.resident_bytes and self.resident_bytes + wanted > self.bytes_max:
            cached_file = max(self._cached_files.values(), key=_resident_bytes)
            over = self.resident_bytes + wanted - self.bytes_max
            share = min(self.bytes_max // _EVICTION_DIVISOR, _EVICTION_BYTES_MAX)
            if not cached_file.evict(max(over, share)):
                return

    def lend(self, size_bytes: int) -> None:
        """Set `lent_bytes`, and evict records to stay within the limit."""
        self.lent_bytes = size_bytes
        self.make_room(0)

    def register(self, cached_file: CachedFile) -> None:
        """Start accounting for a file's records."""
        self._cached_files[id(cached_file)] = cached_file

    def unregister(self, cached_file: CachedFile) -> None:
        """Stop accounting for a file whose collection was dropped."""
        if self._cached_files.pop(id(cached_file), None) is not None:
            self.resident_bytes -= cached_file.resident_bytes

    def file(self, path: str) -> DiskFile:
        """Return an open handle for a data file, from a small LRU cache."""
        file = self._files.pop(path, None)
        if file is None:
            full = f"{self._dbpath}/{path}"
            if not self._disk.exists(full):
                raise StorageDamagedError(full, 0, "the file is missing")
            file = self._disk.open(full)
        self._files[path] = file
        if len(self._files) > _OPEN_FILES:
            self.close_file(next(iter(self._files)))
        return file

    def full_path(self, path: str) -> str:
        """Return the absolute path of a data file."""
        return f"{self._dbpath}/{path}"

    def close_file(self, path: str) -> None:
        """Close a data file, if it is open."""
        file = self._files.pop(path, None)
        if file is not None:
            file.close()

    def close(self) -> None:
        """Close all files and break the reference cycles between them and their records."""
        for cached_file in self._cached_files.values():
            cached_file.forget_resident()
        for path in list(self._files):
            self.close_file(path)


class CachedFile:
    """The cache state of one data file: its line offsets and its resident records.

    Attributes:
        path: The data file, relative to the dbpath.
        offsets: The offset of each record's line.
        resident_bytes: BSON size of this file's evictable records in memory.
        evicted_count: Number of evicted records.
        evicted_bytes: Their total BSON size.
    """

    __slots__ = (
        "_cache",
        "_dropped",
        "_resident",
        "_stale",
        "evicted_bytes",
        "evicted_count",
        "offsets",
        "path",
        "resident_bytes",
        "typical_line_bytes",
    )  # fmt: skip

    def __init__(self, cache: RecordCache, path: str) -> None:
        self._cache = cache
        self.path = path
        self.offsets = Offsets()
        self.resident_bytes = 0
        self.evicted_count = 0
        self.evicted_bytes = 0
        self.typical_line_bytes = 512
        self._resident: deque[Record] = deque()
        self._stale = 0
        self._dropped = False
        cache.register(self)

    # -- residency -------------------------------------------------------------------------------

    def make_evictable(self, record: Record) -> None:
        """Make a resident record evictable, now that its line is in the file."""
        record.cached_file = self
        self._resident.append(record)
        size = len(record.raw)
        self.resident_bytes += size
        self._cache.resident_bytes += size

    def register_loaded(self, resident: list[Record], count: int, size: int) -> None:
        """Account for a loaded file of `count` records and `size` bytes, resident or not."""
        self._resident.extend(resident)
        self.resident_bytes = sum([len(record.raw) for record in resident])
        self._cache.resident_bytes += self.resident_bytes
        self.evicted_count = count - len(resident)
        self.evicted_bytes = size - self.resident_bytes

    def detach(self, record: Record) -> None:
        """Make a record that is being superseded permanently resident, reading it if needed."""
        size = len(record.raw)
        record.cached_file = None
        self.resident_bytes -= size
        self._cache.resident_bytes -= size
        self._stale += 1
        if self._stale > _STALE_SLACK and self._stale * 2 > len(self._resident):
            self._resident = deque(
                [record for record in self._resident if record.cached_file is self]
            )
            self._stale = 0

    def evict(self, wanted: int) -> int:
        """Evict records until `wanted` bytes are freed; return the number of bytes freed."""
        freed = 0
        queue = self._resident
        for _ in range(len(queue)):
            if freed >= wanted:
                break
            record = queue.popleft()
            if record.cached_file is not self:
                self._stale -= 1
            elif record.is_decoded:
                queue.append(record)
            elif record.__class__ is Record:
                size = len(record.raw)
                del record.raw
                record.__class__ = EvictedRecord
                self.evicted_count += 1
                self._cache.evictions += 1
                freed += size
        self.evicted_bytes += freed
        self.resident_bytes -= freed
        self._cache.resident_bytes -= freed
        return freed

    def forget_resident(self) -> None:
        """Break the reference cycles between this object and its records."""
        self._resident.clear()

    def drop(self) -> None:
        """Stop serving reads, because the collection was dropped."""
        self._dropped = True
        self.forget_resident()
        self._cache.unregister(self)
        self._cache.close_file(self.path)

    def move(self, path: str, offsets: Offsets) -> None:
        """Switch to the file that compaction wrote."""
        self._cache.close_file(self.path)
        self.path, self.offsets = path, offsets

    # -- reading back ----------------------------------------------------------------------------

    def read_back(self, record: Record) -> bytes:
        """Make an evicted record resident and return its BSON."""
        self.read_back_all([record])
        return record.raw

    def read_back_all(self, records: list[Record]) -> None:
        """Make the evicted ones among these records resident."""
        for evicted, raws in self._read_evicted(records):
            self._restore(evicted, raws)

    def peek_all(self, records: list[Record]) -> list[bytes]:
        """Return the BSON of records, leaving the evicted ones evicted unless there is room.

        A scan that made them resident would evict the very records that it reads next.
        """
        if self._cache.has_room:
            self.read_back_all(records)
        read: dict[Record, bytes] = {}
        for evicted, raws in self._read_evicted(records):
            read.update(zip(evicted, raws, strict=True))
        return [read.get(record) or record.raw for record in records]

    def _read_evicted(self, records: list[Record]) -> Iterator[tuple[list[Record], list[bytes]]]:
        """Yield the evicted ones among these records with their BSON, one read at a time."""
        evicted: list[Record] = [record for record in records if record.__class__ is EvictedRecord]
        if not evicted:
            return
        if self._dropped:
            raise MongoError(Code.QUERY_PLAN_KILLED, "collection dropped while it was read")
        offsets = list(map(self.offsets.get, [record.rid for record in evicted]))
        if offsets != sorted(offsets):
            evicted.sort(key=lambda record: self.offsets.get(record.rid))
            offsets.sort()
        start = 0
        while start < len(evicted):
            end = start + 1
            while (
                end < len(evicted)
                and offsets[end] - offsets[end - 1] < _GAP_BYTES
                and offsets[end] - offsets[start] < _PIECE_BYTES
            ):
                end += 1
            yield (
                evicted[start:end],
                self._parse(evicted[start:end], self._lines(offsets[start:end])),
            )
            start = end

    def _lines(self, offsets: list[int]) -> list[bytes]:
        """Read the lines at these offsets, which are sorted and close together."""
        file = self._cache.file(self.path)
        first = offsets[0]
        block = self._read(file, first, offsets[-1] - first + 2 * self.typical_line_bytes)
        lines: list[bytes] = []
        step = max(4096, self.typical_line_bytes)
        for offset in offsets:
            at = offset - first
            end = block.find(b"\n", at)
            while end < 0:
                more = self._read(file, first + len(block), step)
                if not more:
                    raise self._corruption(offset, "the line is incomplete")
                block += more
                step *= 2
                end = block.find(b"\n", at)
            lines.append(block[at:end])
        self.typical_line_bytes = (7 * self.typical_line_bytes + len(lines[-1])) // 8 + 8
        return lines

    def _read(self, file: DiskFile, offset: int, size: int) -> bytes:
        try:
            return file.read_at(offset, size)
        except OSError as error:
            raise MongoError(
                Code.FILE_STREAM_FAILED, f"{self._cache.full_path(self.path)}: {error.strerror}"
            ) from error

    def _parse(self, records: list[Record], lines: list[bytes]) -> list[bytes]:
        """Verify the records' lines and convert them to BSON."""
        text = b"\n".join(lines)
        parsed = parse_lines(text) if have_valid_checksums(lines) else []
        if [parsed_line.rid for parsed_line in parsed] != [record.rid for record in records]:
            wrong = next(
                record
                for record, line in zip(records, lines, strict=True)
                if not has_valid_checksum(line) or line_rid(line) != (record.rid, False)
            )
            raise self._corruption(self.offsets.get(wrong.rid), "the line is damaged (checksum)")
        values = [parsed_line.o for parsed_line in parsed]
        self._cache.reads += len(records)
        return (
            encode_plain(values)
            if b'{"$' not in text
            else [
                read_document(value, line.count(b'{"$'))[0]
                for value, line in zip(values, lines, strict=True)
            ]
        )

    def _restore(self, records: list[Record], raws: list[bytes]) -> None:
        total = sum(map(len, raws))
        self._cache.make_room(total)
        for record, raw in zip(records, raws, strict=True):
            record.raw = raw
            record.__class__ = Record
            self._resident.append(record)
        self.evicted_count -= len(records)
        self.evicted_bytes -= total
        self.resident_bytes += total
        self._cache.resident_bytes += total

    def _corruption(self, offset: int, reason: str) -> StorageDamagedError:
        """Return a corruption error that names the line at this offset."""
        file = self._cache.file(self.path)
        number, scanned = 1, 0
        while scanned < offset:
            piece = file.read_at(scanned, min(_PIECE_BYTES, offset - scanned))
            if not piece:
                break
            number += piece.count(b"\n")
            scanned += len(piece)
        return StorageDamagedError(self._cache.full_path(self.path), number, reason)


def _resident_bytes(cached_file: CachedFile) -> int:
    return cached_file.resident_bytes
