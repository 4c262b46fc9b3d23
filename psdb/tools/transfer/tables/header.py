"""Finds a table's header row below any titles, comments and export details."""

from __future__ import annotations

import re
from collections.abc import Sequence
from typing import Final

from psdb.tools.transfer.cells.forms import cell_text
from psdb.tools.transfer.cells.kinds import ANY_NUMBER, Kind, classify
from psdb.tools.transfer.errors import excerpt
from psdb.tools.transfer.tables.table import Row, is_blank

SAMPLE_ROWS: Final = 200
_PREAMBLE_ROWS_MAX: Final = 50
_NUMERIC: Final = re.compile(r"\s*[-+]?[\d.,]+\s*")
_YEAR: Final = re.compile(r"(?:1[6-9]|2[01])\d\d")
_VALUE: Final = re.compile(
    r"\d{4}-\d\d-\d\d.*|\S+@\S+\.\w+|https?://\S+|\d+(?:\.\d+){3}|(?i:true|false)"
)
_VALUE_KINDS: Final = ANY_NUMBER | {Kind.CODE, Kind.HEX_ID, Kind.LOCAL_DATE, Kind.OBJECT_ID}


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
    return start if start < len(rows) and not _is_numeric(rows[start]) else 0


def doubt_about_header(rows: Sequence[Row], *, is_required: bool) -> str | None:
    """Return a warning if the first row, which is taken for the header, may be a title or data."""
    line, cells = rows[0]
    names = [cell_text(cell).strip() for cell in cells]
    first = next(filter(None, names), "")
    # A title above a single column cannot be distinguished from its header.
    if first.startswith(("# ", "```")) or (sum(map(bool, names)) == 1 and " " in first):
        return (
            f"{excerpt(first)} is taken for a column name; if it is a title, add --skipLines {line}"
        )
    if is_required or first == "_id":
        return None
    for index, name in enumerate(names):
        below = [cell_text(cells[index]).strip() for _, cells in rows[1:] if index < len(cells)]
        if name and _is_data(name, below):
            remedy = "if the table has no header, give --fields"
            return f"{excerpt(name)} is taken for a column name; {remedy}"
    return None


def _is_data(name: str, below: list[str]) -> bool:
    if _YEAR.fullmatch(name):  # years name columns, unless the column holds years
        return bool(below) and all(map(_YEAR.fullmatch, below))
    is_repeated = len(name) > 1 and name in below
    return is_repeated or classify(name) in _VALUE_KINDS or bool(_VALUE.fullmatch(name))


def is_text(row: Row) -> bool:
    """Return whether a row contains no numbers, as is usual for a header."""
    return all(type(cell) is str and not _NUMERIC.fullmatch(cell) for cell in row[1])


def _is_numeric(row: Row) -> bool:
    return not any(is_text((0, [cell])) for cell in row[1] if not is_blank(cell))


def _is_comment(row: Row, following: Row) -> bool:
    """Distinguish `# Exported on Monday, May 4` from a header such as `#,name` or `# id,name`."""
    first = row[1][0]
    is_marked = type(first) is str and first.startswith(("#", "```"))
    return is_marked and len(row[1]) < len(following[1]) and is_text(following)


def _is_set_apart(rows: Sequence[Row]) -> bool:
    """Return whether the last row is a header and the rows above it are export details."""
    if not is_text(rows[-1]):
        return False
    if rows[-1][0] > rows[-2][0] + 1:  # a blank line separates them
        return True
    return all(
        str(cells[0]).rstrip().endswith(":") or str(cells[0]).startswith("#")
        for _, cells in rows[:-1]
    )
