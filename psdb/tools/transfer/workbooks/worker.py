"""The program that converts a workbook on stdin to a spool of rows on stdout.

python-calamine loads a sheet as a dense rectangle, with its own copy of the text in each cell, and
aborts if an allocation fails. A file of a few kilobytes can exhaust memory with one distant cell or
a repeated row. It is therefore read by a process of its own, under a memory limit.
"""

from __future__ import annotations

import sys
import zipfile
from collections.abc import Iterator
from contextlib import suppress
from datetime import UTC, date, datetime, time, timedelta
from typing import TYPE_CHECKING, Any, BinaryIO, Final

from psdb.tools.transfer.errors import TransferError
from psdb.tools.transfer.spool import Spool, in_blocks
from psdb.tools.transfer.tables.table import Row, is_blank, row_size
from psdb.tools.transfer.workbooks.inspection import (
    RECORD_SHEET,
    SheetNotes,
    inspect_ods,
    inspect_xls,
    inspect_xlsx,
)
from psdb_base import libraries

if TYPE_CHECKING:
    from python_calamine import CalamineSheet, CalamineWorkbook

_FORMATS: Final = {"xl/workbook.xml": "XLSX", "content.xml": "ODS"}
"""The zip-based formats, by the archive member that identifies them."""
_INSPECTORS: Final = {"ODS": inspect_ods, "XLS": inspect_xls, "XLSX": inspect_xlsx}


def main(memory_bytes: str, sheet: str | None = None) -> None:
    """Write a description of the sheet and then its rows, or else an error."""
    with suppress(ImportError, OSError, ValueError):  # Windows and macOS have no such limit
        resource = libraries.resource
        resource.setrlimit(resource.RLIMIT_CORE, (0, 0))
        resource.setrlimit(resource.RLIMIT_AS, (int(memory_bytes),) * 2)
    spool = Spool[Any](sys.stdout.buffer)
    try:
        head, rows = _load(sys.stdin.buffer, sheet)
    except TransferError as error:
        head, rows = {"error": str(error)}, iter(())
    spool.append([head])
    for block in in_blocks(rows, row_size):
        spool.append(block)


def _load(file: BinaryIO, name: str | None) -> tuple[dict[str, Any], Iterator[Row]]:
    try:
        file.seek(0)
        kind = "XLS" if file.read(2) != b"PK" else _format_of(zipfile.ZipFile(file))
        file.seek(0)
        workbook = libraries.python_calamine.CalamineWorkbook.from_filelike(file)
        record, sheet = _export_record(workbook), _choose_sheet(workbook, name)
        notes = _INSPECTORS[kind](file, sheet.name)
    except libraries.python_calamine.PasswordError as error:
        raise TransferError("the workbook is encrypted; save it without a password") from error
    except (MemoryError, TransferError):
        raise
    except Exception as error:
        raise TransferError(
            f"the workbook cannot be read ({error}); save it again as .xlsx or CSV"
        ) from error
    errors = [place for place, text in notes.shown.items() if text[:1] == "#"]
    head: dict[str, Any] = {"kind": kind, "sheet": sheet.name, "record": record, "errors": errors}
    head["uncalculated"] = [(row, at - _first_column(sheet)) for row, at in notes.uncalculated]
    return head, _rows(sheet, notes)


def _format_of(archive: zipfile.ZipFile) -> str:
    kinds = [kind for member, kind in _FORMATS.items() if member in archive.namelist()]
    if len(kinds) != 1:
        raise TransferError(
            "the file is not an .xlsx, .xls or .ods workbook; save it as one, or as CSV"
        )
    return kinds[0]


def _export_record(workbook: CalamineWorkbook) -> tuple[str, list[str]] | None:
    if RECORD_SHEET not in workbook.sheet_names:
        return None
    (uuid, *header), *rows = workbook.get_sheet_by_name(RECORD_SHEET).to_python()
    return str(uuid), ["".join(map(str, cells)) for cells in (header, *rows)]


def _choose_sheet(workbook: CalamineWorkbook, name: str | None) -> CalamineSheet:
    if name is not None:
        if name not in workbook.sheet_names:
            names = ", ".join(map(repr, workbook.sheet_names))
            raise TransferError(f"the workbook has no sheet {name!r}; its sheets are {names}")
        return workbook.get_sheet_by_name(name)
    tables, others = [], []
    for entry in workbook.sheets_metadata:
        if (
            entry.name != RECORD_SHEET
            and entry.visible == libraries.python_calamine.SheetVisibleEnum.Visible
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


def _first_column(sheet: CalamineSheet) -> int:
    """Rows are padded from the top, but begin at the first column that has a value."""
    return (sheet.start or (0, 0))[1] + 1


def _rows(sheet: CalamineSheet, notes: SheetNotes) -> Iterator[Row]:
    noted = {row for row, _ in (*notes.shown, *notes.early_dates)}
    for number, cells in enumerate(sheet.iter_rows(), 1):
        row: list[Any] = list(cells)
        for index, cell in enumerate(cells) if number in noted else ():
            place = number, _first_column(sheet) + index
            dates: dict[Any, Any] = notes.early_dates if type(cell) is time else {}
            row[index] = notes.shown.get(place) or dates.get(place, cell)
        if not all(map(is_blank, row)):
            yield number, list(map(_cell_value, row))


def _cell_value(cell: Any) -> Any:
    kind = type(cell)
    if kind is float and cell.is_integer() and abs(cell) <= 2**53:
        return int(cell)  # a workbook stores every number as a double
    if kind is date:
        return datetime.combine(cell, time(), UTC)
    if kind is datetime:
        return cell.replace(tzinfo=UTC)
    if kind is time:
        return cell.isoformat()  # BSON has no type for a time of day or a duration
    if kind is timedelta:
        minutes, rest = divmod(round(abs(cell.total_seconds()) * 1000), 60_000)
        text = f"{'-' * (cell.days < 0)}{minutes // 60}:{minutes % 60:02}:{rest / 1000:06.3f}"
        return text.rstrip("0").removesuffix(".")
    return cell


if __name__ == "__main__":
    main(*sys.argv[1:])
