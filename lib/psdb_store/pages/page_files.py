"""Append-only files of pages, of which only a few are open at a time."""

from __future__ import annotations

import struct
import weakref
from collections.abc import Callable
from typing import Final

from xxhash import xxh3_64_intdigest

from psdb_store.files.derived import DerivedFileError
from psdb_world.ports import Disk, DiskFile

LOCATION: Final = struct.Struct("<QIQ")
"""The offset, size and checksum of a stored page."""
_OPEN_FILES_MAX: Final = 16


class PageFile:
    """A file of pages.

    Args:
        reopen: Returns a new handle after `close`. Raises OSError.
    """

    def __init__(
        self, handle: DiskFile, path: str, reopen: Callable[[PageFile], DiskFile] | None = None
    ) -> None:
        self.path, self.size, self._reopen = path, handle.size(), reopen
        self._handle = handle
        self.close = weakref.finalize(self, handle.close)

    @property
    def handle(self) -> DiskFile:
        if self._reopen is not None and not self.close.alive:
            self._handle = self._reopen(self)
            self.close = weakref.finalize(self, self._handle.close)
        return self._handle

    def append(self, data: bytes) -> bytes:
        """Return the location at which `data` was written. Raises OSError."""
        location = LOCATION.pack(self.size, len(data), xxh3_64_intdigest(data))
        self.handle.write(data)
        self.size += len(data)
        return location

    def read(self, location: bytes) -> bytes:
        """Raises DerivedFileError."""
        offset, size, checksum = LOCATION.unpack(location)
        try:
            data = self.handle.read_at(offset, size)
        except OSError as error:
            raise DerivedFileError(self.path, str(error)) from error
        if xxh3_64_intdigest(data) != checksum:
            raise DerivedFileError(self.path, f"the page at byte {offset} is damaged")
        return data


class PageFiles:
    """The page files of one engine. It closes the one that was opened first to open another."""

    def __init__(self, disk: Disk) -> None:
        self._disk = disk
        self._in_use = weakref.WeakSet[PageFile]()
        self._opened: list[weakref.ref[PageFile]] = []

    @property
    def paths_in_use(self) -> set[str]:
        return {file.path for file in self._in_use}

    def open(self, path: str) -> PageFile:
        """Open or create a file. Raises OSError."""
        file = PageFile(self._disk.open(path), path, self._reopen)
        self._in_use.add(file)
        self._note_opened(file)
        return file

    def _reopen(self, file: PageFile) -> DiskFile:
        if not self._disk.exists(file.path):  # `open` would create it
            raise FileNotFoundError("the file is missing")
        self._note_opened(file)
        return self._disk.open(file.path)

    def _note_opened(self, file: PageFile) -> None:
        still_open = [ref for ref in self._opened if (one := ref()) and one.close.alive]
        if len(still_open) >= _OPEN_FILES_MAX and (oldest := still_open.pop(0)()):
            oldest.close()
        self._opened = [*still_open, weakref.ref(file)]
