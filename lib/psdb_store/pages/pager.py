"""The life cycle of paged collections: conversion, roots at checkpoints, and reopening.

A small collection keeps its tables and indexes in memory, and startup builds them from its data
file. A large one is *paged*: they are in a derived file, and come into the cache on demand.
"""

from __future__ import annotations

import posixpath
from collections.abc import Iterable, Iterator
from functools import partial
from typing import Any, Final
from weakref import proxy

from psdb_base.errors import MongoError
from psdb_base.limits import YIELD_DOCUMENTS
from psdb_base.scheduling.pausing import uninterrupted, yield_point
from psdb_store.errors import StorageDamagedError, unreadable
from psdb_store.files import derived
from psdb_store.files.data_file import line_entries, verified_blocks
from psdb_store.files.derived import DerivedFileError
from psdb_store.files.free_space import has_room
from psdb_store.indexes.btree import BTree
from psdb_store.indexes.builds import computed_entries
from psdb_store.indexes.index import Index
from psdb_store.indexes.key_version import key_version
from psdb_store.options import StoreOptions
from psdb_store.pages import roots
from psdb_store.pages.directory import PAGE_RECORDS, Directory
from psdb_store.pages.page_files import PageFile, PageFiles
from psdb_store.pages.roots import Root
from psdb_store.pages.store import Page, PageStore
from psdb_store.pages.tables import PagedRecords, TreeIds, id_entries
from psdb_store.pages.tree import Outline, PagedTree
from psdb_store.records.collection import Collection
from psdb_store.records.mvcc import MvccStore
from psdb_store.records.record_cache import RECORD_BYTES, RecordCache
from psdb_world.ports import World

_ID_BYTES: Final = 100
_RESERVED_SHARE: Final = 3
_UNPAGED_SHARE: Final = 8
_PENDING_SHARE: Final = 8
_TIMESTAMPS_SHARE: Final = 16
"""Divisors of the cache size, which limit three kinds of memory that cannot be evicted."""
_PENDING_BYTES_AT_CLOSE: Final = 1024 * 1024
_STARTUP_COLLECTIONS: Final = 5
"""After a shutdown, startup loads at most as much as this many of the largest small collections."""
_LOAD_COST_MIN: Final = 0.1
"""A collection this far below the limits is loaded about as fast as its root."""
_STEPS_PER_PAGE: Final = 16


class Pager:
    """Manages the paged collections of one engine.

    Attributes:
        fixed_bytes: The memory, as of the last checkpoint, of the tables that cannot be evicted.
    """

    def __init__(
        self,
        world: World,
        dbpath: str,
        options: StoreOptions,
        cache: RecordCache,
        versions: MvccStore,
    ) -> None:
        self._disk, self._dbpath, self._options = world.disk, dbpath, options
        self._log = world.log.bind(component="STORAGE")
        self._cache, self._versions = cache, versions
        self._roots: dict[bytes, tuple[str, str]] = {}  # by UUID, the names of a root and its pages
        self._files = PageFiles(world.disk)
        self.fixed_bytes = 0

    # -- making a collection paged -----------------------------------------------------------------

    def load_cost(self, count: int, size_bytes: int) -> float:
        """Return the cost of loading a collection at startup. Above 1, it is paged instead."""
        options = self._options
        return max(count / (options.eager_documents + 0.5), size_bytes / options.eager_bytes)

    def to_page(self, collections: list[Collection], *, is_closing: bool) -> list[Collection]:
        """Return the saved collections that should be paged from now on.

        Paged tables are slower. Until a shutdown, a collection therefore keeps its dictionaries,
        unless they take much of the cache or would take long to rebuild after a crash.
        """
        unpaged = [c for c in collections if c.pages is None and c.data is not None]
        costs = {c: self.load_cost(c.count, c.data_size_bytes) for c in unpaged}
        memory = sum(map(_table_bytes, unpaged)) - self._options.cache_bytes // _UNPAGED_SHARE
        startup, chosen = sum(costs.values()) - _STARTUP_COLLECTIONS, []
        for c in sorted(costs, key=costs.__getitem__, reverse=True):
            if is_closing:
                is_paged = costs[c] > (_LOAD_COST_MIN if startup > 0 else 1)
            else:
                is_paged = costs[c] > (
                    _LOAD_COST_MIN if memory > 0 else self._options.unpaged_ratio
                )
            if is_paged:
                chosen.append(c)
                memory, startup = memory - _table_bytes(c), startup - costs[c]
        return chosen

    def page_out(self, c: Collection) -> None:
        """Move a collection's tables and indexes into pages. No checkpoint may be in progress."""
        assert c.data is not None
        store = self._store(c)
        c.data.cached_file.directory.page_out(store)
        self._attach(c, store, BTree(sorted(id_entries(c.ids))), [])

    def open(self, c: Collection, row: dict[str, Any]) -> bool:
        """Give an empty collection the pages of its manifest entry. Return False if it has none."""
        assert c.data is not None
        if not roots.has_root(self._disk, self._dbpath, row):
            return False
        name, path = roots.root_name(row), f"{self._dbpath}/{c.data.path}"
        try:
            root, file = roots.read_root(
                self._disk, self._files, self._dbpath, name, key_version(c)
            )
        except DerivedFileError as error:
            self._log.warning(7100014, "Rebuilding derived files", ns=c.ns, error=str(error))
            return False
        store = self._store(c, file)
        c.data.cached_file.directory = Directory(store, root.directory)
        if roots.tail_checksum(self._disk, path, c.data.size) != root.tail:
            reason = "the file does not end as it did when it was last known to be intact"
            self._cache.damage.report(path, StorageDamagedError(path, 0, reason))
        self._attach(c, store, root.trees[0], root.trees[1:])
        for index, multikey in zip(c.secondary, root.multikey, strict=True):
            index.multikey_state = multikey
        if c.zone_map is not None:
            assert root.zone_map is not None
            c.zone_map.size, c.zone_map.zones = root.zone_map.size, root.zone_map.zones
        self._roots[bytes(c.uuid)] = name, posixpath.basename(file.path)
        return True

    def open_damaged(self, c: Collection, error: StorageDamagedError) -> None:
        """Give an empty collection pages that are all lost, so that each read raises `error`."""
        assert c.data is not None
        c.data.loading_error = error
        self._cache.damage.report(c.data.path, error)
        store, numbers = self._store(c), range(c.next_rid // PAGE_RECORDS + 1)
        c.data.cached_file.directory = Directory(store, dict.fromkeys(numbers, Page()))
        ids, *trees = (Outline.lost(c.count) for _ in (c.ids, *c.secondary))
        self._attach(c, store, ids, trees)
        if c.zone_map is not None:
            c.zone_map.set_unbounded(c.next_rid)

    def _store(self, c: Collection, file: PageFile | None = None) -> PageStore:
        new_file = partial(
            roots.new_page_file, self._disk, self._files, self._dbpath, bytes(c.uuid)
        )
        room = partial(has_room, self._disk, self._dbpath)
        return PageStore(self._cache.pages, new_file, file, room)

    def _attach(
        self, c: Collection, store: PageStore, ids: BTree | Outline, trees: list[Outline]
    ) -> None:
        # The references back to a collection are weak, so that dropping it frees it at once.
        owner: Collection = proxy(c)

        def paged_tree(index: Index | None, content: BTree | Outline) -> PagedTree:
            return PagedTree(store, partial(self._entries, owner, index and proxy(index)), content)

        assert c.data is not None
        assert type(c.records) is dict
        c.data.cached_file.directory.source = partial(self._lines, owner)
        for index, outline in zip(c.secondary, trees, strict=False):
            index.replace(paged_tree(index, outline))
        records = PagedRecords(c.records, c.data.cached_file, self._versions.horizon)
        c.use_pages(store, records, TreeIds(paged_tree(None, ids)), paged_tree)

    # -- recomputing damaged pages -----------------------------------------------------------------

    def _begin_rebuild(self, c: Collection, error: DerivedFileError) -> None:
        if c.data is not None and c.data.loading_error is not None:
            raise c.data.loading_error.copy()
        self._log.warning(7100014, "Rebuilding derived files", ns=c.ns, error=str(error))

    def _entries(
        self, c: Collection, index: Index | None, error: DerivedFileError
    ) -> Iterable[list[bytes]]:
        self._begin_rebuild(c, error)
        batches = (
            uninterrupted(partial(computed_entries, c, index, rids))
            for rids in c.rid_slices(None, YIELD_DOCUMENTS)
        )
        return batches if index is None else index.merged_entries(batches)

    def _lines(
        self, c: Collection, error: DerivedFileError
    ) -> Iterator[tuple[list[int], list[int]]]:
        assert c.data is not None
        self._begin_rebuild(c, error)
        path = f"{self._dbpath}/{c.data.path}"
        try:
            for offset, block in verified_blocks(self._disk, path, c.data):
                yield line_entries(block, offset)
        except OSError as failure:
            raise unreadable(path, failure) from failure
        except StorageDamagedError as damage:
            self._cache.damage.report(path, damage)
            raise
        yield from c.data.unwritten

    # -- checkpoints -------------------------------------------------------------------------------

    async def settle(self, collections: list[Collection], *, is_closing: bool) -> None:
        """Do in slices what `capture` would have to do at once, and limit the pending changes."""
        paged = [c for c in collections if c.pages is not None]
        for index in [index for c in paged for index in c.secondary]:
            while index.merge_slice():
                await yield_point()
        trees = [tree for c in paged for tree in _trees(c)]
        limit = self._options.cache_bytes // _PENDING_SHARE
        if is_closing:  # startup reads them all
            limit = min(limit, _PENDING_BYTES_AT_CLOSE)
        for bytes_min in (2048, 1024, 256, 1):
            if sum(tree.pending_bytes for tree in trees) > limit:
                for tree in trees:
                    for _ in tree.absorb(bytes_min):
                        await yield_point(_STEPS_PER_PAGE)

    def has_saved(self, collections: list[Collection]) -> bool:
        """Return whether each paged collection has had a root since startup, and still has one."""
        names = [self._roots.get(bytes(c.uuid), ("",)) for c in collections if _needs_root(c)]
        present = set(self._disk.list(f"{self._dbpath}/{roots.DIRECTORY}")) if names else set()
        return all(map(present.issuperset, names))

    def capture(self, c: Collection) -> Root | None:
        """Return the current state of a collection's trees, or None if it has none to save."""
        if not _needs_root(c):
            return None
        assert c.pages is not None
        assert c.data is not None
        indexes = [index for index in c.secondary if index.ready and index.name in c.indexes]
        try:
            trees = [tree.outline() for tree in _trees(c, indexes)]
        except MongoError as error:
            self._log.warning(7100015, "Cannot save derived files", ns=c.ns, error=error.message)
            return None
        multikey = [index.multikey_state for index in indexes]
        root = Root(trees, multikey, c.data.cached_file.directory.pages)
        root.zone_map = c.zone_map and c.zone_map.latest()
        c.pages.begin_snapshot(sum([page.size for page in root.pages]))
        return root

    async def save(self, c: Collection, root: Root, row: dict[str, Any]) -> None:
        """Store the root of a manifest entry, if the disk permits.

        The directory describes the data file, so it is taken now that the file has been written.
        """
        store, name = c.pages, roots.root_name(row)
        assert store is not None
        assert c.data is not None
        known = self._roots.get(bytes.fromhex(row["uuid"]))
        if store.file is None or not self._disk.exists(store.file.path):
            store.file = None  # it may have been deleted
        elif known == (name, posixpath.basename(store.file.path)):
            if roots.has_root(self._disk, self._dbpath, row):
                return
        root.directory = dict(c.data.cached_file.directory.pages)
        try:
            file = await _write_pages(store, root)
            path = f"{self._dbpath}/{c.data.path}"
            if not c.data.is_damaged:  # otherwise the next startup must not trust its length
                root.tail = roots.tail_checksum(self._disk, path, c.data.size)
            content, identity = roots.encode_root(root, file), key_version(c)
            write = partial(roots.write_root, self._disk, name, identity, content, file.path)
            await self._disk.submit(derived.THREAD, write)
        except (OSError, DerivedFileError) as error:
            if not store.is_closed:
                self._log.warning(7100015, "Cannot save derived files", ns=c.ns, error=str(error))
            if isinstance(error, DerivedFileError):
                _read_damaged_pages(c)
            return
        if len(store.files) > 1:
            store.release_other_files()
        self._roots[bytes.fromhex(row["uuid"])] = name, posixpath.basename(file.path)

    async def remove_unused(
        self, collections: list[Collection], uuids: set[bytes], pinned: set[str]
    ) -> None:
        """Remove the files that neither the manifest's collections nor the current ones need."""
        self._roots = {uuid: names for uuid, names in self._roots.items() if uuid in uuids}
        names = {name for pair in self._roots.values() for name in pair}
        names.update(map(posixpath.basename, pinned))
        names.update(
            posixpath.basename(file.path)
            for c in collections
            if c.pages is not None
            for file in c.pages.files
        )
        directory = f"{self._dbpath}/{roots.DIRECTORY}"
        for name in [name for name in self._disk.list(directory) if name not in names]:
            remove = partial(derived.remove_derived, self._disk, f"{directory}/{name}")
            await self._disk.submit(derived.THREAD, remove)

    def measure(self, collections: list[Collection]) -> None:
        """Expire old timestamps, earlier if they take much memory, and update the budget."""
        versions = self._versions
        stamps = [c.records.timestamps for c in collections if type(c.records) is PagedRecords]
        size_bytes = sum(one.size_bytes for one in stamps)
        is_large = size_bytes > self._options.cache_bytes // _TIMESTAMPS_SHARE
        until = versions.oldest_needed() if is_large else versions.oldest_readable()
        for one in stamps:
            one.expire(until)
            versions.horizon = max(versions.horizon, one.base)
        self.fixed_bytes = sum(one.size_bytes for one in stamps) + sum(
            _table_bytes(c) if c.pages is None else sum(tree.outline_bytes for tree in _trees(c))
            for c in collections
        )
        trees = [tree for c in collections if c.pages is not None for tree in _trees(c)]
        needed = sum(tree.unpacked_bytes for tree in trees)
        self._cache.pages.reserve(min(needed, self._options.cache_bytes // _RESERVED_SHARE))
        self._cache.budget.update()


def _needs_root(c: Collection) -> bool:
    return c.pages is not None and c.data is not None and c.data.loading_error is None


def _trees(c: Collection, indexes: list[Index] | None = None) -> list[PagedTree]:
    assert isinstance(c.ids, TreeIds)
    assert isinstance(c.ids.tree, PagedTree)
    return [
        c.ids.tree,
        *(one.paged_tree() for one in (c.secondary if indexes is None else indexes)),
    ]


async def _write_pages(store: PageStore, root: Root) -> PageFile:
    """Raises OSError or DerivedFileError."""
    unsaved = [page for page in root.pages if page.file is None or page.file is not store.file]
    if not store.has_room(sum([page.size for page in unsaved])):
        raise OSError("there is no space for the pages")
    files = set()
    for page in root.pages:
        if page.file is None or page.file is not store.file:
            if not store.write(page):
                raise OSError("a page cannot be written")
            await yield_point(_STEPS_PER_PAGE)
        files.add(page.file)
    if store.file is None or files != {store.file}:
        raise OSError("a page cannot be written")
    return store.file


def _read_damaged_pages(c: Collection) -> None:
    """Rebuild the damaged pages of a collection, so that the next checkpoint can save them."""
    assert c.data is not None
    try:
        c.data.cached_file.directory.repair()
        for tree in _trees(c):
            tree.repair()
    except MongoError:
        return  # the data file is damaged as well, which its readers report


def _table_bytes(c: Collection) -> int:
    return c.count * (RECORD_BYTES + _ID_BYTES) + sum(index.size_bytes for index in c.secondary)
