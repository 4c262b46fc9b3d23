"""Filling a test's database from a directory of files, with the readers of `psdb import`."""

from __future__ import annotations

from pathlib import Path
from typing import Any, Final

from pymongo.database import Database
from pymongo.errors import PyMongoError

from psdb.tools.transfer.errors import TransferError
from psdb.tools.transfer.importing.loader import LoadResult, load
from psdb.tools.transfer.importing.reader import read_input
from psdb.tools.transfer.options import ReadOptions, WriteOptions

_NOT_DATA: Final = (".", "~$", "README", "Thumbs.db", "desktop.ini")
"""Hidden files, Excel's lock files, descriptions, and the files of Windows Explorer."""


class SeedError(Exception):
    """A file cannot be loaded. The message has its name, and the line if there is one."""


def seed(database: Database[Any], directory: Path) -> list[str]:
    """Load each file into the collection with its base name, and return the readers' warnings."""
    if not directory.is_dir():
        raise SeedError(f"{directory} is not a directory")
    warnings = []
    for path in sorted(directory.iterdir()):
        if path.is_dir() or path.name.startswith(_NOT_DATA):
            continue
        result = LoadResult()
        try:
            with read_input(path, ReadOptions()) as checked:
                load(database[path.name.split(".")[0]], checked, WriteOptions(ordered=True), result)
        except (OSError, PyMongoError, TransferError) as error:
            raise SeedError(f"{path}: {error}") from None
        if result.errors:
            raise SeedError(f"{path}: {result.errors[0]}")
        warnings += [f"{path}: {warning}" for warning in checked.warnings]
    return warnings
