"""Scans a worksheet for what python-calamine omits: errors, formats and missing results."""

from __future__ import annotations

import posixpath
import re
import sys
from collections.abc import Iterator
from datetime import UTC, datetime, timedelta
from itertools import product
from typing import IO, BinaryIO, Final
from xml.etree import ElementTree
from zipfile import ZipFile

from psdb_base import libraries

RECORD_SHEET: Final = "psdb-export-1"
"""See `export_record`."""
_LIBREOFFICE_TYPE: Final = (
    "{urn:org:documentfoundation:names:experimental:calc:xmlns:calcext:1.0}value-type"
)
_CONDITION: Final = re.compile(r"\[<=(\d+)\][^;]*;")
_DECORATION: Final = re.compile(r"\[.*?\]|_.|;.*")
"""A color, a locale, padding, and the sections for other values than positive numbers."""
_ZERO_PADDED: Final = re.compile(r'(\\0|"0+"|(?=0.))([-\\" 0#]*[0#])')
_SHOWN_PADDED: Final = re.compile(r"0[- \d]*\d")
_NEGATIVE_DURATION: Final = re.compile(r"-PT(\d+)H(\d+)M([\d.]+)S")
_LITERAL: Final = re.compile(r'"[^"]*"|\\.|\[(?![hms]+\]).*?\]')
_BUILT_IN: Final = dict.fromkeys(("18", "19", "20", "21", "45", "46", "47"), "h:mm")
"""The formats of times that a file need not define."""
_DAYS_0: Final = ((1899, 12, 30), (1904, 1, 1))

type Notes = Iterator[tuple[int, int, str | datetime | timedelta | None]]
"""The row and the column of a cell, which count from 1, and what the reader misses in it.

That is the text of an error such as `#DIV/0!` or of a number with leading zeros; the date or the
duration of a negative number, which the reader takes for a time of day; or None for a formula
without a result.
"""


def inspect_xls(file: BinaryIO, sheet: str) -> Notes:
    file.seek(0)
    xlrd = libraries.xlrd
    settings = dict.fromkeys(("formatting_info", "ignore_workbook_corruption", "ragged_rows"), True)
    book = xlrd.open_workbook(file_contents=file.read(), logfile=sys.stderr, **settings)
    codes = [book.format_map[style.format_key].format_str or "" for style in book.xf_list]
    for row, cells in enumerate(book.sheet_by_name(sheet).get_rows(), 1):
        for column, cell in enumerate(cells, 1):
            if cell.ctype == xlrd.XL_CELL_ERROR:
                yield row, column, xlrd.error_text_from_code[cell.value]
            elif cell.ctype == xlrd.XL_CELL_TEXT and not cell.value:
                yield row, column, None
            elif cell.ctype == xlrd.XL_CELL_NUMBER:
                if text := _padded(cell.value, codes[cell.xf_index]):
                    yield row, column, text
            elif cell.ctype == xlrd.XL_CELL_DATE and -690_000 < cell.value < 0:
                yield (
                    row,
                    column,
                    _negative(cell.value, codes[cell.xf_index], _DAYS_0[book.datemode]),
                )


def inspect_ods(file: BinaryIO, sheet: str) -> Notes:
    archive, is_current, rows = ZipFile(file), False, range(1, 1)
    for event, element in ElementTree.iterparse(archive.open("content.xml"), ("start", "end")):  # noqa: S314
        if event == "start" and element.tag.endswith("}table"):
            is_current, rows = _attributes(element).get("name") == sheet, range(1, 1)
        elif event == "end" and element.tag.endswith("}table-row"):
            rows, columns = _following(rows, element, "rows"), range(1, 1)
            for cell in element if is_current else ():
                columns, given = _following(columns, cell, "columns"), _attributes(cell)
                text = cell.findtext("{*}p", "").strip()
                if cell.get(_LIBREOFFICE_TYPE) == "error":
                    yield from product(rows, columns, [text if text[:1] == "#" else "#VALUE!"])
                elif given.get("value-type") == "float" and _SHOWN_PADDED.fullmatch(text):
                    yield from product(rows, columns, [text])
                elif duration := _NEGATIVE_DURATION.fullmatch(given.get("time-value", "")):
                    hours, minutes, seconds = map(float, duration.groups())
                    elapsed = timedelta(hours=hours, minutes=minutes, seconds=seconds)
                    yield from product(rows, columns, [-elapsed])
                elif "formula" in given and not any("value" in name for name in given):
                    yield from product(rows, columns, [None])
            element.clear()


class Package:
    """The parts of an .xlsx file, which are found by their relationships."""

    def __init__(self, archive: ZipFile) -> None:
        self._archive = archive
        self._members = {name.lower().replace("\\", "/"): name for name in archive.namelist()}
        self.workbook = self.related("", "Type", "officeDocument") or "xl/workbook.xml"

    def open(self, part: str) -> IO[bytes]:
        return self._archive.open(self._members[part])

    def find(self, part: str, path: str) -> list[dict[str, str]]:
        """Return the attributes of the matching elements. A missing part has none."""
        if part not in self._members:
            return []
        return list(map(_attributes, ElementTree.parse(self.open(part)).iterfind(path)))  # noqa: S314

    def related(self, part: str, attribute: str, value: str) -> str:
        """Return the target of a relationship, by its `Id` or the last word of its `Type`."""
        folder, name = posixpath.split(part)
        for one in self.find(posixpath.join(folder, "_rels", f"{name}.rels"), "*"):
            if one.get(attribute, "").rpartition("/")[2] == value:
                target = one["Target"].lower()
                path = posixpath.normpath(posixpath.join(folder, target)).lstrip("/")
                return path if path in self._members else target  # relative to the root
        return ""


def inspect_xlsx(file: BinaryIO, sheet: str) -> Notes:
    package = Package(ZipFile(file))
    find, book = package.find, package.workbook

    def is_set(tag: str, name: str) -> bool:
        return any(one.get(name) in ("1", "true") for one in find(book, tag))

    ids = {one["name"]: one["id"] for one in find(book, ".//{*}sheet")}
    part = package.related(book, "Type", "styles") or "xl/styles.xml"
    codes = _BUILT_IN | {one["numFmtId"]: one["formatCode"] for one in find(part, "{*}numFmts/*")}
    styles = [codes.get(one.get("numFmtId", "")) for one in find(part, "{*}cellXfs/*")]
    layouts = {str(style): code for style, code in enumerate(styles) if code}
    day_0 = _DAYS_0[is_set("{*}workbookPr", "date1904")]
    # A library that cannot calculate writes no result, or 0 and a request to recalculate.
    placeholders = ("", "0") if is_set("{*}calcPr", "fullCalcOnLoad") else ()
    for row, column, cell in _xlsx_cells(package.open(package.related(book, "Id", ids[sheet]))):
        parts = {child.tag.rpartition("}")[2]: child.text or "" for child in cell}
        kind, value = cell.get("t", "n"), parts.get("v", "")
        if "f" in parts and (value in placeholders or (not value and kind != "str")):
            yield row, column, None
        elif kind == "e":
            yield row, column, value
        elif kind == "n" and value and (number := float(value)) >= 0:
            if (code := layouts.get(cell.get("s", ""))) and (text := _padded(number, code)):
                yield row, column, text
        elif kind == "n" and value and "s" in cell.attrib and number > -690_000:
            yield row, column, _negative(number, layouts.get(cell.get("s", ""), ""), day_0)


INSPECTORS: Final = {"ODS": inspect_ods, "XLS": inspect_xls, "XLSX": inspect_xlsx}


def _negative(days: float, code: str, day_0: tuple[int, int, int]) -> datetime | timedelta:
    """Return what a negative number means if its format is that of a time or a date."""
    elapsed = timedelta(milliseconds=round(days * 86_400_000))
    letters = set(_LITERAL.sub("", code).lower())
    is_time = letters & {"h", "s", "["} and not letters & {"d", "y"}
    return elapsed if is_time else datetime(*day_0, tzinfo=UTC) + elapsed


def _padded(number: float, code: str) -> str | None:
    """Return the text of a number whose format has leading zeros, such as `000-00-0000`."""
    if (condition := _CONDITION.match(code)) and number > int(condition[1]):
        code = code[condition.end() :]
    match = _ZERO_PADDED.fullmatch(_DECORATION.sub("", code))
    if match is None or number < 0 or not number.is_integer():
        return None
    prefix, layout = (re.sub(r'[\\"]', "", part) for part in match.groups(""))
    digits, shown = list(str(int(number))), ""
    for mark in reversed(layout):
        shown = (digits.pop() if digits and mark in "0#" else mark.strip("#")) + shown
    return prefix + "".join(digits) + shown


def _xlsx_cells(sheet: IO[bytes]) -> Iterator[tuple[int, int, ElementTree.Element]]:
    row, position_of = 0, libraries.xlsxwriter.utility.xl_cell_to_rowcol
    for _, element in ElementTree.iterparse(sheet):  # noqa: S314
        if element.tag.rpartition("}")[2] == "row":
            row, column = int(element.get("r", row + 1)), 0
            for cell in element:
                column += 1
                if reference := cell.get("r"):
                    row, column = (at + 1 for at in position_of(reference.upper()))
                yield row, column, cell
            element.clear()


def _attributes(element: ElementTree.Element) -> dict[str, str]:
    """Return the attributes by their names without a namespace."""
    return {name.rpartition("}")[2]: value for name, value in element.items()}


def _following(previous: range, element: ElementTree.Element, unit: str) -> range:
    count = int(_attributes(element).get(f"number-{unit}-repeated", 1))
    return range(previous.stop, previous.stop + count)
