"""Streaming writer of .xlsx workbooks, based on XlsxWriter. A string is never a formula."""

from __future__ import annotations

import math
import tempfile
from collections.abc import Iterable, Sequence
from typing import Any, BinaryIO, Final

from bson import Decimal128
from bson.datetime_ms import DatetimeMS

from psdb.tools.transfer.errors import TransferError
from psdb.tools.transfer.tables.delimited_writer import DATE_RANGE, format_cell

ROWS_MAX: Final = 1_048_576
COLUMNS_MAX: Final = 16_384
_CELL_CHARACTERS_MAX: Final = 32_767
_DIGITS_MAX: Final = 15
_DATES: Final = range(-2_203_891_200_000, DATE_RANGE.stop)
"""From March 1, 1900. Spreadsheets disagree about earlier dates or cannot show them."""


def write_workbook(rows: Iterable[Sequence[Any]], out: BinaryIO, *, has_header: bool) -> None:
    """Write one sheet. Raises TransferError rather than truncate what the format cannot hold."""
    from xlsxwriter import Workbook
    from xlsxwriter.exceptions import FileCreateError

    with tempfile.TemporaryDirectory() as directory:
        settings = {"constant_memory": True, "tmpdir": directory, "use_zip64": True}
        workbook = Workbook(out, settings | {"default_date_format": "yyyy-mm-dd hh:mm:ss"})
        sheet = workbook.add_worksheet()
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
            for column, value in enumerate(values):
                if value is not None:
                    _write_cell(sheet, row, column, value)
        try:
            workbook.close()
        except FileCreateError as error:
            raise error.args[0] from None  # the OSError that XlsxWriter wrapped


def _write_cell(sheet: Any, row: int, column: int, value: Any) -> None:
    if type(value) is bool:
        sheet.write_boolean(row, column, value)
    elif type(value) is DatetimeMS and int(value) in _DATES:
        sheet.write_datetime(row, column, value.as_datetime().replace(tzinfo=None))
    elif (number := _as_number(value)) is not None:
        sheet.write_number(row, column, number)
    else:
        text = format_cell(value)
        if len(text) > _CELL_CHARACTERS_MAX:
            raise TransferError(
                f"the value in row {row + 1}, column {column + 1} exceeds the "
                f"{_CELL_CHARACTERS_MAX:,} characters of a cell; omit it with --fields, or export "
                "to CSV or JSON"
            )
        if text.startswith("<r>") and text.endswith("</r>"):
            # XlsxWriter would take this for its own rich text markup and write it unescaped.
            sheet.write_rich_string(row, column, text[0], text[1], text[2:])
        else:
            sheet.write_string(row, column, text)


def _as_number(value: Any) -> float | None:
    """Return a value as a number, unless a spreadsheet would round an exact one."""
    if type(value) is float:
        return value if math.isfinite(value) else None
    if isinstance(value, int):
        return value if abs(value) < 10**_DIGITS_MAX else None
    if type(value) is Decimal128:
        exact = value.to_decimal()
        fits = len(exact.as_tuple().digits) <= _DIGITS_MAX and abs(exact.adjusted()) < 300
        return float(exact) if exact.is_finite() and fits else None
    return None
