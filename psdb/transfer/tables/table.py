"""The form in which delimited text and worksheets are passed to the table reader."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Any, NamedTuple

from msgspec import msgpack

from psdb.transfer.errors import Problem

type Row = tuple[int, list[Any]]
"""The line on which a row starts, and its cells. A blank cell is the empty string."""


class Table(NamedTuple):
    """A table that is being read.

    Attributes:
        rows: The rows that are not entirely blank.
        description: The detected format, as phrases for the summary.
        delimiter: None for a worksheet, whose cells already have types.
        export_record: For an exported workbook, the UUID and the rows of `ExportRecord`.
    """

    rows: Iterator[Row]
    description: list[str]
    delimiter: str | None = None
    warnings: Sequence[Problem] = ()
    export_record: tuple[str, list[str]] | None = None


def is_blank(cell: Any) -> bool:
    return cell is None or (type(cell) is str and not cell.strip())


def row_size(row: Row) -> int:
    return len(msgpack.encode(row))
