"""The vectors of one path, in a matrix that writes maintain row by row."""

from __future__ import annotations

import sys
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from typing import Final

from psdb_base.numpy_import import np
from psdb_query.search.vector.blocks import Blocks, resized
from psdb_query.search.vector.column import Column
from psdb_query.search.vector.filters import Cell
from psdb_query.search.vector.similarity import norm_of
from psdb_query.search.vector.values import Array

HOLE: Final = 0
"""The key of an unused row. Record ids are positive."""

_MOVES_MAX: Final = 64
_BYTES_PER_KEY: Final = 112
"""The size of the integers and the tuple that each entry of `_rows` refers to."""


class Matrix:
    """The vectors of one path that have the same element type, one per row.

    A document has several rows only under a `nestedRoot`. Removing a row leaves a hole, which is
    filled with the last row unless a scan is in progress.

    Attributes:
        length: The number of rows in use, including holes.
        vectors: The matrix. Rows beyond `length` are spare capacity.
        norms: The Euclidean norm of each row.
        keys: The document of each row, or `HOLE`.
        columns: The values of each filter path.
    """

    def __init__(self, example: Array, filter_paths: Sequence[str]) -> None:
        self.length = 0
        self.vectors = Blocks(example)
        self.norms: Array = np.zeros(0, np.float32)
        self.keys: Array = np.zeros(0, np.int64)
        self.columns = {path: Column() for path in filter_paths}
        self._rows: dict[int, tuple[int, ...]] = {}
        self._holes: dict[int, None] = {}
        self._scans = 0

    @property
    def size_bytes(self) -> int:
        """The estimated memory use."""
        arrays: int = self.vectors.size_bytes + self.norms.nbytes + self.keys.nbytes
        table = sys.getsizeof(self._rows) + _BYTES_PER_KEY * len(self._rows)
        return arrays + table + sum(column.size_bytes for column in self.columns.values())

    @contextmanager
    def scanning(self) -> Iterator[None]:
        """Keep rows in place, so that a scan in slices misses none."""
        self._scans += 1
        try:
            yield
        finally:
            self._scans -= 1

    def put(self, key: int, entries: Sequence[tuple[Array, Sequence[Cell]]]) -> None:
        """Replace the rows of a document with these vectors and their cells; none removes it."""
        rows = self._rows.pop(key, ())
        for row in rows[len(entries) :]:
            self.keys[row] = HOLE
            self._holes[row] = None
            for column in self.columns.values():
                column.set(row, ())
        rows = rows[: len(entries)] + tuple(self._allocate() for _ in entries[len(rows) :])
        for row, (vector, cells) in zip(rows, entries, strict=True):
            self.vectors.row(row)[:] = vector
            self.norms[row] = min(norm_of(vector), 1e38)
            self.keys[row] = key
            for column, cell in zip(self.columns.values(), cells, strict=True):
                column.set(row, cell)
        if rows:
            self._rows[key] = rows
        if self._holes and not self._scans:
            self._fill_holes()

    def _allocate(self) -> int:
        if self._holes:
            return self._holes.popitem()[0]
        if self.length == len(self.keys):
            self._resize(self.length + self._spare_rows())
        self.length += 1
        return self.length - 1

    def _fill_holes(self) -> None:
        for _ in range(_MOVES_MAX):
            if not self._holes:
                break
            self.length = last = self.length - 1
            if last in self._holes:
                del self._holes[last]
            else:
                self._move(last, self._holes.popitem()[0])
        if len(self.keys) > self.length + 2 * self._spare_rows():
            self._resize(self.length + self._spare_rows())
            if sys.getsizeof(self._rows) > 256 * self.length:  # deletions never shrink a dict
                self._rows = dict(self._rows.items())

    def _move(self, row: int, hole: int) -> None:
        self.vectors.row(hole)[:] = self.vectors.row(row)
        for array in (self.norms, self.keys, *(column.codes for column in self.columns.values())):
            array[hole], array[row] = array[row], 0
        key = int(self.keys[hole])
        self._rows[key] = tuple(hole if known == row else known for known in self._rows[key])

    def _spare_rows(self) -> int:
        return max(16, self.length // 16)

    def _resize(self, rows: int) -> None:
        self.vectors.resize(rows)
        self.norms, self.keys = resized(self.norms, rows), resized(self.keys, rows)
        for column in self.columns.values():
            column.codes = resized(column.codes, rows)
