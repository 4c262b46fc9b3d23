"""Streaming writer of .xlsx workbooks, based on XlsxWriter. A string is never a formula."""

from __future__ import annotations

import re
import tempfile
from collections.abc import Iterable, Sequence
from datetime import datetime
from typing import Any, BinaryIO, Final

from psdb.transfer.cells.forms import worksheet_cell
from psdb.transfer.errors import TransferError
from psdb.transfer.options import ExportOptions
from psdb.transfer.workbooks.export_record import UNKNOWN_UUID, digest
from psdb.transfer.workbooks.inspection import RECORD_SHEET
from psdb_base import libraries
from psdb_base.documents.values import MISSING

ROWS_MAX: Final = 1_048_576
COLUMNS_MAX: Final = 16_384
_CELL_CHARACTERS_MAX: Final = 32_767
_CONTROL: Final = r"\x00-\x08\x0b-\x1f\ufffe\uffff"
_ESCAPED: Final = re.compile(rf"[{_CONTROL}]|_(?=x[0-9a-fA-F]{{4}}[_{_CONTROL}])")
"""Only what a reader would decode is escaped, because openpyxl, which pandas uses, decodes none."""


def write_workbook(rows: Iterable[Sequence[Any]], out: BinaryIO, options: ExportOptions) -> None:
    """Write one sheet. Raises TransferError rather than truncate what the format cannot hold.

    A hidden sheet records the origin of the cells; see `export_record`.
    """
    has_header, has_record = options.header_line, options.uuid or options.is_computed
    uuid = options.uuid if has_header and not options.is_computed else None
    with tempfile.TemporaryDirectory() as directory:
        settings = {"constant_memory": True, "tmpdir": directory, "use_zip64": True}
        workbook = libraries.xlsxwriter.Workbook(
            out, settings | {"default_date_format": "yyyy-mm-dd hh:mm:ss"}
        )
        sheet = workbook.add_worksheet()
        sheet._escape_control_characters = _escape  # noqa: SLF001
        record = workbook.add_worksheet(RECORD_SHEET) if has_record else None
        if record is not None:
            record.very_hidden()
            record.write_string(0, 0, options.uuid or UNKNOWN_UUID)
        if has_header:
            sheet.freeze_panes(1, 0)
            sheet.set_row(0, None, workbook.add_format({"bold": True}))
        for row, values in enumerate(rows):
            if row == ROWS_MAX or len(values) > COLUMNS_MAX:
                raise TransferError(
                    f"a sheet holds at most {ROWS_MAX:,} rows and {COLUMNS_MAX:,} columns; "
                    "narrow the export with --query, --limit or --fields, or export to CSV"
                )
            if row == 0 and values:
                sheet.set_column(0, len(values) - 1, 20)  # wide enough to show a date
            cells = list(map(worksheet_cell, values))
            for column, (value, cell) in enumerate(zip(values, cells, strict=True)):
                if value is not None and value is not MISSING:
                    _write_cell(sheet, row, column, cell)
            if record is not None and uuid:
                _write_record(record, row, cells, uuid)
        try:
            workbook.close()
        except libraries.xlsxwriter.exceptions.FileCreateError as error:
            raise error.args[0] from None  # the OSError that XlsxWriter wrapped


def _escape(value: object) -> str:
    """XlsxWriter misses an underscore that ends one escape and begins another: `_x0020_x0031_`."""
    return _ESCAPED.sub(lambda match: f"_x{ord(match[0]):04X}_", str(value))


def _write_record(sheet: Any, row: int, cells: list[Any], uuid: str) -> None:
    digests = "".join(digest(cell, uuid) for cell in cells)
    starts = range(0, len(digests), _CELL_CHARACTERS_MAX)
    for column, start in enumerate(starts, 1 if row == 0 else 0):  # after the UUID
        sheet.write_string(row, column, digests[start : start + _CELL_CHARACTERS_MAX])


def _write_cell(sheet: Any, row: int, column: int, cell: Any) -> None:
    if isinstance(cell, bool):
        sheet.write_boolean(row, column, cell)
    elif isinstance(cell, datetime):
        sheet.write_datetime(row, column, cell.replace(tzinfo=None))
    elif not isinstance(cell, str):
        sheet.write_number(row, column, cell)
    elif sheet.write_string(row, column, cell):  # it has truncated the text
        raise TransferError(
            f"the value in row {row + 1}, column {column + 1} exceeds the "
            f"{_CELL_CHARACTERS_MAX:,} characters of a cell; omit it with --fields, or export "
            "to CSV or JSON"
        )
