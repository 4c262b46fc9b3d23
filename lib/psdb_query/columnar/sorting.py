"""Sorting of batches by a `Sorter`, shared by `$sort` and by the query planner's sort."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from psdb_base.numpy_import import np
from psdb_query.columnar.column import ARRAY, IN_HEAP, Column
from psdb_query.columnar.expressions.core import Scope, evaluate, is_vectorizable
from psdb_query.columnar.fallback import require
from psdb_query.columnar.ordering import sort_keys, sorted_rows
from psdb_query.columnar.segments import Ints
from psdb_query.context import Env
from psdb_query.sorting import Sorter, SortPart

KEY_BYTES: Final = 40
"""The memory that a sort needs for each row and key, including temporary arrays."""


def can_sort(sorter: Sorter) -> bool:
    """Return whether every key is a path or a pure expression, and strings compare as binary."""
    return sorter.collation is None and all(
        part.meta is None or (part.expression is not None and is_vectorizable(part.expression))
        for part in sorter.parts
    )


class SortKeys:
    """The sort keys of the rows that a sort has read so far."""

    def __init__(self, sorter: Sorter, limit: int | None) -> None:
        self._parts = sorter.parts
        self._limit = limit
        self._batches: list[list[Column]] = []
        self.size = 0

    def add(self, documents: Column, env: Env) -> Ints:
        """Add the rows of a batch that can be within the limit, and return their numbers."""
        columns = [key_values(part, documents, env) for part in self._parts]
        rows = np.arange(len(documents))
        if self._limit is not None and self._limit < len(rows):
            rows = np.sort(np.concatenate(list(self._sorted(columns))))
            columns = [column.take(rows) for column in columns]
        self._batches.append([_without_unused_strings(column) for column in columns])
        self.size += len(rows)
        return rows

    def order(self) -> Iterator[Ints]:
        """Return the added rows in order; see `sorted_rows`. Only this call can be unsupported."""
        if not self.size:
            return iter(())
        return self._sorted([Column.concat(parts) for parts in zip(*self._batches, strict=True)])

    def _sorted(self, columns: list[Column]) -> Iterator[Ints]:
        keys = [
            key if part.ascending else ~key
            for part, column in zip(self._parts, columns, strict=True)
            for key in sort_keys(column)
        ]
        return sorted_rows(keys, len(columns[0]), self._limit)


def order_of(sorter: Sorter, documents: Column, env: Env) -> Ints:
    """Return the row numbers of one batch, which must not be empty, in sorted order."""
    keys = SortKeys(sorter, None)
    keys.add(documents, env)
    return np.concatenate(list(keys.order()))


def key_values(part: SortPart, documents: Column, env: Env) -> Column:
    """Return the values of one sort key, which must be scalars."""
    values = documents
    if part.expression is not None:
        values = evaluate(part.expression, Scope(documents, env))
    for name in part.parts:
        require(ARRAY not in values.kinds)
        values = values.field(name)
    require(values.kinds.isdisjoint(IN_HEAP))
    return values.null_if_missing()


def _without_unused_strings(column: Column) -> Column:
    """Detach a few rows from a large dictionary, which they would otherwise keep in memory."""
    return Column.of(column.values()) if 4 * len(column) < len(column.strings) else column
