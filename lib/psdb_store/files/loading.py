"""Loading of data files at startup: one pass builds the records, `_id` table and indexes.

A small collection is loaded into memory in full. For a large one only `_id` and the indexed fields
are parsed; its records start evicted (see `lazy_record_map`) and are read in the background once
the engine is serving.

A line is treated as live until a later line replaces it, and its index entries are removed at the
end. A deleted record can reappear with the same record id: a checkpoint saved it, a step-down
rolled it back, and a later leader committed it after all.
"""

from __future__ import annotations

import asyncio
from collections.abc import MutableMapping
from contextlib import nullcontext
from functools import partial
from io import BytesIO
from itertools import accumulate, compress
from operator import lt
from typing import Any, Final

from psdb_base.documents.values import MISSING, Document
from psdb_base.encoding.extjson import EXACT
from psdb_base.errors import MongoError
from psdb_store.errors import StorageDamagedError
from psdb_store.files.data_file import (
    THREAD,
    DataFile,
    Line,
    blocks,
    check_exists,
    check_header,
    line_parser,
    parse_ids,
    verify,
)
from psdb_store.files.document_json import id_keys, read_document, read_plain
from psdb_store.indexes.index import IdIndex
from psdb_store.indexes.kinds import make_index
from psdb_store.options import StoreOptions
from psdb_store.records.catalog import Catalog, attach_index, make_collection
from psdb_store.records.collection import Collection
from psdb_store.records.lazy_record_map import LazyRecordMap
from psdb_store.records.record import NOT_PLAIN, Record
from psdb_store.records.record_cache import CachedFile, RecordCache, packed
from psdb_world import collector
from psdb_world.ports import Disk, World

_WARM_PAUSE_SECONDS: Final = 0.001
_LOGGED_DOCUMENTS_MIN: Final = 100_000
_PROGRESS_SECONDS: Final = 1.0
_BATCH_BYTES: Final = 32 * 1024
"""Bytes parsed at a time, small enough for the resulting objects to stay in the CPU cache."""


async def open_data_file(
    disk: Disk, record_cache: RecordCache, entry: dict[str, Any], options: StoreOptions
) -> DataFile:
    """Verify a file listed in the manifest. Raises StorageDamagedError if it is corrupt."""
    path = record_cache.full_path(entry["path"])
    digest = await verify(disk, path, entry, options.block_bytes)
    cached_file = CachedFile(record_cache, entry["path"])
    return DataFile(entry["path"], cached_file, entry["bytes"], entry["lines"], digest)


class _Progress:
    """Reports how many documents, over all collections, have been loaded."""

    def __init__(self, world: World, options: StoreOptions, total: int) -> None:
        self._log, self._clock = world.log.bind(component="RECOVERY"), world.clock
        self._callback, self._total = options.on_loading, total
        self._last_logged = world.clock.monotonic()
        self.finished = 0

    def report(self, ns: str, count: int) -> None:
        """Report that `count` documents of the current collection are loaded."""
        done, now = min(self.finished + count, self._total), self._clock.monotonic()
        if self._callback is not None:
            self._callback(done, self._total)
        elif now - self._last_logged >= _PROGRESS_SECONDS:
            self._last_logged = now
            self._log.info(7100006, "Loading a collection", ns=ns, documents=done, of=self._total)


async def load_collections(
    world: World,
    record_cache: RecordCache,
    catalog: Catalog,
    rows: list[dict[str, Any]],
    options: StoreOptions,
    at: int,
) -> None:
    """Create the collections listed in the manifest and load their data files.

    Args:
        rows: The manifest's collection entries.
        at: See `load_collection`.
    """
    log, wall_ms = world.log.bind(component="RECOVERY"), world.clock.now_ms()
    progress = _Progress(world, options, sum(row["count"] for row in rows if row["files"]))
    for fields in rows:
        db, _, name = fields["ns"].partition(".")
        collection_options = read_document(fields["options"])[1]
        c = make_collection(db, name, bytes.fromhex(fields["uuid"]), collection_options)
        for spec in fields["indexes"]:
            attach_index(c, make_index(c, read_document(spec)[1], wall_ms))
        if fields["files"]:
            await load_collection(world, record_cache, c, fields, options, at, progress)
            progress.finished += c.count
            if c.count >= _LOGGED_DOCUMENTS_MIN:
                log.info(
                    7100005,
                    "Loaded a collection",
                    ns=c.ns,
                    documents=c.count,
                    bytes=c.storage_size_bytes,
                )
        c.next_rid = max(c.next_rid, fields["nextRid"])
        c.saved_rid = c.next_rid - 1
        catalog.add(c)


async def load_collection(
    world: World,
    record_cache: RecordCache,
    c: Collection,
    fields: dict[str, Any],
    options: StoreOptions,
    at: int,
    progress: _Progress,
) -> None:
    """Load a collection's records from its data file and build its indexes.

    Args:
        c: The empty collection, with its indexes attached.
        fields: Its manifest entry, which lists one file.
        at: The manifest's cluster time as an integer. It becomes every record's timestamp.

    Raises StorageDamagedError if the file is corrupt.
    """
    disk, entry = world.disk, fields["files"][0]
    path = record_cache.full_path(entry["path"])
    check_exists(disk, path)
    c.data = DataFile(
        entry["path"], CachedFile(record_cache, entry["path"]), entry["bytes"], entry["lines"]
    )
    lazy = fields["count"] > options.eager_documents and "dataSize" in fields
    loader = _Loader(c, c.data.cached_file, at, lazy=lazy)
    freezing = collector.freezing if options.gc_freeze else nullcontext
    try:
        async for block in blocks(disk, path, c.data.size, options.block_bytes):
            hashed = disk.submit(THREAD, partial(c.data.digest.update, block))  # in parallel
            with freezing():
                loader.load_block(path, block)
            progress.report(c.ns, min(len(loader.rids), fields["count"]))
            await hashed
        _check_digest(path, c.data, entry)
    except Exception:
        await verify(disk, path, entry, options.block_bytes)  # raises with the corrupt line
        raise
    with freezing():
        loader.finish(fields["dataSize"] if lazy else 0)
    record_cache.make_room(0)
    c.saved_rid = c.next_rid - 1


def _check_digest(path: str, data: DataFile, entry: dict[str, Any]) -> None:
    if data.digest.hexdigest() != entry["digest"]:
        raise StorageDamagedError(path, 0, "the file does not have the digest in the manifest")


async def warm_up(
    world: World, record_cache: RecordCache, catalog: Catalog, slice_documents: int
) -> None:
    """Read the records of large collections into memory while the cache has free space."""
    try:
        for c in catalog.all():
            after: int | None = None
            while (
                c.data is not None
                and c.data.cached_file.evicted_count
                and not c.dropped
                and record_cache.has_room
            ):
                records = c.scan(after, slice_documents)
                if not records:
                    break
                after = records[-1].rid
                await asyncio.sleep(_WARM_PAUSE_SECONDS)
    except MongoError as error:
        log = world.log.bind(component="STORAGE")
        log.error(7100007, "Cannot read a data file", error=error.message)


class _Loader:
    """Loads one data file.

    Attributes:
        rids: The record id of each line read so far.
    """

    def __init__(self, c: Collection, cached_file: CachedFile, at: int, *, lazy: bool) -> None:
        self.rids: list[int] = []
        self._id_keys: list[bytes] = []  # one per line; empty for a deletion
        self._ascends = True  # no line has replaced or deleted another, so `c.ids` is current
        self._c = c
        self._cached_file = cached_file
        self._at = at
        self._lazy = lazy
        self._offset = 0
        self._resident: dict[int, Record] = {}
        self._indexes = [index for index in c.indexes.values() if not isinstance(index, IdIndex)]
        self._entries: list[list[bytes]] = [[] for _ in self._indexes]
        self._unindexed: dict[int, Document] = {}
        self._replacements: dict[int, list[list[bytes]]] = {}
        self._key_errors: dict[int, MongoError] = {}
        needed = [index.key_fields for index in self._indexes]
        names = sorted({name for fields in needed for name in fields or ()})
        self._parse = line_parser(names if lazy and None not in needed else None)

    def load_block(self, path: str, block: bytes) -> None:
        """Load a block of whole lines."""
        pieces = BytesIO(block)
        if not self._offset:
            header = pieces.readline()
            check_header(path, header)
            self._offset = len(header)
        while lines := pieces.readlines(_BATCH_BYTES):
            self._load_lines(lines)

    def _load_lines(self, lines: list[bytes]) -> None:
        block = b"".join(lines)
        offsets = list(accumulate(map(len, lines), initial=self._offset))
        self._offset = offsets.pop()
        if not (self._lazy and self._load_batch(block, offsets)):
            for line, fields, offset in zip(lines, self._parse(block), offsets, strict=True):
                self._load_line(line, fields, offset)
        self._index_new()

    def _load_batch(self, block: bytes, offsets: list[int]) -> bool:
        """Load a batch of lines as evicted records.

        Returns False, without loading any, if a line is a deletion, is in the exact form, or
        replaces an indexed record.
        """
        has_tags = b"$" in block
        if self._c.is_timeseries or (has_tags and EXACT.encode() in block):
            return False
        parsed: list[Any] = self._parse(block) if self._indexes else parse_ids(block)
        rids = [line.rid for line in parsed]
        ascends = self._still_ascending(rids)
        if not ascends and (not all(rids) or (self._indexes and not self._are_new(rids))):
            return False
        if self._indexes:
            docs = [line.o for line in parsed]
            ids = [doc.get("_id", MISSING) for doc in docs]
            self._unindexed.update(
                zip(rids, map(read_plain, docs) if has_tags else docs, strict=True)
            )
        else:
            ids = [line.o.id for line in parsed]
        self._add_ids(rids, id_keys(ids, self._c.collation, has_tags=has_tags), ascends=ascends)
        self._cached_file.offsets.put_all(rids, offsets)
        return True

    def _still_ascending(self, rids: list[int]) -> bool:
        """Return whether these record ids, and all earlier ones, are in ascending order."""
        return self._ascends and all(map(lt, [*(self.rids[-1:] or [0]), *rids], rids))

    def _add_ids(self, rids: list[int], keys: list[bytes], *, ascends: bool) -> None:
        """Store record ids and `_id` keys, filling `c.ids` while they are in the CPU cache."""
        self._ascends = ascends
        if ascends:
            self._c.ids.update(zip(keys, rids, strict=True))
        elif self._resident:
            for rid in rids:
                self._resident.pop(rid, None)
        self.rids += rids
        self._id_keys += keys

    def _are_new(self, rids: list[int]) -> bool:
        return len(set(rids)) == len(rids) and not any(map(self._cached_file.offsets.has, rids))

    def _load_line(self, line: bytes, parsed: Line, offset: int) -> None:
        rid, value = parsed.rid, parsed.o
        if not rid:
            self._load_deletion(parsed.gone)
            return
        tag_count, record = line.count(b'{"$'), None
        if self._lazy and not (tag_count and EXACT in value):
            doc = read_plain(value, tag_count)
        else:
            raw, doc, plain = read_document(value, tag_count)
            record = Record(
                rid, raw, self._at, doc=None if plain else NOT_PLAIN, cached_file=self._cached_file
            )
        self._add_ids([rid], [self._c.key_of(doc, rid)], ascends=self._still_ascending([rid]))
        if record is not None:
            self._resident[rid] = record
        if self._indexes:
            if self._cached_file.offsets.has(rid):
                self._index_new()
                self._index_replacement(rid, doc)
            else:
                self._unindexed[rid] = doc
        self._cached_file.offsets.put(rid, offset)

    def _index_new(self) -> None:
        """Compute the index entries of the documents whose record ids were new."""
        unindexed = self._unindexed
        for at, index in enumerate(self._indexes if unindexed else ()):
            into, make = self._entries[at], index.key_maker
            batch = index.batch_entries(list(unindexed.values()), list(unindexed))
            if batch is not None:
                into += batch[0]
                for arrays in batch[1]:
                    index.note_paths(arrays)
                continue
            for rid, doc in unindexed.items():
                try:
                    keys, paths = make(doc)
                except MongoError as error:  # a later line may replace the document
                    self._key_errors[rid] = error
                    continue
                if paths is not None:
                    index.note_paths(paths)
                for key in keys:
                    into.append(key + rid.to_bytes(8, "big"))
        unindexed.clear()

    def _index_replacement(self, rid: int, doc: Document) -> None:
        """Compute the index entries of a replacement line. `finish` adds them."""
        self._key_errors.pop(rid, None)
        suffix = rid.to_bytes(8, "big")
        replacement = self._replacements[rid] = [[] for _ in self._indexes]
        for at, index in enumerate(self._indexes):
            try:
                keys, paths = index.keys_and_paths(doc)
            except MongoError as error:
                self._key_errors[rid] = error
                continue
            index.note_paths(paths)
            replacement[at] = [key + suffix for key in keys]

    def _load_deletion(self, rid: int) -> None:
        self._index_new()
        self._add_ids([rid], [b""], ascends=False)
        self._key_errors.pop(rid, None)
        if self._indexes and self._cached_file.offsets.has(rid):
            self._replacements[rid] = [[] for _ in self._indexes]

    def finish(self, data_size_bytes: int) -> None:
        """Install the records and index entries. Only a lazy load uses `data_size_bytes`."""
        if self._key_errors:
            raise next(iter(self._key_errors.values()))
        rids = self.rids if self._ascends else self._rebuild_ids()
        resident = list(self._resident.values())
        records: MutableMapping[int, Record] = self._resident
        if self._lazy:
            records = LazyRecordMap(rids, self._at, self._cached_file)
            records.update(self._resident)
        else:
            data_size_bytes = sum([len(record.raw) for record in resident])
        self._cached_file.register_loaded(resident, len(rids), data_size_bytes)
        self._c.load(records, packed(rids), data_size_bytes)
        for number, index in enumerate(self._indexes):
            index.fill(self._final_entries(self._entries[number], number))

    def _rebuild_ids(self) -> list[int]:
        """Rebuild the `_id` table from each record's last line; return the sorted live ids."""
        keys = dict(zip(self.rids, self._id_keys, strict=True))
        ids = self._c.ids
        ids.clear()
        ids.update(zip(keys.values(), keys, strict=True))
        ids.pop(b"", None)
        return sorted(compress(keys, keys.values()))

    def _final_entries(self, entries: list[bytes], number: int) -> list[bytes]:
        """Substitute the index entries of each record's last line for those of earlier lines."""
        if not self._replacements:
            return entries
        suffixes = {rid.to_bytes(8, "big"): None for rid in self._replacements}
        kept = [entry for entry in entries if entry[-8:] not in suffixes]
        for replacement in self._replacements.values():
            kept += replacement[number]
        return kept
