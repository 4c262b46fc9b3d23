"""The part files of a table, and the partition columns that their directories name.

Spark, Hive and others write a table as a directory such as `sales/year=2024/part-0.parquet`, whose
files lack the column `year`.
"""

from __future__ import annotations

import os
import re
from collections.abc import Iterator
from itertools import takewhile
from pathlib import Path
from typing import Any, Final
from urllib.parse import unquote

from psdb.transfer.cells.column_profile import ColumnProfile
from psdb.transfer.cells.declared_types import declared_type
from psdb.transfer.cells.forms import PARSE_ERRORS
from psdb.transfer.cells.inference import TypeInference
from psdb.transfer.errors import TransferError, excerpt
from psdb.transfer.options import ReadOptions
from psdb_base.documents.values import MISSING

_NULL: Final = "__HIVE_DEFAULT_PARTITION__"
_LOGS: Final = {"_delta_log": "Delta", ".hoodie": "Hudi", "metadata/*.metadata.json*": "Iceberg"}
"""The files of such tables include rows that only their log marks as deleted."""


def find_parts(directory: Path) -> list[Path]:
    """Return the files of a table in the order of their names, in which 2 precedes 10."""
    _check_enclosing_table(directory)
    if not (parts := list(_files(directory))):
        raise TransferError("the directory has no Parquet files; check its source")
    return parts


def _files(directory: Path) -> Iterator[Path]:
    _check_no_log(directory)
    for path in sorted(directory.iterdir(), key=_natural_order):
        # Markers and checksums, such as `_SUCCESS`, are hidden, but the partition `_id=1` is not.
        if not path.name.startswith((".", "_")) or (_is_partition(path) and path.is_dir()):
            yield from _files(path) if path.is_dir() else [path]


def _natural_order(path: Path) -> list[Any]:
    pieces = re.split("([0-9]+)", path.name)
    return [int(text) if at % 2 else text for at, text in enumerate(pieces)]


def _check_enclosing_table(directory: Path) -> None:
    """Iceberg keeps its partitions in the directory `data`."""
    path = _absolute(directory)
    while _is_partition(path) or path.name == "data":
        _check_no_log(path := path.parent)


def _check_no_log(directory: Path) -> None:
    for pattern, kind in _LOGS.items():
        if any(directory.glob(pattern)):
            raise TransferError(
                f"{directory} is a table of {kind}, whose files include deleted rows; write its "
                "current rows to plain Parquet with a program that reads its log"
            )


def _absolute(path: Path) -> Path:
    return Path(os.path.abspath(path))  # noqa: PTH100 -- `resolve` would follow links


def _is_partition(directory: Path) -> bool:
    return "=" in directory.name[1:]


def partition_cells(part: Path, root: Path) -> dict[str, str | None]:
    """Return the text of a file's partition columns. `root` is the path that the user gave."""
    part, root = _absolute(part), _absolute(root)
    inside = [one for one in part.parents if one.is_relative_to(root)]
    above = takewhile(_is_partition, root.parents) if root == part or _is_partition(root) else ()
    names = [one.name for one in reversed([*inside, *above]) if _is_partition(one)]
    pairs = (map(unquote, name.split("=", 1)) for name in names)
    return {name: None if text == _NULL else text for name, text in pairs}


class Partition:
    """A partition column, whose text is typed as a column of a CSV file is.

    Attributes:
        values: The value of each cell. It is `MISSING` if `--parseGrace` skips the cell.
    """

    def __init__(self, name: str, cells: list[Any], like: Any, options: ReadOptions) -> None:
        self.profile = profile = ColumnProfile(name)
        profile.add([0] * len(cells), cells)
        text = options.column_types.get(name) or options.column_types.get("*")
        self.declared = declared_type(text) if text else None
        inference = TypeInference([profile], ",", options)
        self.type = inference.decide(profile, self.declared, like)
        self.values: dict[str | None, Any] = dict.fromkeys([None, *self.type.nulls])
        for cell in sorted(set(cells) - self.values.keys()):
            try:
                self.values[cell] = self.type.convert(cell)
            except PARSE_ERRORS:
                cause = f"{excerpt(cell)} in column {excerpt(name)} is not a valid {self.type.name}"
                if options.parse_grace == "stop":
                    raise TransferError(f"{cause}; {profile.flag('string')}") from None
                profile.warn(
                    profile.first(profile.examples)._replace(cell=cell), "has another type"
                )
                is_cast = options.parse_grace == "autoCast"
                self.values[cell] = inference.per_cell(cell) if is_cast else MISSING
