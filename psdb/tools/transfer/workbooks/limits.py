"""The limits that a workbook must meet before it is loaded.

The reader loads a sheet as a dense rectangle, with its own copy of the text in each cell. A file of
a few kilobytes could exhaust memory with one distant cell, a repeated row, or a long string that
many cells share. The limits therefore apply to the expanded content.
"""

from __future__ import annotations

from typing import Final

from psdb.tools.transfer.errors import TransferError

WORKBOOK_BYTES_MAX: Final = 200_000_000
CELLS_MAX: Final = 10_000_000
_COPIES_FREE: Final = 1_000_000
_COPIES_PER_CELL: Final = 10
_REMEDY: Final = "save the sheet as CSV, which has no limit"


def check_size(size: int) -> None:
    if size > WORKBOOK_BYTES_MAX:
        raise TransferError(
            f"the workbook holds {size // 10**6:,} MB uncompressed, and the limit is "
            f"{WORKBOOK_BYTES_MAX // 10**6} MB; {_REMEDY}"
        )


class Extent:
    """The expanded size of the sheets that are in memory together."""

    def __init__(self) -> None:
        self._earlier_cells = 0
        self._rows = self._columns = 0
        self._text_bytes = 0
        self._written = self._copies = 0

    def next_sheet(self) -> None:
        self._earlier_cells += self._rows * self._columns
        self._rows = self._columns = 0

    def add_cell(self, row: int, column: int) -> None:
        """Extend the sheet to a cell that has a value. Rows and columns count from 1."""
        self._rows, self._columns = max(self._rows, row), max(self._columns, column)
        if self._earlier_cells + self._rows * self._columns > CELLS_MAX:
            others = f", the sheets before it {self._earlier_cells:,} cells" * (
                self._earlier_cells > 0
            )
            raise TransferError(
                f"a sheet spans {self._rows:,} rows and {self._columns:,} columns{others}, and the "
                f"limit is {CELLS_MAX:,} cells; delete stray cells, or {_REMEDY}"
            )

    def add_text(self, size: int) -> None:
        self._text_bytes += size
        if self._text_bytes > WORKBOOK_BYTES_MAX:
            raise TransferError(
                f"the cells of the workbook hold more than {WORKBOOK_BYTES_MAX // 10**6} MB of "
                f"text; {_REMEDY}"
            )

    def add_repetition(self, count: int) -> None:
        """Count a cell that the file writes once for `count` positions."""
        self._written += 1
        self._copies += count - 1
        if self._copies > _COPIES_FREE + _COPIES_PER_CELL * self._written:
            raise TransferError(
                f"the workbook repeats {self._written:,} cell(s) to fill {self._copies:,} more; "
                f"delete the repeated rows, or {_REMEDY}"
            )
