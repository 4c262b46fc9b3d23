"""Sorting of batches by a `Sorter`, shared by `$sort` and by the query planner's sort."""

from __future__ import annotations

from collections.abc import Iterator

from psdb_base.numpy_import import np
from psdb_query.columnar.column import ARRAY, IN_HEAP, Column
from psdb_query.columnar.expressions.core import ColumnScope, evaluate, is_vectorizable
from psdb_query.columnar.fallback import require
from psdb_query.columnar.ordering import collated, compare, sort_keys, sorted_rows
from psdb_query.columnar.segments import Ints
from psdb_query.context import Env
from psdb_query.sorting import Sorter, SortPart


def row_bytes(sorter: Sorter) -> int:
    """Return the memory that a sort needs for each row, including temporary arrays."""
    return 24 + 16 * len(sorter.parts)


def can_sort(sorter: Sorter) -> bool:
    """Return whether every key is a path or a pure expression."""
    return all(
        part.meta is None or (part.expression is not None and is_vectorizable(part.expression))
        for part in sorter.parts
    )


class SortKeys:
    """The sort keys of the rows that a sort has read so far.

    Attributes:
        text_bytes: The estimated length of their strings.
    """

    def __init__(self, sorter: Sorter, limit: int | None) -> None:
        self._parts = sorter.parts
        self._collation = sorter.collation
        self._limit = limit
        self._batches: list[list[Column]] = []
        self._cutoff: Column | None = None
        self._cutoff_size = 0
        self.size = self.text_bytes = 0

    def add(self, documents: Column, env: Env) -> Ints:
        """Add the rows of a batch that can be within the limit, and return their numbers."""
        columns = [
            collated(key_values(part, documents, env), self._collation) for part in self._parts
        ]
        rows = self._within_cutoff(columns[0])
        if self._limit is not None and self._limit < len(rows):
            best = self._sorted([column.take(rows) for column in columns])
            rows = rows[np.sort(np.concatenate(list(best)))]
        if len(rows):
            self._batches.append([_without_unused_strings(column.take(rows)) for column in columns])
            self.size += len(rows)
            self.text_bytes += sum(_text_bytes(column) for column in self._batches[-1])
        return rows

    def _within_cutoff(self, first_keys: Column) -> Ints:
        """Return the rows whose first key is not behind that of `limit` earlier rows."""
        if self._limit is not None and self.size >= max(self._limit, 2 * self._cutoff_size):
            earlier = Column.concat([columns[0] for columns in self._batches])
            self._cutoff = earlier.take(np.concatenate(list(self._sorted([earlier])))[-1:])
            self._cutoff, self._cutoff_size = _without_unused_strings(self._cutoff), self.size
        if self._cutoff is None:
            return np.arange(len(first_keys))
        signs = compare(first_keys, self._cutoff.take(np.zeros(len(first_keys), np.int64)))
        return np.flatnonzero(signs * self._parts[0].direction <= 0)

    def order(self) -> Iterator[Ints]:
        """Return the added rows in order; see `sorted_rows`. Only this call can be unsupported."""
        if not self.size:
            return iter(())
        return self._sorted([Column.concat(parts) for parts in zip(*self._batches, strict=True)])

    def _sorted(self, columns: list[Column]) -> Iterator[Ints]:
        keys = [
            key if part.ascending else ~key
            for part, column in zip(self._parts, columns, strict=False)
            for key in sort_keys(column, may_widen=True)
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
        values = evaluate(part.expression, ColumnScope(documents, env))
    for name in part.parts:
        require(ARRAY not in values.kinds)
        values = values.field(name)
    require(values.kinds.isdisjoint(IN_HEAP))
    return values.null_if_missing()


def _text_bytes(column: Column) -> int:
    strings = column.strings
    return len(strings) and min(len(strings), len(column)) * sum(map(len, strings)) // len(strings)


def _without_unused_strings(column: Column) -> Column:
    """Detach a few rows from a large dictionary, which they would otherwise keep in memory."""
    return Column.of(column.values()) if 4 * len(column) < len(column.strings) else column
