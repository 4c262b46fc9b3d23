"""The program that converts a workbook on stdin to a spool of rows on stdout.

python-calamine loads a sheet as a dense rectangle, with its own copy of the text in each cell, and
aborts if an allocation fails. A file of a few kilobytes can exhaust memory with one distant cell or
a repeated row. It is therefore read by a process of its own, under a memory limit.
"""

from __future__ import annotations

import json
import sys
import zipfile
from collections.abc import Iterator
from contextlib import suppress
from datetime import UTC, date, datetime, time, timedelta
from typing import TYPE_CHECKING, Any, BinaryIO, Final

from psdb.transfer.errors import TransferError
from psdb.transfer.options import ReadOptions
from psdb.transfer.sources import ARCHIVE_ERRORS
from psdb.transfer.spool import Spool, in_blocks
from psdb.transfer.tables.table import Row, is_blank, row_size
from psdb.transfer.workbooks import inspection
from psdb_base import libraries

if TYPE_CHECKING:
    from python_calamine import CalamineSheet, CalamineWorkbook

_ENCRYPTED_PACKAGE: Final = "EncryptedPackage".encode("utf-16-le")
"""The stream that holds an encrypted .xlsx file, in the container of .xls."""


def main(memory_bytes: str, options: str) -> None:
    """Write a description of the sheet and then its rows, or else an error."""
    with suppress(ImportError, OSError, ValueError):  # Windows and macOS have no such limit
        resource = libraries.resource
        resource.setrlimit(resource.RLIMIT_CORE, (0, 0))
        resource.setrlimit(resource.RLIMIT_AS, (int(memory_bytes),) * 2)
    spool = Spool[Any](sys.stdout.buffer)
    try:
        head, rows = _load(sys.stdin.buffer, ReadOptions(**json.loads(options)))
    except TransferError as error:
        head, rows = str(error), iter(())
    spool.append([head])
    for block in in_blocks(rows, row_size):
        spool.append(block)


def _load(file: BinaryIO, options: ReadOptions) -> tuple[Any, Iterator[Row]]:
    try:
        file.seek(0)
        kind = "XLS" if file.read(2) != b"PK" else _format_of(zipfile.ZipFile(file))
        file.seek(0)
        workbook = libraries.python_calamine.CalamineWorkbook.from_filelike(file)
        record, sheet = _export_record(workbook), _choose_sheet(workbook, options.sheet)
        notes = list(inspection.INSPECTORS[kind](file, sheet.name))
    except MemoryError, TransferError:
        raise
    except Exception as error:
        if isinstance(error, libraries.python_calamine.PasswordError) or _is_encrypted(file):
            raise TransferError("the workbook is encrypted; save it without a password") from error
        raise TransferError(
            f"the workbook cannot be read ({error}); save it again as .xlsx or CSV"
        ) from error
    errors = [row for row, _, note in notes if type(note) is str and note[:1] == "#"]
    message = f"{len(errors)} cell(s) hold an error such as #DIV/0!, and have no value"
    # A formula without a result is read as 0 or blank. In .xls, it is an empty string, so only a
    # merge, which would clear a value, has reason to stop.
    if options.parse_grace == "autoCast" or (kind == "XLS" and not options.keep_cells):
        notes = [one for one in notes if one[2] is not None]
    skip = options.skip_lines or 0
    formulas = [row for row, _, note in notes if note is None and row > skip]
    if formulas and options.parse_grace == "stop":
        raise TransferError(
            f"{len(formulas)} formula(s) have not been calculated; recalculate and save the "
            "workbook in a spreadsheet, or add --parseGrace skipField to omit them",
            formulas[0],
        )
    skipped = set(formulas if options.parse_grace == "skipRow" else ())
    description = [f"{kind} workbook", f"sheet {sheet.name!r}"]
    head = description, [(row, message) for row in errors[:1]], record
    return head, (row for row in _rows(sheet, notes) if row[0] > skip and row[0] not in skipped)


def _format_of(archive: zipfile.ZipFile) -> str:
    if "content.xml" in archive.namelist() or "encrypted-package" in archive.namelist():
        return "ODS"
    package = inspection.Package(archive)
    if package.workbook.endswith(".xml") and package.find(package.workbook, "{*}sheets"):
        return "XLSX"
    raise TransferError(
        "the file is not an .xlsx, .xls or .ods workbook; save it as one, or as CSV"
    )


def _is_encrypted(file: BinaryIO) -> bool:
    """Given a stream, python-calamine reports only that it is in none of its formats."""
    if zipfile.is_zipfile(file):
        with suppress(KeyError, *ARCHIVE_ERRORS):
            return b"encryption-data" in zipfile.ZipFile(file).read("META-INF/manifest.xml")
        return False
    file.seek(0)
    content = file.read()
    try:
        libraries.xlrd.open_workbook(file_contents=content, logfile=sys.stderr, on_demand=True)
    except Exception as error:  # noqa: BLE001 -- xlrd raises many types for a damaged file
        return "encrypted" in str(error) or _ENCRYPTED_PACKAGE in content
    return False


def _export_record(workbook: CalamineWorkbook) -> tuple[str, list[str]] | None:
    if inspection.RECORD_SHEET not in workbook.sheet_names:
        return None
    (uuid, *header), *rows = workbook.get_sheet_by_name(
        inspection.RECORD_SHEET, load_merged_cells=False
    ).to_python()
    return str(uuid), ["".join(map(str, cells)) for cells in (header, *rows)]


def _choose_sheet(workbook: CalamineWorkbook, name: str | None) -> CalamineSheet:
    if name is not None:
        if name not in workbook.sheet_names:
            names = ", ".join(map(repr, workbook.sheet_names))
            raise TransferError(f"the workbook has no sheet {name!r}; its sheets are {names}")
        return workbook.get_sheet_by_name(name, load_merged_cells=False)
    calamine, sizes = libraries.python_calamine, {}
    shown = (calamine.SheetVisibleEnum.Visible, calamine.SheetTypeEnum.WorkSheet)
    for entry in workbook.sheets_metadata:
        if entry.name != inspection.RECORD_SHEET and (entry.visible, entry.typ) == shown:
            sheet = workbook.get_sheet_by_name(entry.name, load_merged_cells=False)
            sizes[entry.name] = min(sheet.height, sheet.width)
    # A single row or column is notes, unless there is nothing else.
    candidates = [one for one in sizes if sizes[one] > 1] or [one for one in sizes if sizes[one]]
    if not candidates:
        raise TransferError("the workbook has no visible sheet with data; name one with --sheet")
    if len(candidates) > 1:
        names = ", ".join(map(repr, candidates))
        raise TransferError(f"several sheets hold data ({names}); choose one with --sheet")
    return (
        sheet
        if sheet.name == candidates[0]
        else workbook.get_sheet_by_name(candidates[0], load_merged_cells=False)
    )


def _rows(sheet: CalamineSheet, notes: list[tuple[int, int, Any]]) -> Iterator[Row]:
    noted = {(row, column): note for row, column, note in notes}
    lines = {row for row, _ in noted}
    # Rows are padded from the top, but begin at the first column that has a value.
    first = (sheet.start or (0, 0))[1] + 1
    for number, cells in enumerate(sheet.iter_rows(), 1):
        row: list[Any] = list(cells)
        for index, cell in enumerate(cells) if number in lines else ():
            note = noted.get((number, first + index), cell)
            is_number = type(note) in (datetime, timedelta) and type(cell) in (float, int)
            row[index] = cell if is_number else note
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
