"""The record of the files that an engine has found to be damaged.

Such a file may hold the only copy of its intact lines, at offsets that nothing describes any more.
It is therefore never truncated or removed: see `FileWriter.begin` and `set_aside`.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from psdb_base.errors import MongoError
from psdb_store.files import relocation
from psdb_world.log import Logger
from psdb_world.ports import Disk

KEPT: Final = "damaged"
"""The subdirectory that keeps the files which a repair or a server has replaced."""


class Damage:
    """The damaged files of one data directory.

    Attributes:
        errors: The first error of each file, by its path relative to the dbpath.
        on_found: Called for each such file, possibly in the middle of a write. It must not raise,
            and should only schedule work.
    """

    def __init__(self, dbpath: str, log: Logger) -> None:
        self._dbpath, self.log = dbpath, log.bind(component="STORAGE")
        self.errors: dict[str, MongoError] = {}
        self.on_found: Callable[[], None] = lambda: None

    def __contains__(self, path: object) -> bool:
        return path in self.errors

    def report(self, path: str, error: MongoError) -> None:
        """Record the damage of a file, given by its absolute or relative path."""
        path = path.removeprefix(f"{self._dbpath}/")
        if path not in self.errors:
            self.errors[path] = error.copy()
            self.log.error(7100007, "A data file is damaged", error=error.message)
            self.on_found()

    def forget(self, path: str) -> None:
        """Record that a file has been verified after all, or is no longer in use."""
        self.errors.pop(path, None)


def set_aside(disk: Disk, dbpath: str, paths: list[str]) -> None:
    """Move damaged files that the manifest no longer lists to a new subdirectory of `KEPT`."""
    kept = relocation.unused_directory(disk, dbpath, KEPT)
    relocation.move_files(disk, dbpath, [(path, f"{kept}/{path}") for path in paths])
