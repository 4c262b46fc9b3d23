"""The record table and the `_id` table of a paged collection, which replace two dictionaries.

A `Record` exists only while it is unsaved, cached, or in use. Code recognizes a version by the
identity of its `Record`, so an evicted one is forgotten only once nothing else refers to it.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Container, Iterable, Iterator, Mapping, MutableMapping, Sequence
from functools import reduce
from itertools import compress, filterfalse, repeat
from operator import and_, or_
from sys import getrefcount
from typing import Any, Final
from weakref import WeakSet

from psdb_base.scheduling.pausing import CHUNK, LONG_SCAN_BYTES, pace, pausable
from psdb_store.files.line_reader import IS_EXACT
from psdb_store.indexes.btree import BTree
from psdb_store.pages.excerpts import Excerpts
from psdb_store.pages.timestamps import Timestamps
from psdb_store.pages.tree import PagedTree
from psdb_store.records.record import NOT_PLAIN, EvictedRecord, Record, evicted_records
from psdb_store.records.record_cache import UNCACHED_BYTES_MAX, CachedFile

SWEEP_RECORDS: Final = 4096
"""After this many new evicted records, twice as many of the oldest are forgotten if possible."""
_RID_BYTES: Final = 8
_SAMPLE_STEP: Final = 16
_KEPT_RECORDS: Final = 512


def _reference_counts(objects: list[Any]) -> Iterator[int]:
    # Weak references would do, but records would have to be tracked by the garbage collector.
    return map(getrefcount, objects)


_UNREFERENCED: Final = next(_reference_counts([object()]))


class PagedRecords(MutableMapping[int, Record]):
    """Maps record ids to the latest versions: those in memory, and those in the directory.

    Attributes:
        loaded: The records that exist as objects.
        gone: The deleted records that may still have an entry in the directory.
    """

    def __init__(self, loaded: dict[int, Record], cached_file: CachedFile, at: int) -> None:
        """`at` is a time at which every snapshot sees the records that are not in `loaded`."""
        self.loaded = loaded
        self.gone: set[int] = set()
        self.timestamps = Timestamps(at)
        self._cached_file = cached_file
        self._evicted = deque([rid for rid, one in loaded.items() if type(one) is EvictedRecord])
        self._unswept = 0
        self._pins: WeakSet[PinnedRecords] | None = None
        cached_file.on_evicted = self._note_evicted

    def get(self, rid: int, default: Any = None) -> Any:
        record = self.loaded.get(rid)
        if record is not None:
            return record
        if rid in self.gone or not (entry := self._cached_file.directory.get(rid)):
            return default
        return self._create({rid: entry})[0]

    def get_all(self, rids: Sequence[int]) -> list[Record]:
        """Return those of the records that exist."""
        loaded = self.loaded
        found: list[Any] = list(map(loaded.get, rids))
        if all(found):
            return found
        absent = [rid for rid in rids if rid not in loaded and rid not in self.gone]
        pairs = zip(absent, self._cached_file.directory.get_all(absent), strict=True)
        # The list keeps its records from being forgotten meanwhile.
        found += self._create({rid: entry for rid, entry in pairs if entry})
        return list(filter(None, map(loaded.get, rids)))

    def read_all(self, rids: Sequence[int]) -> list[Record]:
        """Like `get_all`, for a caller that needs their BSON.

        The records that are only on disk are read at once, without first being evicted records.
        """
        cached_file, absent = self._cached_file, list(filterfalse(self.loaded.__contains__, rids))
        if absent and cached_file.is_one_batch(len(absent)):
            if self.gone:
                absent = list(filterfalse(self.gone.__contains__, absent))
            if not all(entries := cached_file.directory.get_all(absent)):
                absent, entries = list(compress(absent, entries)), list(filter(None, entries))
            if not all(raws := cached_file.bounded_raws(entries)):  # far above the average size
                absent, entries = list(compress(absent, raws)), list(compress(entries, raws))
                raws = list(filter(None, raws))
            if raws:
                records = cached_file.load(absent, self.timestamps.of(absent), raws)
                self._add(absent, records, entries)
                if len(records) == len(rids):
                    return records
        return self.get_all(rids)

    def keep(self, rids: Sequence[int]) -> bool:
        """Read records into the cache, unless the whole collection could not stay there."""
        if not self._cached_file.fits:
            return False
        for start in range(0, len(rids), _KEPT_RECORDS):
            self.read_all(rids[start : start + _KEPT_RECORDS])
        return True

    def _add(self, rids: list[int], records: list[Record], entries: Iterable[int]) -> None:
        for record in compress(records, map(and_, entries, repeat(IS_EXACT))):
            record.doc = NOT_PLAIN
        self.loaded.update(zip(rids, records, strict=True))

    def existing(self, rids: Sequence[int]) -> list[int]:
        """Return the ids of those records that exist, without creating any."""
        loaded, gone = self.loaded, self.gone
        entries = self._cached_file.directory.get_all(rids)
        if all(entries) and gone.isdisjoint(rids):
            return list(rids)
        pairs = zip(rids, entries, strict=True)
        return [rid for rid, entry in pairs if (entry and rid not in gone) or rid in loaded]

    @property
    def has_blocks(self) -> bool:
        """Whether most of the data file can be read from blocks."""
        blocks = self._cached_file.blocks
        return self._cached_file.uses_blocks and 2 * blocks.covered_bytes > blocks.saved_bytes

    def raws(
        self, rids: Sequence[int], held: Mapping[int, Record]
    ) -> tuple[list[bytes], list[int]] | None:
        """Return the BSON of existing records for a scan, without creating or caching them.

        Also return the positions of those that are not plain. Return None if they are too large.

        Args:
            held: The versions to use instead of the latest ones.
        """
        known = filter(None, map(self.loaded.get, rids))
        others = {record.rid: record for record in known if type(record) is Record} | dict(held)
        cold = [rid for rid in rids if rid not in others] if others else rids
        entries = self._cached_file.directory.get_all(cold)
        if (raws := self._cached_file.raws(entries)) is None:
            return None
        exact = {rid for rid, record in others.items() if record.doc is NOT_PLAIN}
        if reduce(or_, entries, 0) & IS_EXACT:
            exact.update(compress(cold, map(IS_EXACT.__and__, entries)))
        if others:
            read = iter(raws)
            raws = [others[rid].raw if rid in others else next(read) for rid in rids]
        return raws, [at for at, rid in enumerate(rids) if rid in exact] if exact else []

    def excerpts(self, rids: Sequence[int]) -> Excerpts | None:
        """Return the documents of existing records, as far as possible from their lines.

        Return None if one is so long that it needs pause points.
        """
        known = filter(None, map(self.loaded.get, rids))
        others = {record.rid: record for record in known if record.cached_file is None}
        entries = self._cached_file.directory.get_all(rids)
        if reduce(or_, entries, 0) & IS_EXACT:
            exact = [rid for rid, entry in zip(rids, entries, strict=True) if entry & IS_EXACT]
            others = {record.rid: record for record in self.get_all(exact)} | others
        records = [others[rid] for rid in rids if rid in others] if others else []
        if records:
            entries = [entry for rid, entry in zip(rids, entries, strict=True) if rid not in others]
        texts = self._cached_file.texts(sorted(entries), LONG_SCAN_BYTES)
        if texts is None or any(len(record.raw) >= LONG_SCAN_BYTES for record in records):
            return None
        return Excerpts(texts, records)

    def _create(self, entries: dict[int, int]) -> list[Record]:
        """Create records without reading a file, so most are evicted ones."""
        rids, cached_file = list(entries), self._cached_file
        stamps = self.timestamps.of(rids)
        if raws := cached_file.cached_raws(entries.values()):
            self._add(rids, records := cached_file.load(rids, stamps, raws), entries.values())
        else:
            self._add(rids, records := evicted_records(rids, stamps, cached_file), entries.values())
            self._note_evicted(rids)
        return records

    def _note_evicted(self, rids: list[int]) -> None:
        self._evicted += rids
        self._unswept += len(rids)
        if self._unswept >= SWEEP_RECORDS:
            count, self._unswept = min(2 * self._unswept, len(self._evicted)), 0
            self._forget({self._evicted.popleft(): None for _ in range(count)})

    def _forget(self, rids: Iterable[int]) -> None:
        """Drop those of the records that are evicted and unused."""
        loaded = self.loaded
        records = [loaded.pop(rid) for rid in rids if type(loaded.get(rid)) is EvictedRecord]
        counts = list(_reference_counts(records))
        self.timestamps.remember(records)
        for record, count in zip(records, counts, strict=True):
            if count > _UNREFERENCED:
                loaded[record.rid] = record
                self._evicted.append(record.rid)

    def pin(self, rids: Container[int]) -> PinnedRecords:
        """Keep the current versions of some records readable, without loading them."""
        pinned = PinnedRecords(self, rids)
        self._pins = self._pins or WeakSet()
        self._pins.add(pinned)
        return pinned

    def _superseding(self, rid: int, pins: WeakSet[PinnedRecords]) -> None:
        if not pins:
            self._pins = None
        elif (old := self.loaded.get(rid)) is not None:  # a writer holds the version it changes
            for pinned in pins:
                if rid in pinned.rids:
                    pinned.superseded.setdefault(rid, old)

    def __getitem__(self, rid: int) -> Record:
        record: Record | None = self.get(rid)
        if record is None:
            raise KeyError(rid)
        return record

    def __setitem__(self, rid: int, record: Record) -> None:
        if self._pins is not None:
            self._superseding(rid, self._pins)
        self.loaded[rid] = record
        self.gone.discard(rid)

    def update(self, pairs: Any = (), /, **_: Any) -> None:
        """Add records that are not in the table."""
        added = dict(pairs)
        self.loaded.update(added)
        if self.gone:
            self.gone.difference_update(added)

    def __delitem__(self, rid: int) -> None:
        if self._pins is not None:
            self._superseding(rid, self._pins)
        self.loaded.pop(rid, None)
        self.gone.add(rid)

    def __iter__(self) -> Iterator[int]:
        stored = self._cached_file.directory.rids(None, 1 << 62)
        return iter(sorted({*stored, *self.loaded} - self.gone))

    def __len__(self) -> int:
        return sum(1 for _ in self)


class PinnedRecords:
    """Some records as they were at one moment; see `PagedRecords.pin`.

    Attributes:
        superseded: The versions of that moment that have been changed or deleted since.
    """

    def __init__(self, records: PagedRecords, rids: Container[int]) -> None:
        self._records = records
        self.rids = rids
        self.superseded: dict[int, Record] = {}

    def get_all(self, rids: list[int]) -> list[Record]:
        """Return records that existed at that moment."""
        if not self.superseded:
            return self._records.get_all(rids)
        return [self.superseded.get(rid) or self._records[rid] for rid in rids]

    @pausable
    def cold_raws(
        self, rids: Sequence[int], *, keeps: bool
    ) -> tuple[list[bytes], list[int]] | None:
        """Like `PagedRecords.raws`, but also None if most records are in memory.

        With `keeps`, they are first read into the cache, if that has room.
        """
        sample = list(map(type, map(self._records.loaded.get, rids[::_SAMPLE_STEP])))
        if 2 * sample.count(Record) > len(sample):
            return None
        if keeps and self._records.keep(rids):
            return None
        raws, unusual, size = list[bytes](), list[int](), 0
        for start in range(0, len(rids), CHUNK):
            part = self._records.raws(rids[start : start + CHUNK], self.superseded)
            if part is None or (size := size + sum(map(len, part[0]))) > UNCACHED_BYTES_MAX:
                return None
            raws += part[0]
            unusual += [start + at for at in part[1]]
            pace(CHUNK)
        return raws, unusual


class TreeIds(MutableMapping[bytes, int]):
    """Maps `_id` keys to record ids, in a tree that also serves as the `_id_` index.

    A collection with a collation uses it even without pages, because the tree can hold a key twice:
    values that were distinct when they were written may be equal under another collation library.
    A lookup then finds the first record, and a scan finds all.
    """

    def __init__(self, tree: BTree | PagedTree) -> None:
        self.tree = tree
        self._bound: bytes | None = None

    def _upper_bound(self) -> bytes:
        """Return a string above all keys. Most new keys ascend, so it saves their lookups."""
        if self._bound is None:
            self._bound = next(self.tree.irange(b"", None, reverse=True), b"")
        return self._bound

    def get(self, key: bytes, default: Any = None) -> Any:
        if key < (self._bound or self._upper_bound()):
            for entry in self.tree.irange(key, key + b"\xff"):
                return int.from_bytes(entry[-_RID_BYTES:])
        return default

    def __getitem__(self, key: bytes) -> int:
        rid: int | None = self.get(key)
        if rid is None:
            raise KeyError(key)
        return rid

    def __contains__(self, key: Any) -> bool:
        return self.get(key) is not None

    def __setitem__(self, key: bytes, rid: int) -> None:
        self.update({key: rid})

    def update(self, ids: Any = (), /, **_: Any) -> None:
        """Add keys that are not in the table."""
        if entries := id_entries(ids):
            if self._bound is not None:
                self._bound = max(self._bound, *entries)
            self.tree.add_new(entries)

    def __delitem__(self, key: bytes) -> None:
        self.remove_all({key: self[key]})

    def remove_all(self, ids: Mapping[bytes, int]) -> None:
        """Remove keys that are in the table, given with their record ids."""
        self.tree.remove_present(id_entries(ids))

    def __iter__(self) -> Iterator[bytes]:
        return iter([entry[:-_RID_BYTES] for entry in self.tree])

    def __len__(self) -> int:
        return self.tree.count


def id_entries(ids: Mapping[bytes, int] | Iterable[tuple[bytes, int]]) -> list[bytes]:
    """Return the index entries of `_id` keys and their record ids."""
    if isinstance(ids, TreeIds):
        return list(ids.tree)
    pairs = ids.items() if isinstance(ids, Mapping) else ids
    return [key + rid.to_bytes(_RID_BYTES) for key, rid in pairs]
