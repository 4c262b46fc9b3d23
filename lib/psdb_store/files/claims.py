"""Claims: an intent record of the data files that a server is writing or is about to remove.

A file that the manifest does not list may be left from a crash, or may be a user's only copy of a
dropped collection. Its name and content can be the same in both cases. A checkpoint or a snapshot
therefore records its files in `claims.json` before it touches them, and releases them when each is
either listed or durably removed. Startup removes only claimed files; see `leftovers`.

No data depends on a claim. If one is lost, its files are set aside instead of being removed.
"""

from __future__ import annotations

import posixpath
from collections.abc import Iterable
from contextlib import suppress
from typing import Final

from psdb_base.errors import MongoError
from psdb_store.errors import is_disk_full
from psdb_store.files.durable import metadata_line, read_metadata_file, replace_file
from psdb_store.files.inventory import file_number
from psdb_world.ports import Disk

NAME: Final = "claims.json"
_FORMAT: Final = 1


class Claim:
    """A set of data files.

    Attributes:
        files: Paths relative to the dbpath.
        directories: For each directory that may receive new files, their lowest number.
    """

    def __init__(self, files: Iterable[str] = (), directories: dict[str, int] | None = None):
        self.files = set(files)
        self.directories = directories or {}

    def __contains__(self, path: str) -> bool:
        first = self.directories.get(posixpath.dirname(path))
        return path in self.files or (first is not None and file_number(path) >= first)

    def __or__(self, later: Claim) -> Claim:
        return Claim(self.files | later.files, later.directories | self.directories)


class Claims:
    """The claims on one directory, by owner. The methods block, and must not run concurrently."""

    def __init__(self, disk: Disk, dbpath: str) -> None:
        self._disk, self._dbpath, self._path = disk, dbpath, f"{dbpath}/{NAME}"
        self._held: dict[object, Claim] = {}

    def recorded(self) -> Claim:
        """Return what an earlier process has claimed, or nothing if the record is illegible."""
        with suppress(MongoError):
            if fields := read_metadata_file(self._disk, self._path, "claims", _FORMAT):
                return Claim(fields["files"], fields["directories"])
        return Claim()

    def add(self, owner: object, claim: Claim) -> None:
        self._held[owner] = self._held.get(owner, Claim()) | claim
        self.save()

    def release(self, owner: object, *, keeping: Iterable[str] = ()) -> None:
        self._held.pop(owner, None)
        if kept := set(keeping):
            self._held[owner] = Claim(kept)
        self.save()

    def save(self) -> None:
        """Make the record equal to the claims that are held."""
        if not self._held:
            if self._disk.exists(self._path):
                self._disk.remove(self._path)
                self._disk.fsync_dir(self._dbpath)
            return
        whole = Claim()
        for claim in self._held.values():
            whole |= claim
        fields = {"files": sorted(whole.files), "directories": whole.directories}
        try:
            replace_file(self._disk, self._path, metadata_line("claims", _FORMAT, fields))
        except OSError as error:
            if not is_disk_full(error):  # otherwise the owner may be about to free space
                raise
