"""Scans the XML of an .xlsx or .ods file for its expanded size, and for what its reader omits."""

from __future__ import annotations

import re
import zipfile
from array import array
from collections.abc import Callable
from dataclasses import dataclass, field
from datetime import datetime, timedelta
from functools import cached_property
from typing import Final
from xml.parsers import expat

from psdb.tools.transfer.workbooks.limits import Extent, check_size

Attributes = dict[str, str]

_REFERENCE: Final = re.compile(r"([A-Za-z]{1,7})(\d+)")
_ZERO_PADDED: Final = re.compile(r"0[-\\ 0]*0")
_EPOCH_1900: Final = datetime(1899, 12, 30)  # noqa: DTZ001 -- BSON assumes UTC
_CHUNK_BYTES: Final = 2**16


@dataclass
class SheetNotes:
    """What the values of a sheet do not show.

    Attributes:
        errors: The number of cells with an error such as `#DIV/0!`.
        uncalculated: The number of formulas that have no valid result.
        padded: The first row with a number that is displayed with leading zeros.
        negative_numbers: The row, column and value of each negative number that has a style.
        epoch: The day that has the number 0.
    """

    errors: int = 0
    uncalculated: int = 0
    first_uncalculated: int | None = None
    padded: int | None = None
    negative_numbers: array[float] = field(default_factory=lambda: array("d"))
    epoch: datetime = _EPOCH_1900

    @cached_property
    def _days(self) -> dict[tuple[float, float], float]:
        numbers = iter(self.negative_numbers)
        return {(row, column): days for row, column, days in zip(*[numbers] * 3, strict=True)}

    def early_date(self, row: int, column: int) -> datetime | None:
        """Return the date of a cell before the epoch, which the reader takes for a time of day."""
        days = self._days.get((row, column), 0)
        if not (datetime.min - self.epoch).days <= days <= -1:  # noqa: DTZ901
            return None
        return self.epoch + timedelta(milliseconds=round(days * 86_400_000))

    def add_uncalculated(self, row: int) -> None:
        self.uncalculated += 1
        self.first_uncalculated = self.first_uncalculated or row


def _scan(
    archive: zipfile.ZipFile,
    member: str,
    start: Callable[[str, Attributes], None],
    end: Callable[[str], None] = lambda _tag: None,
    text: Callable[[str], None] | None = None,
) -> None:
    """Stream the elements of a member to handlers, which get tags without their prefixes."""
    parser = expat.ParserCreate()
    parser.buffer_text = True
    parser.StartElementHandler = lambda tag, attributes: start(tag.rpartition(":")[2], attributes)
    parser.EndElementHandler = lambda tag: end(tag.rpartition(":")[2])
    parser.CharacterDataHandler = text
    with archive.open(member) as file:  # fails if the directory understates the size
        while chunk := file.read(_CHUNK_BYTES):
            parser.Parse(chunk, False)
    parser.Parse(b"", True)


def _count(text: str | None) -> int:
    return int(text[:18]) if text and text.isdecimal() else 1


def inspect(archive: zipfile.ZipFile, kind: str) -> dict[str, SheetNotes]:
    """Enforce the limits, and return the notes of each sheet by its name."""
    check_size(sum(member.file_size for member in archive.infolist()))
    if kind == "ODS":
        ods = _OdsScanner()
        _scan(archive, "content.xml", ods.start, ods.end, ods.text)
        return ods.sheets
    book = _XlsxBook(archive)
    return {name: _XlsxScanner(book).run(archive, member) for name, member in book.sheets()}


class _OdsScanner:
    """The reader of .ods files loads all sheets at once, so they share one extent."""

    def __init__(self) -> None:
        self.sheets: dict[str, SheetNotes] = {}
        self._notes = SheetNotes()
        self._extent = Extent()
        self._row = self._column = 0
        self._row_copies = 1
        self._copies = 0  # of the current cell; 0 outside a cell

    def start(self, tag: str, attributes: Attributes) -> None:
        if tag == "table" and not self._copies:
            self._notes = self.sheets.setdefault(attributes.get("table:name", ""), SheetNotes())
            self._extent.next_sheet()
            self._row = 0
        elif tag == "table-row":
            self._row_copies = _count(attributes.get("table:number-rows-repeated"))
            self._row, self._column = self._row + self._row_copies, 0
        elif tag in ("table-cell", "covered-table-cell"):
            self._start_cell(attributes)
        elif self._copies:
            self._extent.add_text(self._copies * _count(attributes.get("text:c")))

    def _start_cell(self, attributes: Attributes) -> None:
        columns = _count(attributes.get("table:number-columns-repeated"))
        self._column += columns
        has_value = any("value" in name for name in attributes)
        if not has_value and "table:formula" not in attributes:
            return  # empty cells pad every sheet to its maximum size
        self._copies = columns * self._row_copies
        self._extent.add_cell(self._row, self._column)
        self._extent.add_repetition(self._copies)
        for name in (
            "office:string-value",
            "office:date-value",
            "office:time-value",
            "table:formula",
        ):
            self.text(attributes.get(name, ""))
        self._notes.errors += self._copies * (attributes.get("calcext:value-type") == "error")
        if not has_value:
            self._notes.add_uncalculated(self._row)

    def end(self, tag: str) -> None:
        if tag in ("table-cell", "covered-table-cell"):
            self._copies = 0

    def text(self, text: str) -> None:
        self._extent.add_text(self._copies * len(text.encode()))


class _XlsxBook:
    """The parts of an .xlsx file that its sheets share."""

    def __init__(self, archive: zipfile.ZipFile) -> None:
        self._members = {name.lower().replace("\\", "/"): name for name in archive.namelist()}
        self._sheets: list[tuple[str, str]] = []
        self._targets: dict[str, str] = {}
        self._padded_formats: set[str] = set()
        self._in_cell_styles = False
        self.padded_styles: list[bool] = []
        self.string_sizes = array("Q")
        self.needs_calculation = False
        self.epoch = _EPOCH_1900
        for name in ("workbook.xml", "_rels/workbook.xml.rels", "styles.xml"):
            if member := self._members.get(f"xl/{name}"):
                _scan(archive, member, self._start)
        if member := self._members.get("xl/sharedstrings.xml"):
            _scan(archive, member, self._start, text=self._string_text)

    def sheets(self) -> list[tuple[str, str]]:
        """Return the name and the archive member of each sheet."""
        found = []
        for name, relationship in self._sheets:
            target = self._targets.get(relationship, "").lower().lstrip("/")
            if member := self._members.get(target if target.startswith("xl/") else f"xl/{target}"):
                found.append((name, member))
        return found

    def _start(self, tag: str, attributes: Attributes) -> None:
        if tag == "si":
            self.string_sizes.append(0)
        elif tag == "sheet":
            ids = [value for name, value in attributes.items() if name.split(":")[-1] == "id"]
            self._sheets.append((attributes.get("name", ""), ids[-1] if ids else ""))
        elif tag == "Relationship":
            self._targets[attributes.get("Id", "")] = attributes.get("Target", "")
        elif tag == "calcPr":
            self.needs_calculation = attributes.get("fullCalcOnLoad") in ("1", "true")
        elif tag == "workbookPr" and attributes.get("date1904") in ("1", "true"):
            self.epoch = datetime(1904, 1, 1)  # noqa: DTZ001
        elif tag == "numFmt" and _ZERO_PADDED.fullmatch(attributes.get("formatCode", "")):
            self._padded_formats.add(attributes.get("numFmtId", ""))
        elif tag in ("cellXfs", "cellStyleXfs"):
            self._in_cell_styles = tag == "cellXfs"
        elif tag == "xf" and self._in_cell_styles:
            self.padded_styles.append(attributes.get("numFmtId") in self._padded_formats)

    def _string_text(self, text: str) -> None:
        if self.string_sizes:
            self.string_sizes[-1] += len(text.encode())


class _XlsxScanner:
    def __init__(self, book: _XlsxBook) -> None:
        self._book = book
        self._notes = SheetNotes(epoch=book.epoch)
        self._extent = Extent()
        self._row = self._column = 0
        self._cell: Attributes | None = None
        self._tag = ""
        self._value = ""
        self._has_formula = self._has_content = False

    def run(self, archive: zipfile.ZipFile, member: str) -> SheetNotes:
        _scan(archive, member, self._start, self._end, self._text)
        return self._notes

    def _start(self, tag: str, attributes: Attributes) -> None:
        self._tag = tag
        if tag == "c":
            self._cell, self._value = attributes, ""
            self._has_formula = self._has_content = False
            if reference := _REFERENCE.fullmatch(attributes.get("r", "")):
                self._row, self._column = _count(reference[2]), 0
                for letter in reference[1].upper():
                    self._column = 26 * self._column + ord(letter) - ord("@")
            else:
                self._column += 1
        elif tag == "row":
            self._row = _count(attributes["r"]) if "r" in attributes else self._row + 1
            self._column = 0
        else:
            self._has_content = True
            self._has_formula |= tag == "f"

    def _text(self, text: str) -> None:
        if self._tag == "v" and len(self._value) < _CHUNK_BYTES:
            self._value += text

    def _end(self, tag: str) -> None:
        self._tag = ""
        if tag != "c" or self._cell is None or not self._has_content:
            return
        book, notes, kind, value = self._book, self._notes, self._cell.get("t", "n"), self._value
        self._extent.add_cell(self._row, self._column)
        if kind == "s":
            index = _count(value) if value.isdecimal() else 0
            self._extent.add_text(sum(book.string_sizes[index : index + 1]))
        elif kind == "e":
            notes.errors += 1
        elif kind == "n" and value and "s" in self._cell:
            self._styled_number(value, _count(self._cell["s"]))
        if self._has_formula and kind != "e":
            if book.needs_calculation or (not value and kind != "str"):
                notes.add_uncalculated(self._row)

    def _styled_number(self, value: str, style: int) -> None:
        if any(self._book.padded_styles[style : style + 1]):
            self._notes.padded = self._notes.padded or self._row
        if value[0] == "-":
            self._notes.negative_numbers.extend((self._row, self._column, float(value)))
