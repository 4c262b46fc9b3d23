"""Buffered writing of data files on the checkpoint thread, and removal of obsolete files."""

from __future__ import annotations

import posixpath
from collections.abc import Callable, Container
from typing import TYPE_CHECKING, Any, Final

from msgspec import Struct

from psdb_store.files.data_file import THREAD, DataFile, truncate_excess
from psdb_store.files.inventory import METADATA, Inventory, data_paths
from psdb_store.files.manifest import files_of
from psdb_store.records.record_cache import CachedFile, RecordCache
from psdb_world.ports import Disk

if TYPE_CHECKING:
    from psdb_world.ports import Disk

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
    """

    def __init__(
        self,
        space: FileSpace,
        data: DataFile | None,
        directory: str,
        next_file_number: Callable[[], int],
    ) -> None:
        self._disk = space.disk
        self._dbpath = space.dbpath
        self._is_new = data is None
        if data is None:
            path = f"{directory}/{next_file_number():08d}.jsonl"
            data = DataFile(path, CachedFile(space.record_cache, path))
        self.data = data
        self._path = f"{self._dbpath}/{data.path}"
        self._file: Any = None
        self._buffer: list[bytes] = []
        self._bytes = 0
        self._lines = 0

    @property
    def position(self) -> int:
        """The offset at which the next line will start."""
        return self.data.size + self._bytes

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
        if self._file is None:
            if self._is_new:
                self._disk.make_dirs(posixpath.dirname(self._path))
            self._file = self._disk.open(self._path)
            if self._file.size() != self.data.size:
                self._file.truncate(self.data.size)
        self._file.write(data)

    async def finish(self) -> None:
        """Flush the buffer, make the file durable and close it."""
        if self._buffer:
            await self._write()
        if self._file is None:
            return
        await self._disk.submit(THREAD, self._sync)

    def _sync(self) -> None:
        self._file.fdatasync()
        self._file.close()
        if self._is_new:
            # Sync existing ancestors too: a process that was killed may have created them without
            # syncing.
            directory = posixpath.dirname(self._path)
            while directory != posixpath.dirname(self._dbpath):
                self._disk.fsync_dir(directory)
                directory = posixpath.dirname(directory)


def file_fields(data: DataFile) -> dict[str, Any]:
    """Return a file's manifest entry."""
    return {"path": data.path, "bytes": data.size, "lines": data.lines, "digest": data.hexdigest}


def remove_file_and_empty_directories(disk: Disk, dbpath: str, path: str) -> None:
    """Remove a data file and any directories left empty, except the top-level ones."""
    disk.remove(f"{dbpath}/{path}")
    directory = posixpath.dirname(path)
    while "/" in directory and not disk.list(f"{dbpath}/{directory}"):
        disk.remove_dir(f"{dbpath}/{directory}")
        directory = posixpath.dirname(directory)


def remove_leftovers(disk: Disk, inventory: Inventory, damaged: Container[str]) -> None:
    """Remove what interrupted checkpoints left behind, as far as the manifest proves that.

    These are temporary files, unlisted data files, and bytes beyond a file's valid length. A
    file in `damaged` may not be the one that the manifest means, so it is left as it is.
    """
    dbpath = inventory.dbpath
    for name in METADATA:
        if disk.exists(f"{dbpath}/{name}.tmp"):
            disk.remove(f"{dbpath}/{name}.tmp")
    if not inventory.has_manifest:
        return
    sizes = {file["path"]: file["bytes"] for file in files_of(inventory.manifest)}
    for path, size in sizes.items():
        if path not in damaged:
            truncate_excess(disk, f"{dbpath}/{path}", size)
    for path in data_paths(disk, dbpath):
        if path not in sizes:
            remove_file_and_empty_directories(disk, dbpath, path)
