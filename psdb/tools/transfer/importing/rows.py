"""The rows of a table with their cells, for the modes that compare them with stored documents."""

from __future__ import annotations

from collections.abc import Sequence
from datetime import datetime
from typing import Any, NamedTuple

from bson.datetime_ms import DatetimeMS

from psdb.tools.transfer.cells.forms import unescape_formula
from psdb.tools.transfer.tables.columns import Column
from psdb.tools.transfer.tables.field_paths import FieldPath, find_field, value_at
from psdb_base.documents.values import MISSING, Document
from psdb_base.encoding import bson_codec


class TableRow(NamedTuple):
    """A row's cells, and the values that a plain import makes of them. Either may be `MISSING`."""

    line: int
    cells: list[Any]
    values: list[Any]
    size: int


def encode_cells(cells: Sequence[Any]) -> bytes:
    return bson_codec.encode({"": [DatetimeMS(c) if type(c) is datetime else c for c in cells]})


def decode_row(line: int, raw_cells: bytes, raw: bytes, columns: Sequence[Column]) -> TableRow:
    """Build a row from its encoded cells, of which the omitted ones are None, and its document."""
    cells = [
        MISSING
        if cell is None
        else cell.as_datetime().replace(tzinfo=None)
        if type(cell) is DatetimeMS
        else cell
        for cell in bson_codec.decode(raw_cells)[""]
    ]
    document = bson_codec.decode(raw)
    values = [
        MISSING if column.is_sparse and cell == "" else value_at(document, column.path)
        for column, cell in zip(columns, cells, strict=True)
    ]
    return TableRow(line, cells, values, len(raw))


def stored_field(document: Document, column: Column) -> tuple[FieldPath, Any]:
    """Return the path of a column in a stored document, and its value or `MISSING`."""
    value = value_at(document, column.path)
    if value is MISSING and not column.is_literal:
        for name in (column.heading, unescape_formula(column.heading), column.name):
            path, value = find_field(document, name)
            if path:
                return path, value
    return column.path, value
