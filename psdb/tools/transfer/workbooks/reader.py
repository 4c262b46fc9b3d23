"""Reader of workbooks (.xlsx, .xls and .ods), based on python-calamine."""

from __future__ import annotations

import io
import struct
import zipfile
from collections.abc import Iterator
from datetime import date, datetime, time, timedelta
from functools import partial
from itertools import islice
from typing import TYPE_CHECKING, Any, BinaryIO, Final
from xml.parsers.expat import ExpatError

from psdb.tools.transfer.errors import Problem, TransferError
from psdb.tools.transfer.options import ReadOptions
from psdb.tools.transfer.sources import ARCHIVE_ERRORS, ZIP_SIGNATURE, first_bytes
from psdb.tools.transfer.tables.table import Row, Table, is_blank
from psdb.tools.transfer.workbooks.inspection import SheetNotes, inspect
from psdb.tools.transfer.workbooks.limits import check_size
from psdb.tools.transfer.workbooks.xls_inspection import inspect_xls
from psdb_base import libraries, optional

if TYPE_CHECKING:
    from python_calamine import CalamineSheet, CalamineWorkbook

_XLS_SIGNATURE: Final = b"\xd0\xcf\x11\xe0"
_DAMAGE_ERRORS: Final = (
    *ARCHIVE_ERRORS,
    ExpatError,
    LookupError,
    OSError,
    ValueError,
    struct.error,
)
_FORMATS: Final = {"xl/workbook.xml": "XLSX", "content.xml": "ODS"}
"""The zip-based formats, by the archive member that identifies them."""


def is_workbook(file: BinaryIO) -> bool:
    return first_bytes(file).startswith((ZIP_SIGNATURE, _XLS_SIGNATURE))


def open_workbook(file: BinaryIO, options: ReadOptions) -> Table:
    """Load the sheet that the options name, or else the only one that holds a table."""
    if notice := optional.absence("python_calamine"):
        raise TransferError(notice)
    try:
        kind, sheets = _check(file)
        file.seek(0)
        sheet = _choose_sheet(
            libraries.python_calamine.CalamineWorkbook.from_filelike(file), options.sheet
        )
    except libraries.python_calamine.PasswordError as error:
        raise TransferError("the workbook is encrypted; save it without a password") from error
    except TransferError:
        raise
    except (libraries.python_calamine.CalamineError, *_DAMAGE_ERRORS) as error:
        raise TransferError(
            f"the workbook cannot be read ({error}); save it again as .xlsx or CSV"
        ) from error
    notes = sheets.get(sheet.name, SheetNotes())
    description = [f"{kind} workbook", f"sheet {sheet.name!r}"]
    rows = partial(_rows, sheet, notes, options.skip_lines or 0)
    return Table(rows, description, warnings=list(_warnings(notes)))


def _check(file: BinaryIO) -> tuple[str, dict[str, SheetNotes]]:
    """Enforce the limits; return the format and the notes of each sheet."""
    check_size(file.seek(0, io.SEEK_END))
    if first_bytes(file).startswith(_XLS_SIGNATURE):
        inspect_xls(file)
        return "XLS", {}
    with zipfile.ZipFile(file) as archive:
        kinds = [kind for member, kind in _FORMATS.items() if member in archive.namelist()]
        if len(kinds) == 1:
            return kinds[0], inspect(archive, kinds[0])
    raise TransferError(
        "the file is not an .xlsx, .xls or .ods workbook; save it as one, or as CSV"
    )


def _warnings(notes: SheetNotes) -> Iterator[Problem]:
    if notes.errors:
        message = f"{notes.errors} cell(s) of the workbook hold an error such as #DIV/0!"
        yield Problem(None, f"{message}; these are read as blank")
    if notes.uncalculated:
        yield Problem(
            notes.first_uncalculated,
            f"{notes.uncalculated} formula(s) have not been calculated and may be read as 0 or "
            "blank; open the workbook in a spreadsheet, recalculate it and save it",
        )
    if notes.padded:
        yield Problem(
            notes.padded,
            "a number loses the leading zeros with which it is displayed; to keep them, format "
            "the column as text, or save the sheet as CSV",
        )


def _choose_sheet(workbook: CalamineWorkbook, name: str | None) -> CalamineSheet:
    if name is not None:
        if name not in workbook.sheet_names:
            names = ", ".join(map(repr, workbook.sheet_names))
            raise TransferError(f"the workbook has no sheet {name!r}; its sheets are {names}")
        return workbook.get_sheet_by_name(name)
    tables, others = [], []
    for entry in workbook.sheets_metadata:
        if (
            entry.visible == libraries.python_calamine.SheetVisibleEnum.Visible
            and entry.typ == libraries.python_calamine.SheetTypeEnum.WorkSheet
        ):
            sheet = workbook.get_sheet_by_name(entry.name)
            if sheet.height > 1 and sheet.width > 1:
                tables.append(entry.name)
            elif sheet.height:
                others.append(entry.name)  # notes, or a table with one column
    candidates = tables or others
    if not candidates:
        raise TransferError("the workbook has no visible sheet with data; name one with --sheet")
    if len(candidates) > 1:
        names = ", ".join(map(repr, candidates))
        raise TransferError(f"several sheets hold data ({names}); choose one with --sheet")
    return sheet if sheet.name == candidates[0] else workbook.get_sheet_by_name(candidates[0])


def _rows(sheet: CalamineSheet, notes: SheetNotes, skip: int) -> Iterator[Row]:
    for number, cells in islice(enumerate(sheet.iter_rows(), 1), skip, None):
        if not all(map(is_blank, cells)):
            if notes.negative_numbers and time in map(type, cells):
                # Rows are padded from the top, but begin at the first column that has a value.
                for index, cell in enumerate(cells):
                    if type(cell) is time:
                        column = (sheet.start or (0, 0))[1] + index + 1
                        cells[index] = notes.early_date(number, column) or cell
            yield number, list(map(_cell_value, cells))


def _cell_value(cell: Any) -> Any:
    kind = type(cell)
    if kind is float and cell.is_integer() and abs(cell) <= 2**53:
        return int(cell)  # a workbook stores every number as a double
    if kind is date:
        return datetime.combine(cell, time())
    if kind is time:
        return cell.isoformat()  # BSON has no type for a time of day or a duration
    if kind is timedelta:
        minutes, seconds = divmod(round(abs(cell.total_seconds())), 60)
        return f"{'-' * (cell.days < 0)}{minutes // 60}:{minutes % 60:02}:{seconds:02}"
    return cell
