"""A resizable two-dimensional array that is stored in large contiguous blocks."""

from __future__ import annotations

from typing import Final

from psdb_base.numpy_import import np
from psdb_query.search.vector.values import Array

_BLOCK_ELEMENTS: Final = 1 << 23


def power_of_two_within(number: int) -> int:
    """Return the largest power of two that does not exceed a positive number."""
    return 1 << number.bit_length() - 1


def resized(array: Array, rows: int) -> Array:
    """Return a copy of an array that is truncated, or padded with zeros, to a number of rows."""
    copy: Array = np.empty((rows, *array.shape[1:]), array.dtype)  # requests huge pages
    copy[: len(array)] = array[:rows]
    copy[len(array) :] = 0
    return copy


class Blocks:
    """Rows of the same length and type as `example`.

    Resizing copies at most one block. Growing a single array would copy all of it or, with
    `realloc`, lose its huge pages, which makes a scan about 40% slower.

    Attributes:
        width: The number of elements in a row.
        block_rows: The number of rows in every block but the last. It is a power of two.
    """

    def __init__(self, example: Array) -> None:
        self.width = len(example)
        self.block_rows = power_of_two_within(_BLOCK_ELEMENTS // self.width)
        self._empty: Array = np.zeros((0, self.width), example.dtype)
        self._blocks: list[Array] = []

    @property
    def size_bytes(self) -> int:
        return sum(int(block.nbytes) for block in self._blocks)

    def view(self, rows: slice) -> Array:
        """Return consecutive rows of one block. A resize may detach the view from the block."""
        number, start = divmod(rows.start, self.block_rows)
        found: Array = self._blocks[number][start : start + rows.stop - rows.start]
        return found

    def row(self, row: int) -> Array:
        """Return a writable view of one row."""
        number, offset = divmod(row, self.block_rows)
        found: Array = self._blocks[number][offset]
        return found

    def resize(self, rows: int) -> None:
        starts = range(0, rows, self.block_rows)
        blocks = self._blocks[: len(starts)]
        blocks += [self._empty] * (len(starts) - len(blocks))
        sizes = (min(self.block_rows, rows - start) for start in starts)
        self._blocks = [
            block if len(block) == size else resized(block, size)
            for block, size in zip(blocks, sizes, strict=True)
        ]
