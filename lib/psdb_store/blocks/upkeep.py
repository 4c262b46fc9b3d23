"""The life cycle of blocks. Only a collection that is too large to be loaded at startup has them.

1. A checkpoint appends the blocks of the records that it has saved, which are still in memory. It
   does so after it has replaced the manifest, so no crash takes back a line that is in a block.
2. A compaction copies the live documents from the blocks of the old file to those of the new one.
3. A background task converts the lines whose blocks are missing: after an upgrade, a restore, a
   fault, or the deletion of `derived/`. Readers convert the lines that it has not reached.
4. All blocks are removed when required work needs their space, or when they exceed their limit.
   By default they must leave room for a copy of the data files, because a backup or another
   server on the same disk cannot ask for it.
"""

from __future__ import annotations

import asyncio
import posixpath
from collections.abc import Callable, Iterable
from contextlib import closing, suppress
from functools import partial
from itertools import compress, islice
from typing import Final

from psdb_base.errors import MongoError
from psdb_base.limits import YIELD_DOCUMENTS
from psdb_base.scheduling.pausing import yield_point
from psdb_store.blocks.block_file import DIRECTORY, BlockFile, BlockWriter, block_paths
from psdb_store.blocks.line_scan import Lines, converted, read_lines
from psdb_store.errors import is_disk_full
from psdb_store.files import derived
from psdb_store.files.data_file import DataFile, line_rids
from psdb_store.files.file_writer import FileSpace
from psdb_store.files.free_space import has_room
from psdb_store.pages.pager import Pager
from psdb_store.pages.tables import PagedRecords
from psdb_store.records.catalog import Catalog
from psdb_store.records.collection import Collection
from psdb_store.records.record import Record
from psdb_world.ports import World

_STEP_BYTES: Final = 2 * 1024 * 1024
"""The JSON that is converted while a checkpoint waits."""
_PAUSE_SECONDS: Final = 0.1
_CHECK_SECONDS: Final = 5.0
"""The interval at which blocks are compared with their limit."""
_SUSPENDED_SECONDS: Final = 3600.0
"""The pause after a failed write. A quota may not show in the free space."""


class BlockUpkeep:
    """Writes and removes the blocks of one engine.

    Attributes:
        lock: Held by a checkpoint, and by each step of other work on data files and their blocks.
        may_write: Returns whether background work may change files now.
        bytes_max: Returns the limit of all blocks, or a negative number for the default.
        has_files: Set once a collection is large enough for blocks.
    """

    def __init__(self, world: World, space: FileSpace, catalog: Catalog, pager: Pager) -> None:
        self._clock, self._log = world.clock, world.log.bind(component="STORAGE")
        self.space, self.catalog, self._pager = space, catalog, pager
        self.lock = asyncio.Lock()
        self.may_write: Callable[[], bool] = lambda: True
        self.bytes_max: Callable[[], int] = lambda: -1
        self.has_files, self._has_work = asyncio.Event(), asyncio.Event()
        self._suspended_until = 0.0
        self._needs_space = False
        space.record_cache.on_blocks_lost = self._note_loss

    def files(self) -> list[tuple[Collection, DataFile]]:
        """Return the collections that should have blocks, and their data files."""
        return [(c, c.data) for c in self.catalog.all() if c.data and self.wants_blocks(c)]

    def wants_blocks(self, c: Collection) -> bool:
        is_large = c.pages is not None or self._pager.load_cost(c.count, c.data_size_bytes) > 1
        return is_large and not c.dropped and c.data is not None and not c.data.is_damaged

    def _note_loss(self, path: str, reason: str) -> None:
        self._log.warning(7100014, "Rebuilding derived files", file=path, error=reason)
        self._has_work.set()

    def _note_failure(self, error: OSError) -> None:
        self._log.warning(7100015, "Cannot save derived files", error=str(error))
        self._suspended_until = self._clock.monotonic() + _SUSPENDED_SECONDS
        if is_disk_full(error):
            self.note_full_disk()

    def note_full_disk(self) -> None:
        """Have all blocks removed."""
        self._needs_space = True
        self._has_work.set()

    def _removable(self) -> list[BlockFile]:
        """Return all blocks except those of damaged files, which `psdb repair` needs."""
        files = [c.data for c in self.catalog.all() if c.data is not None]
        return [data.cached_file.blocks for data in files if not data.is_damaged]

    @property
    def _removable_bytes(self) -> int:
        return sum(sum(blocks.sizes) for blocks in self._removable())

    def _fits(self, size_bytes: int) -> bool:
        """Return whether the blocks would be within their limit with this much more."""
        if (limit := self.bytes_max()) < 0:
            size_bytes += sum(c.storage_size_bytes for c in self.catalog.all())
        elif self._removable_bytes + size_bytes > limit:
            return False
        return has_room(self.space.disk, self.space.dbpath, size_bytes)

    def _exceeds_limit(self) -> bool:
        return not self._fits(0) and self._removable_bytes > 0

    def _writer(self, blocks: BlockFile, size_bytes: int) -> BlockWriter | None:
        """Return a writer if the disk has room for the blocks of this much JSON."""
        disk, dbpath = self.space.disk, self.space.dbpath
        is_suspended = self._needs_space or self._clock.monotonic() < self._suspended_until
        if is_suspended or not self._fits(size_bytes):
            return None
        return BlockWriter(disk, dbpath, blocks, self._note_failure)

    # -- checkpoints -------------------------------------------------------------------------------

    def writer_for_copy(self, c: Collection, copy: DataFile) -> BlockWriter | None:
        """Return the writer for a compacted file, if the present file has blocks to copy."""
        assert c.data is not None
        if not self.wants_blocks(c) or not c.data.cached_file.blocks.is_complete:
            return None
        return self._writer(copy.cached_file.blocks, 2 * (c.data.size - c.data.garbage_bytes))

    async def extend(self, c: Collection, rids: Iterable[int], start: int | None) -> None:
        """Append the blocks of a completed checkpoint, before its records become evictable.

        Args:
            rids: The saved records, in the order of their lines.
            start: The offset of the first of those lines, or None if there is no such order.
        """
        if (data := c.data) is None:
            return
        blocks = data.cached_file.blocks
        blocks.saved_bytes = data.size
        if not self.wants_blocks(c) or blocks.is_complete:
            return
        self._has_work.set()
        if start is None:
            rids, start = (), data.size
        if start - blocks.covered_bytes > _STEP_BYTES and data.cached_file.evicted_count:
            return
        if (writer := self._writer(blocks, data.size - blocks.covered_bytes)) is None:
            return
        with suppress(MongoError):  # the collection is dropped, or its damage has been reported
            await self._add_lines(c, writer, start, start)
            remaining = iter(rids)
            while batch := list(islice(remaining, YIELD_DOCUMENTS)):
                entries = data.cached_file.directory.get_all(batch)
                raws = _resident(c, compress(batch, entries))
                await writer.add(list(filter(None, entries)), [raw or b"" for raw in raws])
                await yield_point()
            await writer.finish(data.size)

    async def _add_lines(self, c: Collection, writer: BlockWriter, goal: int, end: int) -> int:
        """Add lines up to the offset `goal` at least and `end` at most; return where they end."""
        assert c.data is not None
        offset = writer.blocks.covered_bytes
        while offset < min(goal, end) and writer.is_active:
            lines = await read_lines(self.space, c.data, offset, end)
            await writer.add(lines.entries, await _raws(c, lines))
            offset = lines.end
        return offset

    async def make_room(self, size_bytes: int) -> None:
        """Remove the blocks if a data file of this size fits only without them. Hold `lock`."""
        room = partial(has_room, self.space.disk, self.space.dbpath)
        if not room(size_bytes) and room(size_bytes - self._removable_bytes):
            await self.remove_all()

    async def give_way(self) -> None:
        """Remove the blocks for work outside a checkpoint, which has run out of space."""
        if self._removable_bytes:
            async with self.lock:
                if self.may_write():
                    await self.remove_all()

    def truncate_all(self) -> bool:
        """Free the space of the blocks from any thread, and return whether there were any.

        The journal cannot wait for `lock`, whose holder may be waiting for a commit. Readers treat
        the empty files like any other fault, until the background task has removed them.
        """
        disk, dbpath, freed = self.space.disk, self.space.dbpath, 0
        kept = {block_paths(path)[0] for path in list(self.space.record_cache.damage.errors)}
        for path in (f"{DIRECTORY}/{name}" for name in disk.list(f"{dbpath}/{DIRECTORY}")):
            if path == block_paths(path)[0] and derived.is_own(path) and path not in kept:
                with suppress(OSError), closing(disk.open(f"{dbpath}/{path}")) as file:
                    freed += file.size()
                    file.truncate(0)
        self._needs_space |= freed > 0
        return freed > 0

    async def remove_all(self) -> bool:
        """Remove the blocks, and return whether there were any. Hold `lock`."""
        size_bytes, self._needs_space = self._removable_bytes, True
        await self.remove_unused(())
        return size_bytes > 0

    async def remove_unused(self, pinned: Iterable[str]) -> None:
        """Remove the blocks that nothing uses or pins, or all if space is short. Hold `lock`."""
        disk, directory = self.space.disk, f"{self.space.dbpath}/{DIRECTORY}"
        needs_space, self._needs_space = self._needs_space, False
        if not (present := list(filter(derived.is_own, disk.list(directory)))):
            return
        kept = {c.data.cached_file.blocks for c in self.catalog.all() if c.data is not None}
        if needs_space := needs_space or self._exceeds_limit():
            self._log.warning(7100018, "Removing the derived blocks to free disk space")
            self._suspended_until = self._clock.monotonic() + _SUSPENDED_SECONDS
            self._has_work.set()
            for blocks in self._removable():
                blocks.close()
                kept.remove(blocks)
        names = {posixpath.basename(path) for blocks in kept for path in blocks.paths}
        names.update(() if needs_space else map(posixpath.basename, pinned))
        if not names.issuperset(present):
            await disk.submit(
                derived.THREAD, partial(derived.retain_derived, disk, directory, names)
            )

    # -- the background task -----------------------------------------------------------------------

    async def run(self) -> None:
        """Write the missing blocks, and keep them within their limit."""
        while True:
            self._has_work.clear()
            if self.files():
                self.has_files.set()
            if await self.step():
                await asyncio.sleep(_PAUSE_SECONDS)
                continue
            seconds = _CHECK_SECONDS if self.files() else None
            with suppress(TimeoutError):
                async with asyncio.timeout(seconds):
                    await self._has_work.wait()

    async def step(self) -> bool:
        """Write some of the missing blocks. Return False if none can be written now."""
        async with self.lock:
            if not self.may_write():
                return False
            if self._needs_space or self._exceeds_limit():
                await self.remove_all()
            for c, data in self.files():
                blocks = data.cached_file.blocks
                start, end = blocks.covered_bytes, blocks.saved_bytes
                if not blocks.is_complete and (writer := self._writer(blocks, end - start)):
                    with suppress(MongoError):  # as in `extend`
                        await writer.finish(
                            await self._add_lines(c, writer, start + _STEP_BYTES, end)
                        )
                        return True
        return False


def _resident(c: Collection, rids: Iterable[int]) -> list[bytes | None]:
    """Return the BSON of the records' last lines: empty if superseded, and None if evicted."""
    get, dirty = (c.records.loaded if type(c.records) is PagedRecords else c.records).get, c.dirty
    return [
        b"" if rid in dirty else record.raw if type(record := get(rid)) is Record else None
        for rid in rids
    ]


async def _raws(c: Collection, lines: Lines) -> list[bytes]:
    """Return the BSON of lines, converting only those that are current and not in memory."""
    assert c.data is not None
    rids = line_rids(b"".join(lines.texts))
    rows = zip(
        _resident(c, rids), lines.entries, c.data.cached_file.directory.get_all(rids), strict=True
    )
    raws = [raw if entry == latest else b"" for raw, entry, latest in rows]
    read = iter(await converted(list(compress(lines.texts, [raw is None for raw in raws]))))
    return [next(read) if raw is None else raw for raw in raws]
