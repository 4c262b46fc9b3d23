"""Objects and arrays that are computed from other columns, without building Python values."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from functools import cached_property
from itertools import pairwise
from typing import Any, Final

from psdb_base.documents.values import Document
from psdb_base.numpy_import import np
from psdb_query.columnar.column import (
    ARRAY,
    IN_HEAP,
    INT,
    MISSING,
    NULL,
    OBJECT,
    Column,
    Heap,
    Names,
)
from psdb_query.columnar.fallback import attempt, require
from psdb_query.columnar.segments import Array, Ints, factorize, offsets_of, owners_of, ranges
from psdb_query.projections.execute import assign_field

_COMPARED_ELEMENTS_MAX: Final = 6


class ArrayHeap(Heap):
    """Arrays, given as their lengths and their concatenated elements."""

    def __init__(self, lengths: Ints, elements: Column) -> None:
        self.size = len(lengths)
        self._lengths = lengths
        self._elements = elements

    @cached_property
    def depth_max(self) -> float:
        return 1 + self._elements.depth_max

    def retained(self) -> list[Column]:
        return [self._elements]

    def elements(self) -> tuple[Ints, Column]:
        return self._lengths, self._elements

    def values(self, slots: Ints, names: Names = None) -> list[Any]:  # noqa: ARG002
        lengths = self._lengths[slots]
        flat = self._elements.take(ranges(offsets_of(self._lengths)[slots], lengths)).values()
        return [flat[start:end] for start, end in pairwise(offsets_of(lengths).tolist())]


class ObjectHeap(Heap):
    """Objects that keep fields of other objects and then set fields, as a projection does.

    Attributes:
        base: The original values. A row that is not an object counts as an empty one.
        kept: The names of the original fields to keep, or None for all.
        fields: The fields to set, in order. A kept field retains its position, and a missing value
            removes the field.
    """

    def __init__(self, base: Column, kept: Names, fields: Mapping[str, Column]) -> None:
        self.size = len(base)
        self.base = base
        self.kept = kept
        self.fields = fields

    @cached_property
    def depth_max(self) -> float:
        return max(1, self.base.depth_max, *(1 + field.depth_max for field in self.fields.values()))

    def retained(self) -> list[Column]:
        return [self.base, *self.fields.values()]

    def field(self, name: str) -> Column:
        if name in self.fields:
            return self.fields[name]
        if self.kept is None or name in self.kept:
            return self.base.field(name)
        return super().field(name)

    def values(self, slots: Ints, names: Names = None) -> list[Any]:
        documents = self._kept_fields(self.base.take(slots), names)
        for name, column in self.fields.items():
            if names is None or name in names:
                _assign(documents, name, column.take(slots))
        return documents

    def kept_among(self, names: Names) -> Names:
        """Return the original fields that a consumer of `names` sees."""
        if names is None or self.kept is None:
            return self.kept if names is None else names
        return self.kept & names

    def _kept_fields(self, base: Column, names: Names) -> list[Document]:
        kept = self.kept_among(names)
        if kept is None:
            return [dict(value) if type(value) is dict else {} for value in base.values()]
        if len(kept) > 1:
            return [
                {name: field for name, field in value.items() if name in kept}
                if type(value) is dict
                else {}
                for value in base.values(kept)
            ]
        # The order of a single field is known, so the original objects are not needed.
        documents: list[Document] = [{} for _ in range(len(base))]
        for name in kept:
            column = base.field(name)
            if name in self.fields:  # only its position matters
                column = column.blank(column.tags != MISSING, NULL)
            _assign(documents, name, column)
        return documents


def _assign(documents: list[Document], name: str, column: Column) -> None:
    assign_field(documents, name, column.values())


def arrays(lengths: Ints, elements: Column) -> Column:
    """Return a column of arrays."""
    return Column.over(ARRAY, ArrayHeap(lengths, elements))


def objects(fields: Mapping[str, Column], size: int) -> Column:
    """Return a column of objects with these fields."""
    return Column.over(OBJECT, ObjectHeap(Column.filled(MISSING, size), frozenset(), fields))


def with_fields(base: Column, fields: Mapping[str, Column], kept: Names = None) -> Column:
    """Return a column of objects; see `ObjectHeap`."""
    return Column.over(OBJECT, ObjectHeap(base, kept, fields))


def with_path(base: Column, parts: Sequence[str], value: Column) -> Column:
    """Set a value at a path. Anything along the path that is not an object is replaced by one."""
    if len(parts) > 1:
        value = with_path(base.field(parts[0]), parts[1:], value)
    return with_fields(base, {parts[0]: value})


def flattened(values: Column) -> tuple[Column, Ints]:
    """Replace each array by its elements, and return the row of each value too."""
    lengths, elements = values.elements()
    rows = owners_of(lengths)
    if values.kinds == {ARRAY}:
        return elements, rows
    others = np.flatnonzero(values.tags != ARRAY)
    rows = np.concatenate((rows, others))
    order = np.argsort(rows, kind="stable")
    return Column.concat([elements, values.take(others)]).take(order), rows[order]


def pruned(documents: Column, paths: Iterable[str]) -> tuple[Column, list[Column]]:
    """Reduce documents to what row code needs in order to read `paths`; "" means everything.

    Scalars come from columns, so the records need not be decoded. The field order is arbitrary.

    Returns:
        The reduced documents, and the columns that they consist of.
    """
    tails: dict[str, list[str]] = {}
    for path in sorted(paths):
        name, _, tail = path.partition(".")
        tails.setdefault(name, []).append(tail)
    if "" in tails or documents.kinds != {OBJECT}:
        return documents, [documents]
    fields, leaves = {}, []
    for name, rest in tails.items():
        fields[name], found = pruned(documents.field(name), rest)
        leaves += found
    return objects(fields, len(documents)), leaves


def distinct_rows(columns: Iterable[Column], size: int) -> tuple[Ints, Ints]:
    """Group the rows that have the same representation in all columns; see `factorize`.

    Rows of one group are identical. Equal values can still be in different groups, such as 1 and
    1.0 or two objects, so row code that is called once for each group has the last word.
    """
    keys: list[Array] = []
    for column in columns:
        keys += [column.data] if len(column.kinds) == 1 else [column.tags, column.data]
    return factorize(keys, size)


def distinct_inputs(columns: Sequence[Column], size: int) -> tuple[Ints, Ints]:
    """Like `distinct_rows`, but short arrays of scalars are compared by their elements."""
    parts: list[Column] = []
    for column in columns:
        by_position = attempt(_by_position, column) if column.kinds == {ARRAY} else None
        parts += by_position or [column.deduplicated()]
    return distinct_rows(parts, size)


def _by_position(column: Column) -> list[Column]:
    """Return the lengths of arrays, and their elements at each position."""
    starts, lengths, elements = column.spans()
    require(lengths.max() <= _COMPARED_ELEMENTS_MAX and elements.kinds.isdisjoint(IN_HEAP))
    return [Column.uniform(INT, lengths)] + [
        elements.take((starts + at) * (at < lengths)) for at in range(lengths.max())
    ]


def distinct_values(column: Column) -> tuple[Ints, list[Any]]:
    """Return the group of each row and the value of each group; see `distinct_rows`."""
    groups, first = distinct_rows([column], len(column))
    return groups, column.take(first).values()
