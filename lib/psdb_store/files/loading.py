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

from psdb_base.errors import MongoError
from psdb_base.extjson import EXACT
from psdb_base.values import MISSING, Document
from psdb_store.failures import StorageDamagedError
from psdb_store.files.data_file import (
    THREAD,
    DataFile,
    Line,
    blocks,
    check_exists,
    check_header,
    cut_rest,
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
_WORTH_TELLING_DOCUMENTS: Final = 100_000
_PROGRESS_SECONDS: Final = 1.0
_BITE_BYTES: Final = 32 * 1024
"""Bytes parsed at a time, small enough for the resulting objects to stay in the CPU cache."""


async def open_data_file(
    disk: Disk, cold: RecordCache, entry: dict[str, Any], options: StoreOptions
) -> DataFile:
    """Verify a file listed in the manifest and truncate it to its valid length.

    Raises StorageDamagedError if it is corrupt.
    """
    path = cold.full_path(entry["path"])
    digest = await verify(disk, path, entry, options.block_bytes)
    await disk.submit(THREAD, lambda: cut_rest(disk, path, entry["bytes"]))
    home = CachedFile(cold, entry["path"])
    return DataFile(entry["path"], home, entry["bytes"], entry["lines"], digest)


class _Progress:
    """Reports how many documents, over all collections, have been loaded."""

    def __init__(self, world: World, options: StoreOptions, total: int) -> None:
        self._log, self._clock = world.log.bind(component="RECOVERY"), world.clock
        self._watcher, self._total = options.on_loading, total
        self._told = world.clock.monotonic()
        self.finished = 0

    def reach(self, ns: str, count: int) -> None:
        """Report that `count` documents of the current collection are loaded."""
        done, now = min(self.finished + count, self._total), self._clock.monotonic()
        if self._watcher is not None:
            self._watcher(done, self._total)
        elif now - self._told >= _PROGRESS_SECONDS:
            self._told = now
            self._log.info(7100006, "Loading a collection", ns=ns, documents=done, of=self._total)


async def load_collections(
    world: World,
    cold: RecordCache,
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
        made = read_document(fields["options"])[1]
        c = make_collection(db, name, bytes.fromhex(fields["uuid"]), made)
        for spec in fields["indexes"]:
            attach_index(c, make_index(c, read_document(spec)[1], wall_ms))
        if fields["files"]:
            await load_collection(world, cold, c, fields, options, at, progress)
            progress.finished += c.count
            if c.count >= _WORTH_TELLING_DOCUMENTS:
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
    cold: RecordCache,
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
    path = cold.full_path(entry["path"])
    check_exists(disk, path)
    c.data = DataFile(
        entry["path"], CachedFile(cold, entry["path"]), entry["bytes"], entry["lines"]
    )
    lazy = fields["count"] > options.eager_documents and "dataSize" in fields
    loader = _Loader(c, c.data.home, at, lazy=lazy)
    building = collector.building if options.set_apart else nullcontext
    try:
        async for block in blocks(disk, path, c.data.size, options.block_bytes):
            hashed = disk.submit(THREAD, partial(c.data.digest.update, block))  # in parallel
            with building():
                loader.take(path, block)
            progress.reach(c.ns, min(len(loader.rids), fields["count"]))
            await hashed
        _check_digest(path, c.data, entry)
    except Exception:
        await verify(disk, path, entry, options.block_bytes)  # raises with the corrupt line
        raise
    await disk.submit(THREAD, lambda: cut_rest(disk, path, entry["bytes"]))
    with building():
        loader.finish(fields["dataSize"] if lazy else 0)
    cold.make_room(0)
    c.saved_rid = c.next_rid - 1


def _check_digest(path: str, data: DataFile, entry: dict[str, Any]) -> None:
    if data.digest.hexdigest() != entry["digest"]:
        raise StorageDamagedError(path, 0, "the file does not have the digest in the manifest")


async def warm_up(world: World, cold: RecordCache, catalog: Catalog, slice_documents: int) -> None:
    """Read the records of large collections into memory while the cache has free space."""
    try:
        for c in catalog.all():
            after: int | None = None
            while c.data is not None and c.data.home.cold and not c.dropped and cold.has_room:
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

    def __init__(self, c: Collection, home: CachedFile, at: int, *, lazy: bool) -> None:
        self.rids: list[int] = []
        self._id_keys: list[bytes] = []  # one per line; empty for a deletion
        self._ascends = True  # no line has replaced or deleted another, so `c.ids` is current
        self._c = c
        self._home = home
        self._at = at
        self._lazy = lazy
        self._offset = 0
        self._resident: dict[int, Record] = {}
        self._indexes = [one for one in c.indexes.values() if not isinstance(one, IdIndex)]
        self._entries: list[list[bytes]] = [[] for _ in self._indexes]
        self._fresh: dict[int, Document] = {}
        self._again: dict[int, list[list[bytes]]] = {}
        self._unfit: dict[int, MongoError] = {}
        needed = [index.rests_on for index in self._indexes]
        names = sorted({name for fields in needed for name in fields or ()})
        self._parse = line_parser(names if lazy and None not in needed else None)

    def take(self, path: str, block: bytes) -> None:
        """Load a block of whole lines."""
        pieces = BytesIO(block)
        if not self._offset:
            header = pieces.readline()
            check_header(path, header)
            self._offset = len(header)
        while lines := pieces.readlines(_BITE_BYTES):
            self._take_lines(lines)

    def _take_lines(self, lines: list[bytes]) -> None:
        block = b"".join(lines)
        offsets = list(accumulate(map(len, lines), initial=self._offset))
        self._offset = offsets.pop()
        if not (self._lazy and self._all_at_once(block, offsets)):
            for line, fields, offset in zip(lines, self._parse(block), offsets, strict=True):
                self._one(line, fields, offset)
        self._enter()

    def _all_at_once(self, block: bytes, offsets: list[int]) -> bool:
        """Load a batch of lines as evicted records.

        Returns False, without loading any, if a line is a deletion, is in the exact form, or
        replaces an indexed record.
        """
        has_forms = b"$" in block
        if self._c.is_timeseries or (has_forms and EXACT.encode() in block):
            return False
        parsed: list[Any] = self._parse(block) if self._indexes else parse_ids(block)
        rids = [line.rid for line in parsed]
        ascends = self._go_on(rids)
        if not ascends and (not all(rids) or (self._indexes and not self._are_new(rids))):
            return False
        if self._indexes:
            docs = [line.o for line in parsed]
            ids = [doc.get("_id", MISSING) for doc in docs]
            self._fresh.update(zip(rids, map(read_plain, docs) if has_forms else docs, strict=True))
        else:
            ids = [line.o.id for line in parsed]
        self._note(rids, id_keys(ids, self._c.collation, has_forms=has_forms), ascends=ascends)
        self._home.offsets.put_all(rids, offsets)
        return True

    def _go_on(self, rids: list[int]) -> bool:
        """Return whether these record ids, and all earlier ones, are in ascending order."""
        return self._ascends and all(map(lt, [*(self.rids[-1:] or [0]), *rids], rids))

    def _note(self, rids: list[int], keys: list[bytes], *, ascends: bool) -> None:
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
        return len(set(rids)) == len(rids) and not any(map(self._home.offsets.has, rids))

    def _one(self, line: bytes, parsed: Line, offset: int) -> None:
        rid, value = parsed.rid, parsed.o
        if not rid:
            self._gone(parsed.gone)
            return
        forms, record = line.count(b'{"$'), None
        if self._lazy and not (forms and EXACT in value):
            doc = read_plain(value, forms)
        else:
            raw, doc, plain = read_document(value, forms)
            record = Record(rid, raw, self._at, doc=None if plain else NOT_PLAIN, home=self._home)
        self._note([rid], [self._c.key_of(doc, rid)], ascends=self._go_on([rid]))
        if record is not None:
            self._resident[rid] = record
        if self._indexes:
            if self._home.offsets.has(rid):
                self._enter()
                self._enter_again(rid, doc)
            else:
                self._fresh[rid] = doc
        self._home.offsets.put(rid, offset)

    def _enter(self) -> None:
        """Compute the index entries of the documents whose record ids were new."""
        fresh = self._fresh
        for at, index in enumerate(self._indexes if fresh else ()):
            into, make = self._entries[at], index.key_maker
            simple = index.simple_entries(list(fresh.values()), list(fresh))
            if simple is not None:
                into += simple
                continue
            for rid, doc in fresh.items():
                try:
                    keys, paths = make(doc)
                except MongoError as error:  # a later line may replace the document
                    self._unfit[rid] = error
                    continue
                if paths is not None:
                    index.note_paths(paths)
                for one in keys:
                    into.append(one + rid.to_bytes(8, "big"))
        fresh.clear()

    def _enter_again(self, rid: int, doc: Document) -> None:
        """Compute the index entries of a replacement line. `finish` adds them."""
        self._unfit.pop(rid, None)
        tail = rid.to_bytes(8, "big")
        again = self._again[rid] = [[] for _ in self._indexes]
        for at, index in enumerate(self._indexes):
            try:
                keys, paths = index.keys_and_paths(doc)
            except MongoError as error:
                self._unfit[rid] = error
                continue
            index.note_paths(paths)
            again[at] = [one + tail for one in keys]

    def _gone(self, rid: int) -> None:
        self._enter()
        self._note([rid], [b""], ascends=False)
        self._unfit.pop(rid, None)
        if self._indexes and self._home.offsets.has(rid):
            self._again[rid] = [[] for _ in self._indexes]

    def finish(self, data_size_bytes: int) -> None:
        """Install the records and index entries. Only a lazy load uses `data_size_bytes`."""
        if self._unfit:
            raise next(iter(self._unfit.values()))
        rids = self.rids if self._ascends else self._live()
        resident = list(self._resident.values())
        records: MutableMapping[int, Record] = self._resident
        if self._lazy:
            records = LazyRecordMap(rids, self._at, self._home)
            records.update(self._resident)
        else:
            data_size_bytes = sum([len(record.raw) for record in resident])
        self._home.settle_all(resident, len(rids), data_size_bytes)
        self._c.load(records, packed(rids), data_size_bytes)
        for number, index in enumerate(self._indexes):
            index.fill(self._final(self._entries[number], number))

    def _live(self) -> list[int]:
        """Rebuild the `_id` table from each record's last line; return the sorted live ids."""
        keys = dict(zip(self.rids, self._id_keys, strict=True))
        ids = self._c.ids
        ids.clear()
        ids.update(zip(keys.values(), keys, strict=True))
        ids.pop(b"", None)
        return sorted(compress(keys, keys.values()))

    def _final(self, entries: list[bytes], number: int) -> list[bytes]:
        """Substitute the index entries of each record's last line for those of earlier lines."""
        if not self._again:
            return entries
        tails = {rid.to_bytes(8, "big"): None for rid in self._again}
        kept = [one for one in entries if one[-8:] not in tails]
        for again in self._again.values():
            kept += again[number]
        return kept
