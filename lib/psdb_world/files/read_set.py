"""The read set of optimistic concurrency control: what a reader has found in the file system.

A lock does not protect a reader. A new directory and a backup have no lock file, a reader must not
create one, and `cp` ignores locks. The reader therefore records each file, each absent name and
each listing when it first sees them, and validates them before it relies on them again.
"""

from __future__ import annotations

import errno
import os
import stat
from collections.abc import Callable
from typing import NamedTuple

from psdb_world.platforms import system
from psdb_world.ports import DiskFile
from psdb_world.real import RealDisk, RealFile


class _Version(NamedTuple):
    """The state of a file. A copy can preserve all of it but `changed_ns`."""

    size: int
    modified_ns: int
    changed_ns: int


class ReadSet:
    def __init__(self) -> None:
        self._versions: dict[str, _Version | None] = {}
        self._listings: dict[str, list[str]] = {}

    def add(self, path: str) -> None:
        """Record the version of a file, or that the path names none."""
        if path not in self._versions:
            self._versions[path] = _version(path)

    def add_listing(self, path: str, names: list[str]) -> None:
        self._listings.setdefault(path, names)

    def open(self, path: str) -> DiskFile:
        """Open a recorded file. A read fails instead of returning bytes of another version."""
        return _ValidatedFile(path, self._check_content)

    def _check_content(self, path: str, status: os.stat_result) -> None:
        if path in (versions := self._versions):  # another thread may call `clear`
            version = versions[path]
            # The removal of an open file advances `changed_ns`, but leaves its content readable.
            if version is None or version[:2] != (status.st_size, status.st_mtime_ns):
                raise _stale(path)

    def clear(self) -> None:
        """Forget everything, because the reader is about to change the files itself."""
        self._versions, self._listings = {}, {}

    def validate(self, is_ignored: Callable[[str], bool]) -> None:
        """Raise OSError with ESTALE unless everything is as it was recorded."""
        for path, version in self._versions.items():
            if not is_ignored(path) and _version(path) != version:
                raise _stale(path)
        for path, names in self._listings.items():
            if not is_ignored(path) and RealDisk().list(path) != names:
                raise _stale(path)


class _ValidatedFile(RealFile):
    __slots__ = ("_check",)

    def __init__(self, path: str, check: Callable[[str, os.stat_result], None]) -> None:
        super().__init__(path, os.O_RDONLY | system.NO_FOLLOW)
        self._check = check

    def read_at(self, offset: int, size_bytes: int) -> bytes:
        data = super().read_at(offset, size_bytes)
        self._check(self.path, os.fstat(self._descriptor))
        return data


def _version(path: str) -> _Version | None:
    try:
        status = os.lstat(path)
    except FileNotFoundError, NotADirectoryError, PermissionError:
        return None
    if stat.S_ISDIR(status.st_mode):  # only its files matter, and a lock may have to create it
        return None
    return _Version(status.st_size, status.st_mtime_ns, status.st_ctime_ns)


def _stale(path: str) -> OSError:
    return OSError(errno.ESTALE, "changed by another process", path)
