"""Tables as people save them: CSV and TSV from spreadsheets, from Windows, and typed by hand.

The result is that of the clean file, or an error that names line and cause. What says nothing is
left out: empty lines, rows without a value, a title above the header, columns without name and
values. What may mean two things is never guessed.
"""

from __future__ import annotations

import csv
import re
from collections.abc import Iterator
from itertools import chain, islice
from typing import Final, TextIO, TypeAlias

Row: TypeAlias = tuple[int, list[str]]
"""The number of the line where it begins, and its cells."""

CELL_CHARACTERS_MAX: Final = 16 * 1024 * 1024
_LOOK_ROWS: Final = 20
_SEPARATORS: Final = (",", ";", "\t", "|")
_DIRECTIVE: Final = re.compile(r"sep=(.)\s*$", re.IGNORECASE)


class TableError(ValueError):
    """A table that cannot be read for sure; it names the line."""

    def __init__(self, line: int, what: str) -> None:
        super().__init__(f"line {line}: {what}")


def rows(source: TextIO, separator: str | None, default: str) -> tuple[str, Iterator[Row]]:
    """Return what parts the cells, and the rows that have any value.

    Args:
        source: The text, with its line ends as they are.
        separator: What parts the cells, None where it is to be found out.
        default: What it is where nothing else is found.

    """
    first = source.readline()
    named = _DIRECTIVE.match(first)
    number = 1
    if named is not None:  # as spreadsheets write it for themselves
        separator, first, number = separator or named[1], "", 2
    lines = _counted(first, source)
    head = list(islice(lines, _LOOK_ROWS))
    if separator is None:
        separator = _separator_of(head, default)
    return separator, _read(chain(head, lines), separator, number, spaced=_spaced(head, separator))


def _counted(first: str, source: TextIO) -> Iterator[str]:
    if first:
        yield first
    yield from source


def _separator_of(lines: list[str], default: str) -> str:
    """Tell the separator by the first line that has one: that of most columns."""
    for line in lines:
        bare = re.sub(r'"[^"]*"', "", line)
        counts = {one: bare.count(one) for one in _SEPARATORS}
        if counts[default]:
            return default
        most = max(_SEPARATORS, key=lambda one: counts[one])
        if counts[most]:
            return most
    return default


def _spaced(lines: list[str], separator: str) -> bool:
    """Tell whether a space stands behind each separator, as people type lists."""
    for line in lines:
        parts = line.split(separator)[1:]
        if parts:
            return all(part.startswith(" ") and part.strip() for part in parts)
    return False


def _read(lines: Iterator[str], separator: str, number: int, *, spaced: bool) -> Iterator[Row]:
    csv.field_size_limit(CELL_CHARACTERS_MAX)
    reader = csv.reader(lines, delimiter=separator, strict=True, skipinitialspace=spaced)
    while True:
        begins = number + reader.line_num
        try:
            cells = next(reader, None)
        except csv.Error as error:
            text = str(error)
            if "unexpected end" in text or "larger than field limit" in text:
                text = "a quote that is opened here never closes"
            raise TableError(begins, text) from None
        if cells is None:
            return
        if any(cell.strip() for cell in cells):
            yield begins, cells


class Header:
    """The names of the columns.

    Attributes:
        names: By place; "" for a column without one.
        line: Where they stand.

    """

    def __init__(self, row: Row) -> None:
        self.line, cells = row
        self.names = [" ".join(cell.split()) for cell in cells]
        seen: dict[str, int] = {}
        for place, name in enumerate(self.names, 1):
            if name and name in seen:
                raise TableError(
                    self.line, f"columns {seen[name]} and {place} have the same name, {name!r}"
                )
            seen[name] = place

    def of(self, row: Row) -> Iterator[tuple[str, str]]:
        """Return the cells of a row by name."""
        line, cells = row
        for place, cell in enumerate(cells):
            name = self.names[place] if place < len(self.names) else ""
            if name:
                yield name, cell
            elif cell.strip():
                raise TableError(line, f"column {place + 1} has the value {cell!r}, but no name")


def header_of(table: Iterator[Row]) -> tuple[Header | None, Iterator[Row]]:
    """Take the header off a table; a title above it, a single cell, is left out."""
    head = list(islice(table, _LOOK_ROWS))
    if not head:
        return None, iter(())
    widths = [sum(bool(cell.strip()) for cell in cells) for _line, cells in head]
    at = 0
    while at + 1 < len(head) and widths[at] == 1 < widths[at + 1]:
        at += 1
    return Header(head[at]), chain(head[at + 1 :], table)


_WHOLE: Final = re.compile(r"[+-]?(0|[1-9]\d*)")
_FRACTION: Final = re.compile(r"[+-]?((0|[1-9]\d*)?\.\d+|(0|[1-9]\d*)\.)([eE][+-]?\d+)?")
_POWER: Final = re.compile(r"[+-]?(0|[1-9]\d*)[eE][+-]?\d+")
_GROUPED: Final = re.compile(r"[+-]?[1-9]\d{0,2}(\.\d{3})+")


def value_of(cell: str, *, decimal_comma: bool = False, sure: bool = False) -> str | int | float:
    """Return a cell's number where it is certainly one, else its text.

    A code such as `007` is no number, and neither is what needs more than 64 bits.

    Args:
        cell: The cell.
        decimal_comma: Fractions are written with a comma.
        sure: The user has said so, and points part thousands.

    Raises:
        ValueError: It may be one number or a thousand times that.

    """
    bare = cell.strip()
    if decimal_comma:
        if _GROUPED.fullmatch(bare):
            if not sure:
                raise ValueError(f"{bare!r} may be thousands or a fraction: give --decimal , or .")
            bare = bare.replace(".", "")
        bare = bare.replace(",", ".") if bare.count(",") == 1 and "." not in bare else bare
    if _WHOLE.fullmatch(bare):
        number = int(bare)
        return number if -(2**63) <= number < 2**63 else cell
    if _FRACTION.fullmatch(bare) or _POWER.fullmatch(bare):
        return float(bare)
    return cell
