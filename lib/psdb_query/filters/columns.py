"""Columnar representation of a batch: the values of one path across many documents.

A document is identified by its row number in the batch. Paths follow the rules of `traverse`,
except that a path with an array index has no column.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from itertools import chain, compress, repeat
from typing import Any, TypeAlias

from psdb_base.paths import array_index
from psdb_base.values import MISSING

Rows: TypeAlias = Sequence[int]
"""A selection vector: distinct row numbers in ascending order."""
Columns: TypeAlias = dict[str, "Column"]
"""The columns of one batch, by path."""


class Column:
    """The values of one path, each with the row number of its document.

    Attributes:
        values: The values, including `MISSING` and unexpanded arrays at the end of the path.
        owners: The row of each value, ascending. It is a range if each row has exactly one value.
        kinds: A superset of the types of the values.
        inner: If the values are objects, the most recently built columns of their fields.
    """

    __slots__ = ("_elements", "inner", "kinds", "owners", "values")

    def __init__(self, values: list[Any], owners: Sequence[int], kinds: set[type] | None = None):
        self.values = values
        self.owners = owners
        self.kinds = kinds or set(map(type, values))
        self.inner: Columns = {}
        self._elements: Column | None = None

    @property
    def elements(self) -> Column:
        """The column of the elements of all array values."""
        if self._elements is None:
            arrays = self.values
            if self.kinds != {list}:
                arrays = [value if type(value) is list else () for value in arrays]
            owners = chain.from_iterable(map(repeat, self.owners, map(len, arrays)))
            self._elements = Column(list(chain.from_iterable(arrays)), list(owners))
        return self._elements

    def indexes_of(self, rows: Rows) -> Sequence[int]:
        """Return the indexes in `values` that belong to the given rows."""
        if type(self.owners) is range:
            return rows
        everywhere = range(len(self.values))
        if type(rows) is range and rows and self.owners:
            if rows[0] <= self.owners[0] and self.owners[-1] <= rows[-1]:
                return everywhere
        return list(compress(everywhere, map(set(rows).__contains__, self.owners)))

    def only(self, rows: Rows) -> Column:
        """Return the column restricted to the given rows."""
        indexes, values, owners = self.indexes_of(rows), self.values, self.owners
        if len(indexes) == len(values):
            return self
        left = list(rows) if type(owners) is range else [owners[at] for at in indexes]
        return Column([values[at] for at in indexes], left, self.kinds)

    def patch(self, rows: Rows, newer: Column) -> bool:
        """Replace the values of some rows. Return False unless both columns have one per row."""
        if type(self.owners) is not range or type(newer.owners) is not range:
            return False
        for row, value in zip(rows, newer.values, strict=True):
            self.values[row] = value
        self.kinds, self._elements = self.kinds | newer.kinds, None
        return True

    def field(self, name: str) -> Column:
        """Return the column for the next path component."""
        values, owners = self.values, self.owners
        if self.kinds == {list} and self.elements.kinds <= {dict}:
            values, owners = self.elements.values, self.elements.owners
        elif self.kinds != {dict}:
            values, owners = self._objects()
        return Column([value.get(name, MISSING) for value in values], owners)

    def _objects(self) -> tuple[list[Any], Sequence[int]]:
        """Return the objects to descend into: those in arrays, and an empty one for a scalar."""
        if list not in self.kinds:
            return [value if type(value) is dict else {} for value in self.values], self.owners
        objects, owners = [], []
        for value, owner in zip(self.values, self.owners, strict=True):
            if type(value) is list:
                found = [element for element in value if type(element) is dict]
            else:
                found = [value if type(value) is dict else {}]
            objects += found
            owners += [owner] * len(found)
        return objects, owners


def has_column(path: str) -> bool:
    """Return whether the path has no component that could be an array index."""
    return all(array_index(part) is None for part in path.split(".")[1:])


def columns_of(documents: list[Any], paths: Iterable[str]) -> Columns:
    columns: Columns = {}
    for path in paths:
        first, *rest = path.split(".")
        column = Column(
            [document.get(first, MISSING) for document in documents], range(len(documents))
        )
        for name in rest:
            column = column.field(name)
        columns[path] = column
    return columns
