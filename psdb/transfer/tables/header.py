"""Finds a table's header row below any titles, comments and export details."""

from __future__ import annotations

import re
from collections.abc import Sequence
from typing import Any, Final

from psdb.transfer.cells.forms import cell_text
from psdb.transfer.cells.kinds import ANY_NUMBER, Kind, classify
from psdb.transfer.errors import Problem, TransferError, excerpt
from psdb.transfer.options import ReadOptions
from psdb.transfer.tables.table import Row, is_blank

SAMPLE_ROWS: Final = 200
_PREAMBLE_ROWS_MAX: Final = 50
_NUMERIC: Final = re.compile(r"\s*[-+]?[\d.,]+\s*")
_YEAR: Final = re.compile(r"(?:1[6-9]|2[01])\d\d")
_VALUE: Final = re.compile(
    r"\d{4}-\d\d-\d\d.*|\S+@\S+\.\w+|https?://\S+|\d+(?:\.\d+){3}|(?i:true|false)"
    r"|\d\d?(?::\d\d){1,2}"
)
_VALUE_KINDS: Final = {Kind.FORMATTED, Kind.HEX_ID, Kind.OBJECT_ID, Kind.SHORT_DATE, Kind.TEXT_DATE}


def find_header(rows: Sequence[Row]) -> int:
    """Return the index of the header among the first rows of a table.

    A row is skipped only if it is clearly not a header. In doubt, the earlier row is chosen: if it
    leaves a column with values unnamed, the import stops and asks for `--skipLines`.
    """
    if rows[0][1][0] == "_id":  # an export, whatever its rows look like
        return 0
    filled = [{i for i, cell in enumerate(cells) if not is_blank(cell)} for _, cells in rows]
    start = 0
    for index in range(min(len(rows) - 1, _PREAMBLE_ROWS_MAX)):
        # The first column may be unnamed, as pandas writes its index.
        names_all = filled[index] | {0} >= set().union(*filled[index:])
        if names_all and not _is_comment(rows[index], rows[index + 1]):
            if index == start or _is_set_apart(rows[start : index + 1]):
                return index
            break
        if index == start and (len(filled[index]) == 1 or _is_comment(*rows[index : index + 2])):
            start += 1
    return start if any(is_text([rows[start][1][at]]) for at in filled[start]) else 0


def check_header(rows: Sequence[Row], options: ReadOptions) -> list[Problem]:
    """Stop if the first row, which is taken for the header, is data, and warn if it may be."""
    line, cells = rows[0]
    names = [cell_text(cell).strip() for cell in cells]
    first = next(filter(None, names), "")
    is_detected = options.skip_lines is None
    # A title above a single column cannot be distinguished from its header.
    is_title = first.startswith(("# ", "```")) or (sum(map(bool, names)) == 1 and " " in first)
    if is_detected and is_title and classify(first) is not Kind.TEXT_DATE:
        remedy = f"if it is a title, add --skipLines {line}"
        return [Problem(line, f"{excerpt(first)} is taken for a column name; {remedy}")]
    if options.header_line or first == "_id":
        return []
    # Files that were concatenated repeat their header.
    values, all_fit = [], all(row != cells for _, row in rows[1:]) or not is_text(cells)
    for index, name in enumerate(names):
        column = (cell_text(row[index]).strip() for _, row in rows[1:] if index < len(row))
        below = [cell for cell in column if cell and classify(cell) is not Kind.MISSING]
        if name and classify(name) is not Kind.MISSING:
            all_fit &= not below or _form(name) in set(map(_form, below))
            values += [name] * _is_data(name, below)
    if values and all_fit:
        raise TransferError(
            f"the first row looks like data, such as {excerpt(values[0])}; name the columns with "
            "--fields, or add --headerline if it is the header",
            line,
        )
    remedy = "is taken for a column name; if the table has no header, give --fields"
    return [Problem(line, f"{excerpt(name)} {remedy}") for name in values[:is_detected]]


def _is_data(name: str, below: list[str]) -> bool:
    if _YEAR.fullmatch(name):  # years name columns, unless the column holds years
        return bool(below) and all(map(_YEAR.fullmatch, below))
    return _form(name) != "text" or (len(name) > 1 and name in below)


def _form(text: str) -> str:
    """Return the type of a cell, as far as it distinguishes a value from a name."""
    kind = classify(text)
    if kind in ANY_NUMBER or kind in (Kind.CODE, Kind.INFINITE):
        return "number"
    return "value" if kind in _VALUE_KINDS or _VALUE.fullmatch(text) else "text"


def is_text(cells: Sequence[Any]) -> bool:
    """Return whether a row contains no numbers, as is usual for a header."""
    return all(type(cell) is str and not _NUMERIC.fullmatch(cell) for cell in cells)


def _is_comment(row: Row, following: Row) -> bool:
    """Distinguish `# Exported on Monday, May 4` from a header such as `#,name` or `# id,name`."""
    first = row[1][0]
    is_marked = type(first) is str and first.startswith(("#", "```"))
    return is_marked and len(row[1]) < len(following[1]) and is_text(following[1])


def _is_set_apart(rows: Sequence[Row]) -> bool:
    """Return whether the last row is a header and the rows above it are export details."""
    if not is_text(rows[-1][1]):
        return False
    if rows[-1][0] > rows[-2][0] + 1:  # a blank line separates them
        return True
    return all(
        str(cells[0]).rstrip().endswith(":") or str(cells[0]).startswith("#")
        for _, cells in rows[:-1]
    )
