"""Scans a worksheet for what python-calamine omits: errors, formats and missing results."""

from __future__ import annotations

import re
import sys
from collections.abc import Iterator
from dataclasses import dataclass, field
from datetime import UTC, datetime, timedelta
from itertools import product
from typing import BinaryIO, Final
from xml.etree import ElementTree
from zipfile import ZipFile

from psdb_base import libraries

RECORD_SHEET: Final = "psdb-export-1"
"""See `export_record`."""
_LIBREOFFICE_TYPE: Final = (
    "{urn:org:documentfoundation:names:experimental:calc:xmlns:calcext:1.0}value-type"
)
_REFERENCE: Final = re.compile(r"([A-Z]+)(\d+)")
_CONDITION: Final = re.compile(r"\[<=(\d+)\][^;]*;")
_DECORATION: Final = re.compile(r"\[.*?\]|_.|;.*")
"""A color, a locale, padding, and the sections for other values than positive numbers."""
_ZERO_PADDED: Final = re.compile(r'(\\0|"0+"|(?=0.))([-\\" 0#]*[0#])')
_SHOWN_PADDED: Final = re.compile(r"0[- \d]*\d")


@dataclass
class SheetNotes:
    """What the reader misses. Each cell is given by its row and column, which count from 1.

    Attributes:
        shown: The text of errors such as `#DIV/0!`, and of numbers with leading zeros.
        uncalculated: The formulas that have no result.
        early_dates: The date that a negative number would be. The reader takes it for a time.
    """

    shown: dict[tuple[int, int], str] = field(default_factory=dict)
    uncalculated: list[tuple[int, int]] = field(default_factory=list)
    early_dates: dict[tuple[int, int], datetime] = field(default_factory=dict)


def inspect_xls(file: BinaryIO, sheet: str) -> SheetNotes:
    file.seek(0)
    xlrd, notes = libraries.xlrd, SheetNotes()
    settings = dict.fromkeys(("formatting_info", "ignore_workbook_corruption", "ragged_rows"), True)
    book = xlrd.open_workbook(file_contents=file.read(), logfile=sys.stderr, **settings)
    codes = [book.format_map[style.format_key].format_str or "" for style in book.xf_list]
    for row, cells in enumerate(book.sheet_by_name(sheet).get_rows(), 1):
        for column, cell in enumerate(cells, 1):
            if cell.ctype == xlrd.XL_CELL_ERROR:
                notes.shown[row, column] = xlrd.error_text_from_code[cell.value]
            elif cell.ctype == xlrd.XL_CELL_TEXT and not cell.value:
                notes.uncalculated.append((row, column))
            elif cell.ctype == xlrd.XL_CELL_NUMBER:
                if text := _padded(cell.value, codes[cell.xf_index]):
                    notes.shown[row, column] = text
    return notes


def inspect_ods(file: BinaryIO, sheet: str) -> SheetNotes:
    archive, notes, is_current, rows = ZipFile(file), SheetNotes(), False, range(1, 1)
    for event, element in ElementTree.iterparse(archive.open("content.xml"), ("start", "end")):  # noqa: S314
        if event == "start" and element.tag.endswith("}table"):
            is_current, rows = _attributes(element).get("name") == sheet, range(1, 1)
        elif event == "end" and element.tag.endswith("}table-row"):
            rows, columns = _following(rows, element, "rows"), range(1, 1)
            for cell in element if is_current else ():
                columns, given = _following(columns, cell, "columns"), _attributes(cell)
                text = cell.findtext("{*}p", "").strip()
                if cell.get(_LIBREOFFICE_TYPE) == "error":
                    error = text if text[:1] == "#" else "#VALUE!"
                    notes.shown.update(dict.fromkeys(product(rows, columns), error))
                elif given.get("value-type") == "float" and _SHOWN_PADDED.fullmatch(text):
                    notes.shown.update(dict.fromkeys(product(rows, columns), text))
                elif "formula" in given and not any("value" in name for name in given):
                    notes.uncalculated += product(rows, columns)
            element.clear()
    return notes


def inspect_xlsx(file: BinaryIO, sheet: str) -> SheetNotes:
    archive = ZipFile(file)
    members = {name.lower().replace("\\", "/"): name for name in archive.namelist()}

    def find(part: str, path: str) -> list[dict[str, str]]:
        content = archive.read(members[part]) if part in members else "<none/>"
        return list(map(_attributes, ElementTree.fromstring(content).iterfind(path)))  # noqa: S314

    def is_set(tag: str, name: str) -> bool:
        return any(one.get(name) in ("1", "true") for one in find("xl/workbook.xml", tag))

    ids = {one["name"]: one["id"] for one in find("xl/workbook.xml", ".//{*}sheet")}
    targets = {one["Id"]: one["Target"] for one in find("xl/_rels/workbook.xml.rels", "*")}
    member = members["xl/" + targets[ids[sheet]].lower().lstrip("/").removeprefix("xl/")]
    codes = {one["numFmtId"]: one["formatCode"] for one in find("xl/styles.xml", "{*}numFmts/*")}
    styles = [codes.get(one.get("numFmtId", "")) for one in find("xl/styles.xml", "{*}cellXfs/*")]
    layouts = {str(style): code for style, code in enumerate(styles) if code}
    day_0 = (1904, 1, 1) if is_set("{*}workbookPr", "date1904") else (1899, 12, 30)
    # A library that cannot calculate writes no result, or 0 and a request to recalculate.
    placeholders = ("", "0") if is_set("{*}calcPr", "fullCalcOnLoad") else ()
    notes = SheetNotes()
    for place, cell in _xlsx_cells(archive, member):
        parts = {child.tag.rpartition("}")[2]: child.text or "" for child in cell}
        kind, value = cell.get("t", "n"), parts.get("v", "")
        if "f" in parts and (value in placeholders or (not value and kind != "str")):
            notes.uncalculated.append(place)
        elif kind == "e":
            notes.shown[place] = value
        elif kind == "n" and value and (number := float(value)) >= 0:
            if (code := layouts.get(cell.get("s", ""))) and (text := _padded(number, code)):
                notes.shown[place] = text
        elif kind == "n" and value and "s" in cell.attrib and -690_000 < float(value) <= -1:
            elapsed = timedelta(milliseconds=round(float(value) * 86_400_000))
            notes.early_dates[place] = datetime(*day_0, tzinfo=UTC) + elapsed
    return notes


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


def _xlsx_cells(
    archive: ZipFile, member: str
) -> Iterator[tuple[tuple[int, int], ElementTree.Element]]:
    row = 0
    for _, element in ElementTree.iterparse(archive.open(member)):  # noqa: S314
        if element.tag.rpartition("}")[2] == "row":
            row, column = int(element.get("r", row + 1)), 0
            for cell in element:
                column += 1
                if reference := _REFERENCE.fullmatch(cell.get("r", "").upper()):
                    row, column = int(reference[2]), 0
                    for letter in reference[1]:
                        column = 26 * column + ord(letter) - ord("@")
                yield (row, column), cell
            element.clear()


def _attributes(element: ElementTree.Element) -> dict[str, str]:
    """Return the attributes by their names without a namespace."""
    return {name.rpartition("}")[2]: value for name, value in element.items()}


def _following(previous: range, element: ElementTree.Element, unit: str) -> range:
    count = int(_attributes(element).get(f"number-{unit}-repeated", 1))
    return range(previous.stop, previous.stop + count)
