"""Finds a table's header row below any titles, comments and export details."""

from __future__ import annotations

import re
from collections.abc import Sequence
from typing import Final

from psdb.tools.transfer.tables.table import Row, is_blank

SAMPLE_ROWS: Final = 200
_PREAMBLE_ROWS_MAX: Final = 50
_NUMERIC: Final = re.compile(r"\s*[-+]?[\d.,]+\s*")


def find_header(rows: Sequence[Row]) -> int:
    """Return the index of the header among the first rows of a table.

    A row is skipped only if it is clearly not a header. In doubt, the earlier row is chosen: if it
    leaves a column with values unnamed, the import stops and asks for `--skipLines`.
    """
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
