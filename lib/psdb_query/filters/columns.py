"""What one path gives in many documents, as a list: a scan goes over that, not over documents.

Documents are known by their *place* in their batch. A path is walked by the rules of `traverse`,
but for positions in arrays: paths that name one have no column.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from itertools import chain, compress, repeat
from typing import Any, TypeAlias

from psdb_base.paths import array_index
from psdb_base.values import MISSING

Places: TypeAlias = Sequence[int]
"""Ascending, and none twice."""
Columns: TypeAlias = dict[str, "Column"]
"""Of the same documents, by path."""


class Column:
    """Values, each with the place of its document.

    Attributes:
        values: An array at the path's end is one of them, and so is `MISSING`.
        owners: Their places, ascending. A range where each document has one value.
        kinds: The types that the values may have.
        inner: Where the values are objects: the columns that were last made of them.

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
        """The elements of the values that are arrays."""
        if self._elements is None:
            arrays = self.values
            if self.kinds != {list}:
                arrays = [value if type(value) is list else () for value in arrays]
            owners = chain.from_iterable(map(repeat, self.owners, map(len, arrays)))
            self._elements = Column(list(chain.from_iterable(arrays)), list(owners))
        return self._elements

    def indexes_of(self, places: Places) -> Sequence[int]:
        """Return where the values of some documents stand."""
        if type(self.owners) is range:
            return places
        everywhere = range(len(self.values))
        if type(places) is range and places and self.owners:
            if places[0] <= self.owners[0] and self.owners[-1] <= places[-1]:
                return everywhere
        return list(compress(everywhere, map(set(places).__contains__, self.owners)))

    def only(self, places: Places) -> Column:
        """Return the values of some documents."""
        indexes, values, owners = self.indexes_of(places), self.values, self.owners
        if len(indexes) == len(values):
            return self
        left = list(places) if type(owners) is range else [owners[at] for at in indexes]
        return Column([values[at] for at in indexes], left, self.kinds)

    def patch(self, places: Places, newer: Column) -> bool:
        """Take the values of some documents anew; False unless each has, and had, just one."""
        if type(self.owners) is not range or type(newer.owners) is not range:
            return False
        for place, value in zip(places, newer.values, strict=True):
            self.values[place] = value
        self.kinds, self._elements = self.kinds | newer.kinds, None
        return True

    def field(self, name: str) -> Column:
        """Go one step further along a path."""
        values, owners = self.values, self.owners
        if self.kinds == {list} and self.elements.kinds <= {dict}:
            values, owners = self.elements.values, self.elements.owners
        elif self.kinds != {dict}:
            values, owners = self._objects()
        return Column([value.get(name, MISSING) for value in values], owners)

    def _objects(self) -> tuple[list[Any], Sequence[int]]:
        """Return what is looked into: of an array its objects, for a scalar an empty one."""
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
    """Tell whether no part of a path may be a position in an array."""
    return all(array_index(part) is None for part in path.split(".")[1:])


def columns_of(documents: list[Any], paths: Iterable[str]) -> Columns:
    """Return the columns of some paths."""
    columns: Columns = {}
    for path in paths:
        first, *rest = path.split(".")
        column = Column([one.get(first, MISSING) for one in documents], range(len(documents)))
        for name in rest:
            column = column.field(name)
        columns[path] = column
    return columns
