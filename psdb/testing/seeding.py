"""Filling a test's database from a directory of files, with the readers of `psdb import`."""

from __future__ import annotations

from pathlib import Path
from typing import Any, Final

from pymongo.database import Database
from pymongo.errors import PyMongoError

from psdb.transfer.errors import TransferError
from psdb.transfer.importing.loader import LoadResult, load
from psdb.transfer.importing.reader import read_input
from psdb.transfer.options import ReadOptions, WriteOptions
from psdb.transfer.sources import uncompressed_name

_NOT_DATA: Final = (".", "~$", "__init__.py", "readme.", "thumbs.db", "desktop.ini")
"""Hidden files, Excel's lock files, package markers, descriptions, and Windows Explorer's files."""
_BACKUPS: Final = ("~", "#", ".bak", ".orig", ".rej", ".swp", ".tmp")
"""The endings of the copies that editors and merge tools leave beside a file."""


class SeedError(Exception):
    """A file cannot be loaded. The message has its name, and the line if there is one."""


def seed(database: Database[Any], directory: Path, *, basic_types: bool = False) -> list[str]:
    """Load each file into the collection with its base name, and return the readers' warnings."""
    if not directory.is_dir():
        raise SeedError(f"{directory} is not a directory")
    options = ReadOptions(is_seed=True, basic_types=basic_types)
    warnings = []
    for path in sorted(directory.iterdir()):
        lowered = path.name.lower()
        if path.is_dir() or f"{lowered}.".startswith(_NOT_DATA) or lowered.endswith(_BACKUPS):
            continue
        name = uncompressed_name(path.name).stem  # it can have dots, as `fs.files` does
        result = LoadResult()
        try:
            with read_input(path, options, collection=database[name]) as checked:
                load(database[name], checked, WriteOptions(ordered=True), result)
        except (OSError, PyMongoError, TransferError) as error:
            raise SeedError(_message(path, error)) from None
        if result.errors:
            raise SeedError(_message(path, result.errors[0]))
        warnings += [_message(path, warning) for warning in checked.warnings]
    return warnings


def _message(path: Path, problem: object) -> str:
    """Name the file, and qualify any advice that a reader gives for the command line."""
    note = " (only psdb import has options; a seed file must load without any)"
    return f"{path}: {problem}{note if ' --' in str(problem) else ''}"
