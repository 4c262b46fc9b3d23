"""The values of one filter path, dictionary-encoded so that a filter tests each value once."""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from psdb_base.numpy_import import np
from psdb_query.search.vector.filters import Cell
from psdb_query.search.vector.values import Array

_EMPTY: Final = 0
_BYTES_PER_CELL: Final = 200


class Column:
    """The cell of each row of a matrix.

    Attributes:
        codes: For each row, the position of its cell in the dictionary. The matrix resizes this
            array, and moves its elements together with its own rows.
    """

    def __init__(self) -> None:
        self.codes: Array = np.zeros(0, np.int32)
        self._cells: list[Cell] = [()]
        self._code_of: dict[Cell, int] = {(): _EMPTY}
        self._uses = [0]
        self._free: list[int] = []

    @property
    def size_bytes(self) -> int:
        """The estimated memory use."""
        return int(self.codes.nbytes) + _BYTES_PER_CELL * len(self._cells)

    def set(self, row: int, cell: Cell) -> None:
        """Replace the cell of a row, and drop the old one from the dictionary if it is unused."""
        old = int(self.codes[row])
        code = self._code_of.get(cell)
        if code is None:
            if not self._free:
                self._free.append(len(self._cells))
                self._cells.append(())
                self._uses.append(0)
            code = self._code_of[cell] = self._free.pop()
            self._cells[code] = cell
        self.codes[row] = code
        self._uses[code] += 1
        self._uses[old] -= 1
        if old != _EMPTY and not self._uses[old]:
            del self._code_of[self._cells[old]]
            self._cells[old] = ()
            self._free.append(old)

    def select(self, rows: slice, test: Callable[[Cell], bool]) -> Array:
        """Return the result of a test for each row of a slice."""
        codes = self.codes[rows]
        if len(self._cells) <= len(codes):
            return np.frombuffer(bytes(map(test, self._cells)), np.bool_).take(codes)
        cells = map(self._cells.__getitem__, codes.tolist())
        return np.frombuffer(bytes(map(test, cells)), np.bool_)
