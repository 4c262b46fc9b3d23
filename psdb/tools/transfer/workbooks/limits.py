"""Size checks that run before a workbook is loaded.

A worksheet is loaded as a dense rectangle of cells, so a file of a few kilobytes with one distant
or endlessly repeated cell could exhaust memory. The limits therefore apply to the uncompressed size
and to the area of each sheet.
"""

from __future__ import annotations

import re
import zipfile
from typing import Final

from psdb.tools.transfer.errors import TransferError

WORKBOOK_BYTES_MAX: Final = 200_000_000
SHEET_CELLS_MAX: Final = 10_000_000

_XLSX_CELL: Final = re.compile(
    rb"""<(?:\w+:)?c\s[^<>]*?\br=["']([A-Z]{1,3})(\d{1,9})["'][^<>]*(?<!/)>"""
)
_ODS_TAG: Final = re.compile(rb"<table:(table|table-row|(?:covered-)?table-cell)(\s[^<>]*|/)?>")
_ODS_REPEAT: Final = re.compile(rb"""number-(?:rows|columns)-repeated=["'](\d{1,18})""")


def check_size(size: int) -> None:
    if size > WORKBOOK_BYTES_MAX:
        raise TransferError(
            f"the workbook holds {size // 10**6:,} MB uncompressed, and the limit is "
            f"{WORKBOOK_BYTES_MAX // 10**6} MB; save the sheet as CSV, which has no limit"
        )


def check_area(rows: int, columns: int) -> None:
    if rows * columns > SHEET_CELLS_MAX:
        raise TransferError(
            f"a sheet spans {rows:,} rows and {columns:,} columns, and the limit is "
            f"{SHEET_CELLS_MAX:,} cells; delete stray cells, or save the sheet as CSV"
        )


def check_archive(archive: zipfile.ZipFile) -> int:
    """Check an .xlsx or .ods file, and return the number of cells that hold a formula error."""
    check_size(sum(member.file_size for member in archive.infolist()))
    errors = 0
    for member in archive.infolist():
        content = archive.read(member)  # fails if the directory understates the size
        if member.filename == "content.xml":
            _check_ods(content)
            errors += content.count(b'value-type="error"')
        elif b"sheetData" in content:
            _check_xlsx(content)
            errors += content.count(b' t="e"')
    return errors


def _check_xlsx(sheet: bytes) -> None:
    rows, letters = 0, set()
    for cell in _XLSX_CELL.finditer(sheet):
        letters.add(cell[1])
        rows = max(rows, int(cell[2]))
    check_area(rows, max(map(_column_number, letters), default=0))


def _column_number(letters: bytes) -> int:
    return sum((letter - ord("@")) * 26**power for power, letter in enumerate(letters[::-1]))


def _check_ods(content: bytes) -> None:
    row = column = width = 0
    for tag in _ODS_TAG.finditer(content):
        attributes = tag[2] or b""
        repeat = _ODS_REPEAT.search(attributes)
        count = int(repeat[1]) if repeat else 1
        if tag[1] == b"table":
            row = width = 0
        elif tag[1] == b"table-row":
            row, column = row + count, 0
        else:
            column += count
            if b"value" in attributes:  # empty cells pad every sheet to its maximum size
                width = max(width, column)
                check_area(row, width)
