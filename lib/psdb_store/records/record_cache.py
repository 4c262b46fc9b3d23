"""The record cache: evicts checkpointed records from memory and reads them back on demand.

A record is evictable (`Record.cached_file` is set) if it is the latest version and a completed
checkpoint has saved it, so that the last line with its id in the data file is that version.
Superseding a record first reads it back and clears `cached_file`. Old versions, undo and
uncheckpointed changes therefore never depend on a file.

The `MemoryBudget` sets its limit. Eviction takes the oldest residents of the file with the most
resident bytes, skipping records whose decoded document is cached. A scan of a large collection thus
evicts its own records, not those of a small one. Reads are synchronous. They take the BSON from the
file's blocks, and convert a line only if no block has it.
"""

from __future__ import annotations

import errno
from collections import deque
from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress
from itertools import groupby, islice, repeat
from operator import contains
from typing import Final

from psdb_base.encoding.extjson import EXACT
from psdb_base.errors import Code, MongoError
from psdb_base.memory_budget import MemoryBudget
from psdb_base.scheduling.pausing import pausable
from psdb_store.blocks.block_file import BlockFile
from psdb_store.errors import StorageDamagedError
from psdb_store.files.damage import Damage
from psdb_store.files.data_file import parse_lines
from psdb_store.files.document_json import raws_of_plain, read_document
from psdb_store.files.line_reader import LineReader
from psdb_store.pages.directory import PAGE_RECORDS, Directory
from psdb_store.pages.store import PageCache
from psdb_store.records.record import EvictedRecord, Record
from psdb_world.ports import Disk, DiskFile

RECORD_BYTES: Final = 250
"""Measured CPython overhead per record, in addition to its BSON and its `_id` entry."""
_ENTRY_BYTES: Final = 150
"""The same for a document in a cached block."""
_BATCH_BYTES: Final = 4 * 1024 * 1024
UNCACHED_BYTES_MAX: Final = 8 * 1024 * 1024
_OPEN_FILES: Final = 32
_STALE_BYTES_MIN: Final = 256 * 1024
_SKIPS_MAX: Final = 64
"""An eviction ends after this many decoded records. They may be all that is left in the cache."""


class RecordCache:
    """An engine's checkpointed records that are in memory, and its open data files.

    Attributes:
        budget: The engine's memory budget.
        damage: The files that are known to be damaged.
        pages: The pages of indexes and record directories.
        on_superseded: Receives the memory of each checkpointed record that is changed.
        blocks: The BSON that lookups have decompressed, by entry. It only takes spare memory.
        on_blocks_lost: Receives the path of blocks that have a fault, and the reason.
        uses_blocks: Returns whether reads may use blocks.
        conversions: Number of records read back from JSON.
        resident_bytes, resident_count: BSON size and number of the checkpointed records in memory.
        evicted_bytes, records: The same of those that are currently evicted.
        reads: Number of records read back.
        evictions: Number of records evicted.
    """

    def __init__(self, disk: Disk, dbpath: str, bytes_max: int, damage: Damage) -> None:
        self.damage = damage
        self.disk = disk
        self._dbpath = dbpath
        self.budget = MemoryBudget(bytes_max)
        self._bytes_max = bytes_max
        self.pages = PageCache(bytes_max, self.budget.update)
        self.on_superseded: Callable[[int], object] = int
        self.resident_bytes = self.resident_count = 0
        self.evicted_bytes = self.records = 0
        self.on_blocks_lost: Callable[[str, str], None] = lambda _path, _reason: None
        self.uses_blocks: Callable[[], bool] = lambda: True
        self.blocks: dict[BlockFile, dict[int, bytes]] = {}
        self._block_bytes = self._unreported_bytes = 0
        self.reads = self.conversions = 0
        self.evictions = 0
        self._cached_files: dict[int, CachedFile] = {}
        self._files: dict[str, DiskFile] = {}
        self.budget.add("pages", self.pages)
        self.budget.add("records", self)

    @property
    def used_bytes(self) -> int:
        return self.resident_bytes + self.resident_count * RECORD_BYTES + self._block_bytes

    @property
    def has_room(self) -> bool:
        """Whether more records can be read in without causing evictions."""
        return self.budget.used_bytes * 8 < self.budget.bytes_max * 7

    def resize(self, bytes_max: int) -> None:
        self._bytes_max = bytes_max
        self._evict(0)

    def make_room(self, wanted: int = 0) -> None:
        """Evict records until `wanted` more bytes fit or nothing more can be evicted."""
        self._unreported_bytes += wanted
        # Measuring all caches costs as much as reading a record.
        if not wanted or 4 * self._unreported_bytes > self.budget.step_bytes:
            self._unreported_bytes = 0
            self.budget.update()
        self._evict(wanted)

    def can_keep(self, size_bytes: int) -> bool:
        """Return whether more blocks would leave the records half of their memory."""
        return 2 * (self.used_bytes + size_bytes) < self._bytes_max

    def keep_blocks(self, file: BlockFile, raws: dict[int, bytes]) -> None:
        """Cache the content of whole blocks, if there is spare memory."""
        if self.can_keep(size := sum(map(len, raws.values())) + len(raws) * _ENTRY_BYTES):
            self.blocks.setdefault(file, {}).update(raws)
            self._block_bytes += size
            self._unreported_bytes += size

    def forget_blocks(self) -> None:
        self.blocks, self._block_bytes = {}, 0

    def _evict(self, wanted: int) -> None:
        if self.blocks and self.used_bytes + wanted > self._bytes_max:
            self.forget_blocks()
        while self.resident_bytes and (over := self.used_bytes + wanted - self._bytes_max) > 0:
            cached_file = max(self._cached_files.values(), key=_resident_bytes)
            if not cached_file.evict(max(over, self.budget.step_bytes // 2)):
                return

    def register(self, cached_file: CachedFile) -> None:
        """Start accounting for a file's records."""
        self._cached_files[id(cached_file)] = cached_file

    def unregister(self, cached_file: CachedFile) -> None:
        """Stop accounting for a file whose collection was dropped."""
        if self._cached_files.pop(id(cached_file), None) is not None:
            self.resident_bytes -= cached_file.resident_bytes
            self.resident_count -= cached_file.resident_count
            self.evicted_bytes -= cached_file.evicted_bytes
            self.records -= cached_file.evicted_count

    def file(self, path: str) -> DiskFile:
        """Return an open handle for a data file or its blocks, from a small LRU cache."""
        file = self._files.pop(path, None)
        if file is None:
            full = f"{self._dbpath}/{path}"
            if not self.disk.exists(full):
                raise StorageDamagedError(full, 0, "the file is missing")
            file = self.disk.open(full)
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
        self.budget.close()
        # The collector cannot see through a record, so a callback would keep its owner forever.
        self.on_superseded, self.on_blocks_lost = int, lambda _path, _reason: None
        self.uses_blocks, self.damage.on_found = bool, lambda: None
        for cached_file in self._cached_files.values():
            cached_file.close()
        for path in list(self._files):
            self.close_file(path)


class CachedFile:
    """The cache state of one data file: its directory and its resident records.

    Attributes:
        path: The data file, relative to the dbpath.
        directory: Locates each record's line.
        blocks: The BSON of those lines.
        on_evicted: Receives the ids of records that were just evicted.
        resident_bytes, resident_count: BSON size and number of its evictable records in memory.
        evicted_count: Number of evicted records.
        evicted_bytes: Their total BSON size.
        superseded_bytes: The BSON size of the records changed since the last checkpoint began.
    """

    def __init__(self, cache: RecordCache, path: str, saved_bytes: int = 0) -> None:
        self._cache = cache
        self.path = path
        self.directory = Directory()
        self.blocks = BlockFile(cache, path, saved_bytes)
        self.on_evicted: Callable[[list[int]], None] | None = None
        self.resident_bytes = self.resident_count = 0
        self.evicted_count = 0
        self.evicted_bytes = self.superseded_bytes = 0
        self._reader = LineReader()
        self._resident: deque[Record] = deque()
        self._stale_bytes = 0  # of superseded records that are still in that queue
        self._dropped = self._has_read_blocks = False
        cache.register(self)

    # -- residency -------------------------------------------------------------------------------

    def _account(self, size_bytes: int, count: int) -> None:
        self.resident_bytes += size_bytes
        self.resident_count += count
        if not self._dropped:
            self._cache.resident_bytes += size_bytes
            self._cache.resident_count += count

    def make_evictable(self, records: list[Record]) -> None:
        """Make resident records evictable, now that their lines are in the file."""
        for record in records:
            record.cached_file = self
        self._resident += records
        self._account(sum([len(record.raw) for record in records]), len(records))
        self._cache.make_room()

    def make_room(self) -> None:
        self._cache.make_room()

    @property
    def fits(self) -> bool:
        """Whether all its evicted records could be read back with memory to spare."""
        budget, wanted = self._cache.budget, self.evicted_bytes + self.evicted_count * RECORD_BYTES
        return 4 * (budget.used_bytes + wanted) < 3 * budget.bytes_max

    def verify_lines(self, records: list[Record]) -> None:
        """Verify the lines of records that are about to change. Raises StorageDamagedError.

        Recovery needs the old version to replay the change, and must not depend on a block for it.
        """
        if self._has_read_blocks and (rids := [one.rid for one in records if one.cached_file]):
            entries, done = sorted(self.directory.get_all(rids)), 0
            while done < len(entries):
                done += len(self._lines(entries, done))

    def detach(self, record: Record) -> None:
        """Make a record that is being superseded permanently resident, reading it if needed."""
        self._account(-len(record.raw), -1)
        self._cache.on_superseded(len(record.raw) + RECORD_BYTES)
        self.superseded_bytes += len(record.raw)
        record.cached_file = None
        self._stale_bytes += len(record.raw) + RECORD_BYTES
        # The queue is rebuilt in linear time, once that frees as much as its records cost anyway.
        if self._stale_bytes > max(_STALE_BYTES_MIN, self.resident_count * RECORD_BYTES):
            self._resident = deque(
                [record for record in self._resident if record.cached_file is self]
            )
            self._stale_bytes = 0

    def evict(self, wanted: int) -> int:
        """Evict records until `wanted` bytes of memory are freed; return their number."""
        size, rids, queue = 0, list[int](), self._resident
        skips = min(len(queue), _SKIPS_MAX)
        while queue and skips and size + len(rids) * RECORD_BYTES < wanted:
            record = queue.popleft()
            if record.cached_file is not self:
                self._stale_bytes -= len(record.raw) + RECORD_BYTES
            elif record.is_decoded:
                queue.append(record)
                skips -= 1
            elif record.__class__ is Record:
                size += len(record.raw)
                del record.raw
                record.__class__ = EvictedRecord
                rids.append(record.rid)
        self.note_evicted(size, len(rids))
        self._cache.evictions += len(rids)
        self._account(-size, -len(rids))
        if self.on_evicted is not None:
            self.on_evicted(rids)
        return len(rids)

    def close(self) -> None:
        """Release the pages, and break the reference cycles between this object and its records."""
        self._resident.clear()
        self.on_evicted = None
        if self.directory.store is not None:
            self.directory.store.close()

    def drop(self) -> None:
        """Stop serving reads, because the collection was dropped."""
        self._cache.unregister(self)
        self._dropped = True
        self.close()
        self.blocks.close()
        self._cache.close_file(self.path)

    def note_evicted(self, size_bytes: int, count: int) -> None:
        """Account for records that have left memory, or with negative numbers, have returned."""
        self.evicted_bytes += size_bytes
        self.evicted_count += count
        if not self._dropped:
            self._cache.evicted_bytes += size_bytes
            self._cache.records += count

    def note_lines(self, rids: list[int], entries: list[int]) -> None:
        """Enter the lines that a checkpoint appends, which it does even after a drop or damage."""
        if self._dropped:
            return
        try:
            self.directory.put_all(rids, entries)
        except StorageDamagedError:  # a page cannot be recomputed, but the others need their part
            pairs = sorted(zip(rids, entries, strict=True))
            for _, page in groupby(pairs, lambda pair: pair[0] // PAGE_RECORDS):
                with suppress(StorageDamagedError):
                    self.directory.put_all(*map(list, zip(*page, strict=True)))

    @property
    def is_damaged(self) -> bool:
        return self.path in self._cache.damage

    @property
    def uses_blocks(self) -> bool:
        """Whether reads try the blocks, which must not hide the known damage of a data file."""
        return not self.is_damaged and self._cache.uses_blocks()

    def move(self, copy: CachedFile, directory: Directory) -> None:
        """Switch to the file that compaction wrote."""
        self._cache.unregister(copy)
        self._cache.close_file(self.path)
        self.blocks.close()
        self.path, self.directory, self.blocks = copy.path, directory, copy.blocks

    # -- reading back ----------------------------------------------------------------------------

    def read_back(self, record: Record) -> bytes:
        """Make an evicted record resident and return its BSON."""
        (raws,) = self._read([self.directory.get(record.rid)])
        self._cache.make_room(len(raws[0]) + RECORD_BYTES)
        self._restore([record], raws)
        return raws[0]

    def load(self, rids: list[int], stamps: list[int], raws: list[bytes]) -> list[Record]:
        """Create resident records with these timestamps, for lines that have no `Record` yet."""
        none = repeat(None)
        self._cache.make_room((size := sum(map(len, raws))) + len(raws) * RECORD_BYTES)
        records = list(map(Record, rids, raws, stamps, none, none, repeat(self)))
        self._note_resident(records, size)
        return records

    def cached_raws(self, entries: Iterable[int]) -> list[bytes] | None:
        """Return the BSON for directory entries if cached blocks have all of it."""
        if (cached := self._cache.blocks.get(self.blocks)) is None or not self.uses_blocks:
            return None
        if not all(raws := list(map(cached.get, entries, repeat(b"")))):
            return None
        self._cache.reads += len(raws)
        return raws

    def is_one_batch(self, count: int) -> bool:
        """Return whether this many evicted records of the average size fit in memory together."""
        return count * self.evicted_bytes < _BATCH_BYTES * self.evicted_count

    def read_back_all(self, records: list[Record]) -> None:
        """Make the evicted ones among these records resident."""
        room = 0
        for evicted, raws in self._read_evicted(records):
            if room <= 0:  # not for each read, or a batch would evict its own beginning
                size = sum(map(len, raws)) // len(raws) + RECORD_BYTES
                self._cache.make_room(min(size * len(records), _BATCH_BYTES))
                room = _BATCH_BYTES
            room -= self._restore(evicted, raws)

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

    def texts(self, entries: list[int], bytes_max: int) -> list[bytes] | None:
        """Return the lines of sorted entries in blocks, or None if one exceeds `bytes_max`."""
        found, done = [], 0
        self._cache.reads += len(entries)
        while done < len(entries):
            done += len(lines := self._lines(entries, done))
            self._cache.conversions += len(lines)
            found.append(b"".join(lines))
            if len(found[-1]) > bytes_max and max(map(len, lines)) > bytes_max:
                return None
        return found

    def raws(self, entries: list[int]) -> list[bytes] | None:
        """Return the BSON for directory entries without caching it, or None if it is too large."""
        raws = self.bounded_raws(entries)
        return raws if sum(map(len, raws)) <= UNCACHED_BYTES_MAX else None

    def bounded_raws(self, entries: list[int]) -> list[bytes]:
        """Like `raws`, with an empty string for each entry that is left unread at the limit."""
        raws, size = list[bytes](), 0
        for piece in self._read(by_offset := sorted(entries)):
            raws += piece
            if (size := size + sum(map(len, piece))) > UNCACHED_BYTES_MAX:
                raws += repeat(b"", len(entries) - len(raws))
                break
        if by_offset == entries:
            return raws
        return list(map(dict(zip(by_offset, raws, strict=True)).__getitem__, entries))

    def _read(self, entries: list[int]) -> Iterator[list[bytes]]:
        """Yield the BSON for sorted entries, in pieces of bounded size."""
        done, uses_blocks = 0, self.uses_blocks
        while done < len(entries):
            raws = self.blocks.read(entries, done) if uses_blocks else []
            if not raws or not all(raws):
                raws = raws_of_lines(self._lines(entries, done))
                self._cache.conversions += len(raws)
            else:
                self._has_read_blocks = True
            self._cache.reads += len(raws)
            yield raws
            done += len(raws)

    def _lines(self, entries: list[int], start: int) -> list[bytes]:
        """Return the first lines of sorted entries from `start` on."""
        if self._dropped:
            raise MongoError(Code.QUERY_PLAN_KILLED, "collection dropped while it was read")
        cache, path = self._cache, self._cache.full_path(self.path)
        try:
            lines = self._reader.read(cache.file(self.path), path, entries, start)
        except StorageDamagedError as error:
            cache.damage.report(self.path, error)
            raise
        except MongoError as error:
            if getattr(error.__cause__, "errno", None) == errno.EIO:  # a bad sector
                cache.damage.report(self.path, StorageDamagedError(path, 0, "unreadable"))
            raise
        return lines

    def _read_evicted(self, records: list[Record]) -> Iterator[tuple[list[Record], list[bytes]]]:
        """Yield the evicted ones among these records with their BSON, a block at a time."""
        evicted = [record for record in records if record.__class__ is EvictedRecord]
        if not evicted:
            return
        entries = self.directory.get_all([record.rid for record in evicted])
        by_entry = dict(zip(entries, evicted, strict=True))
        entries = sorted(by_entry)
        in_order = map(by_entry.__getitem__, entries)
        for raws in self._read(entries):
            yield list(islice(in_order, len(raws))), raws

    def _restore(self, records: list[Record], raws: list[bytes]) -> int:
        total = sum(map(len, raws))
        for record, raw in zip(records, raws, strict=True):
            record.raw = raw
            record.__class__ = Record
        self._note_resident(records, total)
        return total

    def _note_resident(self, records: list[Record], total: int) -> None:
        self._resident += records
        self.note_evicted(-total, -len(records))
        self._account(total, len(records))


@pausable
def raws_of_lines(lines: list[bytes]) -> list[bytes]:
    """Convert the lines of records to BSON."""
    text = b"".join(lines)
    values = [line.o for line in parse_lines(text)]
    if any(map(contains, values, repeat(EXACT))):
        counts = [line.count(b'{"$') for line in lines]
        return [read_document(*pair)[0] for pair in zip(values, counts, strict=True)]
    return raws_of_plain(values, text)


def _resident_bytes(cached_file: CachedFile) -> int:
    return cached_file.resident_bytes
