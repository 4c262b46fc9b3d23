"""Verification of the data files that have blocks, also known as scrubbing.

Readers of such a file no longer see its lines, so its damage would go unnoticed until the blocks
are lost too. A slow background pass therefore checks every line and every block. It reports damage
as a reader would, which starts the healing of a member. Its position is kept in a derived file,
because a server that restarts daily would otherwise never reach the end of a large collection.

A file that is newer than the manifest may have been edited while the server was stopped. It is
verified as soon as the server has started, without pauses.
"""

from __future__ import annotations

import asyncio
from contextlib import suppress
from functools import partial
from itertools import compress
from typing import Final

from msgspec import Struct, msgpack

from psdb_base.errors import MongoError
from psdb_store.blocks.line_scan import converted, read_lines, verify_file
from psdb_store.blocks.upkeep import BlockUpkeep
from psdb_store.errors import StorageDamagedError
from psdb_store.files import derived, manifest
from psdb_store.files.data_file import DataFile
from psdb_store.files.file_writer import FileSpace
from psdb_store.options import StoreOptions
from psdb_store.records.collection import Collection
from psdb_world.ports import Clock

_PATH: Final = f"{derived.DIRECTORY}/verification"
_IDENTITY: Final = "verification 1"
_DELAY_SECONDS: Final = 10.0
"""A server that has just started has more urgent work."""
_SAVE_SECONDS: Final = 10.0


class _Position(Struct, array_like=True):
    """The next line to verify. A pass takes the files in the order of their paths."""

    due_ms: int = 0
    path: str = ""
    offset: int = 0


class Verifier:
    """The background verification of one engine."""

    def __init__(self, clock: Clock, upkeep: BlockUpkeep, options: StoreOptions) -> None:
        self._clock, self._upkeep, self._options = clock, upkeep, options
        self._disk, self._path = upkeep.space.disk, f"{upkeep.space.dbpath}/{_PATH}"
        self._saved_at = 0.0
        dbpath, modified = upkeep.space.dbpath, self._disk.modified
        self._changed = [
            bytes(c.uuid)
            for c, data in upkeep.files()
            if data.digest is None  # otherwise startup has read it
            and modified(f"{dbpath}/{data.path}") > modified(f"{dbpath}/{manifest.NAME}")
        ]

    async def run(self) -> None:
        await self._upkeep.has_files.wait()
        while self._changed:
            await self._verify_changed(self._changed.pop())
        position, interval = self._load(), self._options.verification_seconds
        while True:
            seconds = (position.due_ms - self._clock.now_ms()) / 1000
            await asyncio.sleep(min(max(seconds, _DELAY_SECONDS), interval))
            # This frame lives forever, so a collection in it would stay in memory after a drop.
            for path, uuid in sorted(
                (data.path, bytes(c.uuid)) for c, data in self._upkeep.files()
            ):
                if path >= position.path:
                    await self._verify(uuid, path, position.offset * (path == position.path))
            position = _Position(self._clock.now_ms() + int(1000 * interval))
            await self._save(position)

    async def _verify_changed(self, uuid: bytes) -> None:
        upkeep = self._upkeep
        async with upkeep.lock:
            if (c := upkeep.catalog.by_uuid.get(uuid)) is not None and c.data is not None:
                try:
                    await verify_file(upkeep.space, c.data)
                except MongoError:
                    if upkeep.may_write():  # the next manifest is newer, so a restart needs a pass
                        derived.remove_derived(self._disk, self._path)

    async def _verify(self, uuid: bytes, path: str, offset: int) -> None:
        """Verify a file up to its present end. A compaction, which does the same, ends this."""
        if (c := self._upkeep.catalog.by_uuid.get(uuid)) is None or (data := c.data) is None:
            return
        end = data.cached_file.blocks.saved_bytes
        with suppress(OSError):  # the page cache would hide damage on the device
            evict = partial(self._disk.evict, f"{self._upkeep.space.dbpath}/{path}")
            await self._disk.submit(derived.THREAD, evict)
        while offset < end:
            async with self._upkeep.lock:
                if c.dropped or data.path != path:
                    return
                try:
                    size = await _check_slice(self._upkeep.space, data, offset) - offset
                except MongoError:
                    return  # damage has been reported, and the next pass retries anything else
            offset += size
            if self._clock.monotonic() - self._saved_at >= _SAVE_SECONDS:
                await self._save(_Position(0, path, offset))
            await asyncio.sleep(size / self._options.verification_bytes_per_second)

    def _load(self) -> _Position:
        try:
            header = derived.open_derived(self._disk, self._path, _IDENTITY).header
        except derived.DerivedFileError:
            return _Position()
        return msgpack.decode(header, type=_Position)

    async def _save(self, position: _Position) -> None:
        """Store the position, except after damage, which a restarted server must find again."""
        upkeep, header = self._upkeep, msgpack.encode(position)
        self._saved_at = self._clock.monotonic()
        write = partial(derived.write_derived, self._disk, self._path, _IDENTITY, header, [])
        async with upkeep.lock:
            if upkeep.may_write() and not upkeep.space.record_cache.damage.errors:
                with suppress(OSError):
                    await self._disk.submit(derived.THREAD, write)


async def verify_with_blocks(upkeep: BlockUpkeep, c: Collection, *, converts: bool) -> None:
    """Verify the lines that have blocks, now. Raises DataCorruptionDetected (301).

    With `converts`, each document in a block must also be what its line converts to.
    """
    if c.data is None or not c.data.cached_file.blocks.spans:
        return
    path, offset, end = "", 0, 0
    while True:
        async with upkeep.lock:
            if (data := c.data) is None or c.dropped:
                return
            if data.path != path:  # a compaction moves the lines
                blocks = data.cached_file.blocks
                path, offset, end = data.path, 0, min(blocks.covered_bytes, blocks.saved_bytes)
            if offset >= end:
                return
            offset = await _check_slice(upkeep.space, data, offset, converts=converts)


async def _check_slice(
    space: FileSpace, data: DataFile, offset: int, *, converts: bool = False
) -> int:
    """Verify the lines after an offset and their blocks, and return the offset of the next ones."""
    blocks = data.cached_file.blocks
    lines = await read_lines(space, data, offset, blocks.saved_bytes)
    losses, raws = blocks.losses, blocks.read_all(lines.entries)
    if blocks.losses != losses:  # intact lines may have been moved or replaced
        await verify_file(space, data)
    elif converts and await converted(list(compress(lines.texts, raws))) != [*filter(None, raws)]:
        reason = f"a document between bytes {offset} and {lines.end} differs from its derived copy"
        raise StorageDamagedError(f"{space.dbpath}/{data.path}", 0, reason)
    return lines.end
