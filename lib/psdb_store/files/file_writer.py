"""Buffered writing of data files on the checkpoint thread."""

from __future__ import annotations

import posixpath
from collections.abc import Callable
from contextlib import closing, suppress
from typing import Any, Final

from msgspec import Struct

from psdb_store.errors import StorageDamagedError
from psdb_store.files.data_file import (
    BLOCK_BYTES,
    THREAD,
    DataFile,
    new_digest,
    truncate_excess,
    verify,
)
from psdb_store.files.free_space import check_room
from psdb_store.files.leftovers import Leftovers, remove_data_file
from psdb_store.records.record_cache import CachedFile, RecordCache
from psdb_world.ports import Disk, DiskFile

PIECE_BYTES: Final = 1024 * 1024


class FileSpace(Struct, frozen=True):
    """The directory in which checkpoints write data files, and the cache that reads them back."""

    disk: Disk
    dbpath: str
    record_cache: RecordCache


class FileWriter:
    """Appends lines to a data file, buffered, on the checkpoint thread.

    Args:
        data: The file to append to; None creates a new one in `directory`.
        directory: Relative to the dbpath.
        next_file_number: Allocates the number of a new file.
        is_optional: The file is not worth the space that writes need; see `free_space`.
    """

    def __init__(
        self,
        space: FileSpace,
        data: DataFile | None,
        directory: str,
        next_file_number: Callable[[], int],
        *,
        is_optional: bool = False,
    ) -> None:
        self._damage = space.record_cache.damage
        self._is_optional = is_optional
        self._disk = space.disk
        self._dbpath = space.dbpath
        self.is_new = data is None
        if data is None:
            path = _unused_path(space.disk, space.dbpath, directory, next_file_number)
            data = DataFile(path, CachedFile(space.record_cache, path))
        self.data = data
        self._path = f"{self._dbpath}/{data.path}"
        self._file: DiskFile | None = None
        self._start: tuple[int, int, Any] | None = None  # the size, lines and digest to return to
        self._buffer: list[bytes] = []
        self._bytes = 0
        self._lines = 0

    @property
    def position(self) -> int:
        """The offset at which the next line will start."""
        return self.data.size + self._bytes

    async def begin(self) -> None:
        """Prepare to append to an existing file, whose length may differ from its valid length.

        The excess is cut off only if the valid bytes are intact. Otherwise they may have moved into
        it, so the new lines follow whatever the file holds.
        """
        data, disk = self.data, self._disk
        size = await disk.submit(THREAD, self._size)
        if data.digest is None or size != data.size:
            try:
                data.digest = await verify(disk, self._path, file_fields(data), BLOCK_BYTES)
            except StorageDamagedError as error:
                self._damage.report(data.path, error)
                # The other collections need this checkpoint. The digest goes on showing the damage.
                listed, data.digest = data.hexdigest, new_digest()
                data.digest.update(listed.encode())
                data.size = await disk.submit(THREAD, self._end_line)
            else:
                self._damage.forget(data.path)
                if size > data.size:
                    await disk.submit(THREAD, self._cut_excess)
        data.is_appending = True
        data.unwritten.clear()
        self._start = data.size, data.lines, data.digest.copy()

    def _cut_excess(self) -> None:
        leftovers = Leftovers(self._disk, self._dbpath, self._damage.log)
        leftovers.cut_excess(self.data.path, self.data.size, is_claimed=self.data.is_appending)

    def _size(self) -> int:
        if not self._disk.exists(self._path):
            return 0
        with closing(self._disk.open(self._path)) as file:
            return file.size()

    def _end_line(self) -> int:
        """Make a damaged file end with a whole line, and return its size."""
        self._disk.make_dirs(posixpath.dirname(self._path))
        with closing(self._disk.open(self._path)) as file:
            if file.read_at(max(0, file.size() - 1), 1) != b"\n":
                file.write(b"\n")
            return file.size()

    async def add(self, line: bytes, lines: int) -> None:
        """Buffer `line`, which holds `lines` records, and flush the buffer if it is full."""
        self._buffer.append(line)
        self._bytes += len(line)
        self._lines += lines
        if self._bytes >= PIECE_BYTES:
            await self._write()

    async def _write(self) -> None:
        data = b"".join(self._buffer)
        lines, self._lines, self._bytes, self._buffer = self._lines, 0, 0, []
        await self._disk.submit(THREAD, lambda: self._append(data))
        self.data.extend(data, lines)

    def _append(self, data: bytes) -> None:
        if self._is_optional:
            check_room(self._disk, self._dbpath, len(data))
        if self._file is None:
            if self.is_new:
                self._disk.make_dirs(posixpath.dirname(self._path))
            self._file = self._disk.open(self._path)
        self._file.write(data)

    async def finish(self) -> None:
        """Flush the buffer, make the file durable and close it."""
        if self._buffer:
            await self._write()
        if self._file is not None:
            await self._disk.submit(THREAD, self._sync)
        self.data.is_appending = False

    async def abandon(self) -> None:
        """Take back all that was written, finished or not. No manifest may list it."""
        data = self.data
        data.unwritten.clear()
        if self.is_new:
            data.cached_file.drop()
        elif self._start is not None:
            data.size, data.lines, data.digest = self._start
            data.is_appending = True
        await self._disk.submit(THREAD, self._remove_written)

    def _remove_written(self) -> None:
        if self._file is not None:
            self._file.close()
        with suppress(OSError):  # the next `begin` or startup removes it
            if self.is_new:
                remove_data_file(self._disk, self._dbpath, self.data.path)
            elif self._start is not None:
                truncate_excess(self._disk, self._path, self.data.size)

    def _sync(self) -> None:
        assert self._file is not None
        self._file.fdatasync()
        self._file.close()
        if self.is_new:
            # Sync existing ancestors too: a process that was killed may have created them without
            # syncing.
            directory = posixpath.dirname(self._path)
            while directory != posixpath.dirname(self._dbpath):
                self._disk.fsync_dir(directory)
                directory = posixpath.dirname(directory)


def _unused_path(disk: Disk, dbpath: str, directory: str, next_number: Callable[[], int]) -> str:
    """Return the path of a new data file. A user may have added files since startup."""
    while True:
        path = f"{directory}/{next_number():08d}.jsonl"
        if not disk.exists(f"{dbpath}/{path}"):
            return path


def file_fields(data: DataFile) -> dict[str, Any]:
    """Return a file's manifest entry."""
    sizes = {"bytes": data.size, "lines": data.lines, "garbage": data.garbage_bytes}
    return {"path": data.path, **sizes, "digest": data.hexdigest}
