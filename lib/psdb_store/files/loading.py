"""Opening the collections of a manifest at startup.

A paged collection is opened from its root, without reading its data file. A small collection is
loaded into memory in full. A large one without a usable root gets new derived files: one pass over
its data file makes the record directory, and a second one the indexes. If its file
is damaged, a collection is opened without content, and reports the damage to each reader.

A later line replaces an earlier one. A deleted record can reappear with the same record id: a
checkpoint saved it, a step-down rolled it back, and a later leader committed it after all.
"""

from __future__ import annotations

from collections.abc import Callable
from contextlib import nullcontext
from functools import partial
from typing import Any, Final

from psdb_base.documents.values import Document
from psdb_base.limits import YIELD_DOCUMENTS
from psdb_base.scheduling.pausing import yield_point
from psdb_store.errors import StorageDamagedError
from psdb_store.files.data_file import (
    THREAD,
    DataFile,
    blocks,
    check_header,
    has_length,
    line_entries,
    new_digest,
    parse_lines,
    verify,
)
from psdb_store.files.document_json import read_document
from psdb_store.files.inventory import Inventory
from psdb_store.indexes.builds import refill
from psdb_store.indexes.kinds import make_index
from psdb_store.options import StoreOptions
from psdb_store.pages.pager import Pager
from psdb_store.records.catalog import Catalog, attach_index, make_collection
from psdb_store.records.collection import Collection
from psdb_store.records.record import NOT_PLAIN, Record
from psdb_store.records.record_cache import CachedFile, RecordCache
from psdb_world import collector
from psdb_world.ports import Disk, World

_LOGGED_DOCUMENTS_MIN: Final = 100_000
_LINE_BYTES: Final = 32
"""The length of a record's line apart from its document."""
_PROGRESS_SECONDS: Final = 1.0
_FIRST_PASS_SHARE: Final = 0.25
"""The part of the progress bar for reading the data file of a collection that is being paged."""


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


class Loader:
    """Opens the collections of one manifest.

    Args:
        at: The manifest's cluster time as an integer. It becomes every record's timestamp.
    """

    def __init__(
        self, world: World, cache: RecordCache, pager: Pager, options: StoreOptions, at: int
    ) -> None:
        self._world, self._cache, self._pager = world, cache, pager
        self._options, self._at = options, at

    async def load(self, catalog: Catalog, inventory: Inventory) -> None:
        """Add the collections of the manifest. Raises StorageDamagedError."""
        rows = inventory.manifest["collections"]
        collections = [await self._open(row) for row in rows]
        unread = [at for at, c in enumerate(collections) if c.data is not None and c.pages is None]
        progress = _Progress(self._world, self._options, sum(rows[at]["count"] for at in unread))
        for at in unread:
            c, row = collections[at], rows[at]
            size = row.get("dataSize")  # the oldest manifests lack it
            try:
                if size is None or self._pager.load_cost(row["count"], size) <= 1:
                    await self._load_whole(c, row)
                else:
                    await self._rebuild(c, row, partial(progress.report, c.ns))
            except StorageDamagedError as error:
                if inventory.must_be_intact(row):
                    raise
                c = collections[at] = await self._open_damaged(c, row, error)
            progress.report(c.ns, c.count)
            progress.finished += c.count
            if c.count >= _LOGGED_DOCUMENTS_MIN:
                log, size = self._world.log.bind(component="RECOVERY"), c.storage_size_bytes
                log.info(7100005, "Loaded a collection", ns=c.ns, documents=c.count, bytes=size)
        for c in collections:
            catalog.add(c)
        self._pager.measure(collections)

    async def _open(self, row: dict[str, Any]) -> Collection:
        """Return a collection that is paged if it has a root, and otherwise still empty."""
        c = await self._empty(row)
        if c.data is not None and "dataSize" in row and self._pager.open(c, row):
            _set_sizes(c, row)
        return c

    async def _open_damaged(
        self, partial_load: Collection, row: dict[str, Any], error: StorageDamagedError
    ) -> Collection:
        assert partial_load.data is not None
        partial_load.data.cached_file.drop()
        c = await self._empty(row)
        _set_sizes(c, row)
        self._pager.open_damaged(c, error.copy())
        return c

    async def _empty(self, row: dict[str, Any]) -> Collection:
        """Return a collection without records. Raises if its file is missing or too short."""
        db, _, name = row["ns"].partition(".")
        c = make_collection(db, name, bytes.fromhex(row["uuid"]), read_document(row["options"])[1])
        for spec in row["indexes"]:
            attach_index(c, make_index(c, read_document(spec)[1], self._world.clock.now_ms()))
        c.next_rid, c.saved_rid = row["nextRid"], row["nextRid"] - 1
        for entry in row["files"]:
            disk, path = self._world.disk, self._cache.full_path(entry["path"])
            if not has_length(disk, path, entry["bytes"]):
                await verify(disk, path, entry, self._options.block_bytes)  # raises with the line
            cached_file = CachedFile(self._cache, entry["path"], entry["bytes"])
            size, lines = entry["bytes"], entry["lines"]
            c.data = DataFile(entry["path"], cached_file, size, lines, None, entry["digest"])
            c.data.garbage_bytes = _garbage_bytes(row, entry)
        return c

    async def _read(
        self, data: DataFile, entry: dict[str, Any], take: Callable[[bytes, int], None]
    ) -> None:
        """Fill the directory and verify the file. `take` receives each block and its offset."""
        disk, path = self._world.disk, self._cache.full_path(data.path)
        digest, offset = new_digest(), 0
        try:
            async for block in blocks(disk, path, data.size, self._options.block_bytes):
                hashed = disk.submit(THREAD, partial(digest.update, block))  # in parallel
                if not offset:
                    check_header(path, block.partition(b"\n")[0])
                data.cached_file.directory.put_all(*line_entries(block, offset))
                take(block, offset)
                offset += len(block)
                await hashed
            if digest.hexdigest() != entry["digest"]:
                raise StorageDamagedError(
                    path, 0, "the file does not have the digest in the manifest"
                )
        except Exception:
            await verify(disk, path, entry, self._options.block_bytes)  # raises with the line
            raise
        data.digest = digest

    async def _load_whole(self, c: Collection, row: dict[str, Any]) -> None:
        assert c.data is not None
        records: dict[int, Record] = {}
        documents: dict[int, Document] = {}

        def take(block: bytes, offset: int) -> None:
            block = block if offset else block.partition(b"\n")[2]
            for text, line in zip(block.split(b"\n"), parse_lines(block), strict=False):
                if line.rid:
                    raw, documents[line.rid], is_plain = read_document(line.o, text.count(b'{"$'))
                    doc = None if is_plain else NOT_PLAIN
                    records[line.rid] = Record(line.rid, raw, self._at, doc=doc)
                elif records.pop(line.gone, None) is not None:
                    del documents[line.gone]

        await self._read(c.data, row["files"][0], take)
        with collector.freezing() if self._options.gc_freeze else nullcontext():
            c.load(records, [(c.key_of(doc, rid), rid) for rid, doc in documents.items()])
            for index in c.secondary:
                entries, arrays = index.entries_of(list(documents.values()), list(documents))
                for paths in arrays:
                    index.note_paths(paths)
                index.fill(entries)
            documents.clear()
        await _fill_zone_map(c)
        c.data.cached_file.make_evictable(list(records.values()))

    async def _rebuild(
        self, c: Collection, row: dict[str, Any], report: Callable[[int], None]
    ) -> None:
        """Page a collection, and save its derived files."""
        data, first_pass = c.data, row["count"] * _FIRST_PASS_SHARE
        assert data is not None
        self._pager.page_out(c)
        await self._read(
            data, row["files"][0], lambda _, at: report(int(first_pass * at / data.size))
        )
        _set_sizes(c, row)
        for done in refill(c, c.secondary, YIELD_DOCUMENTS, with_ids=True):
            report(int(first_pass + (c.count - first_pass) * done))
            await yield_point()
        await _fill_zone_map(c)
        if (root := self._pager.capture(c)) is not None:
            await self._pager.save(c, root, row)


async def _fill_zone_map(c: Collection) -> None:
    if c.zone_map is None:
        return
    for rids in c.rid_slices(None, YIELD_DOCUMENTS):
        if (plain := c.peek_plain(rids)) is None:
            c.warm(records := c.get_all(rids))
        else:  # these stay out of the cache
            records = [Record(rid, raw, 0) for rid, raw in zip(*plain, strict=True)]
        for record in records:
            c.zone_map.changed(record.rid, record)
        await yield_point()


def _garbage_bytes(row: dict[str, Any], entry: dict[str, Any]) -> int:
    """Return the garbage of a file. If an older manifest lacks that, estimate it generously."""
    if "garbage" in entry or entry["lines"] <= row["count"]:
        return int(entry.get("garbage", 0))
    live = entry["bytes"] * row["count"] // entry["lines"]
    return int(entry["bytes"] - min(live, row.get("dataSize", live) + _LINE_BYTES * row["count"]))


def _set_sizes(c: Collection, row: dict[str, Any]) -> None:
    """Account for the records of a paged collection, none of which is in memory."""
    assert c.data is not None
    c.count, c.data_size_bytes = row["count"], row.get("dataSize", 0)
    file = c.data.cached_file  # a failed attempt to load it may have counted some
    file.note_evicted(c.data_size_bytes - file.evicted_bytes, c.count - file.evicted_count)
