"""Vectorized accumulators, which reduce a batch to a few values for each group.

Those values are added to the states of the row implementation. Merging across batches, spilling and
partial results for the router therefore have one implementation, and any batch can fall back.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import Any, Final

from msgspec import Struct

from psdb_base.numpy_import import np
from psdb_query.accumulators.core import Ranking
from psdb_query.accumulators.sums import AvgColumn, CountColumn
from psdb_query.columnar.column import DOUBLE, INT, NULL, NUMBERS, OTHER, STRING, Column
from psdb_query.columnar.decimals import decimal_sums
from psdb_query.columnar.fallback import attempt, require
from psdb_query.columnar.nested import distinct_rows
from psdb_query.columnar.ordering import collated, extremes, sort_keys
from psdb_query.columnar.segments import Array, Ints, ranges
from psdb_query.columnar.sorting import key_values
from psdb_query.columnar.summation import split_exactly
from psdb_query.context import Collation

_DOUBLE_PARTS_MAX: Final = 4


class Groups(Struct, frozen=True):
    """The groups of a batch.

    Attributes:
        of_rows: The group of each row.
        first: The first row of each group.
        slots: The slot of each group in the states.
        known: The number of slots that existed before this batch.
    """

    of_rows: Ints
    first: Ints
    slots: Ints
    known: int

    def __len__(self) -> int:
        return len(self.first)

    def counts(self, rows: Any = slice(None)) -> Ints:
        """Count the selected rows in each group."""
        return np.bincount(self.of_rows[rows], minlength=len(self))


type Reducer = Callable[[Any, Column, Groups], None]
"""Adds the values of an accumulator's argument to its states. It must handle every type."""


def _add_each(states: Any, values: Column, groups: Groups, rows: Any = slice(None)) -> None:
    states.add(groups.slots[groups.of_rows[rows]].tolist(), values.take(rows).values())


def _first(states: Any, values: Column, groups: Groups) -> None:
    _add_each(states, values, groups, groups.first[groups.slots >= groups.known])


def _last(states: Any, values: Column, groups: Groups) -> None:
    last = groups.first.copy()
    np.maximum.at(last, groups.of_rows, np.arange(len(values)))
    _add_each(states, values, groups, last)


def _add_to_set(states: Any, values: Column, groups: Groups) -> None:
    _, rows = distinct_rows([Column.uniform(INT, groups.of_rows), values], len(values))
    _add_each(states, values, groups, rows)


def _extreme(states: Any, values: Column, groups: Groups, *, greatest: bool) -> None:
    rows = np.arange(len(values))[::-1] if states.keeps_last else slice(None)
    best = attempt(
        extremes, values.take(rows), groups.of_rows[rows], len(groups), greatest=greatest
    )
    if best is None:
        _add_each(states, values, groups)
    else:
        found = best.tags != NULL
        states.add(groups.slots[found].tolist(), best.take(found).values())


def _sum(states: Any, values: Column, groups: Groups) -> None:
    if isinstance(states, CountColumn):
        states.add_counts(groups.slots.tolist(), groups.counts().tolist())
        return
    if OTHER in values.kinds and attempt(_add_decimals, states, values, groups):
        values = values.blank(values.tags == OTHER, NULL)
    subtotals = attempt(_subtotals, values, groups)
    if subtotals is None:
        _add_each(states, values, groups)
        return
    for present, sums in subtotals:
        states.add_subtotals(groups.slots[present].tolist(), sums.take(present).values())
    if isinstance(states, AvgColumn):
        states.add_counts(groups.slots.tolist(), groups.counts(values.has(NUMBERS)).tolist())


def _add_decimals(states: Any, values: Column, groups: Groups) -> bool:
    """Add the values of rare types if all are small decimals, and return whether they were."""
    rows = values.tags == OTHER
    present, sums, bound = decimal_sums(values.take(rows), groups.of_rows[rows])
    if not states.add_decimal_sums(groups.slots[present].tolist(), sums, bound):
        return False
    if isinstance(states, AvgColumn):
        states.add_counts(groups.slots.tolist(), groups.counts(rows).tolist())
    return True


def _subtotals(values: Column, groups: Groups) -> list[tuple[Ints, Column]]:
    """Return exact sums by type, each with the groups that have a value of that type."""
    require(OTHER not in values.kinds and values.integers_within(62 - len(values).bit_length()))
    subtotals = []
    for tag in sorted(values.kinds & NUMBERS):
        rows = slice(None) if len(values.kinds) == 1 else values.tags == tag
        numbers, owners = values.take(rows), groups.of_rows[rows]
        present = np.flatnonzero(groups.counts(rows))
        if tag == DOUBLE:
            parts = split_exactly(numbers.doubles(), len(numbers), _DOUBLE_PARTS_MAX)
            sums: list[Array] = [np.bincount(owners, part, len(groups)) for part, _ in parts]
        else:
            sums = [np.zeros(len(groups), np.int64)]
            np.add.at(sums[0], owners, numbers.data)
        subtotals += [(present, Column.uniform(tag, s)) for s in sums or [np.zeros(len(groups))]]
    return subtotals


def ranking_keys(ranking: Ranking, documents: Column) -> list[Ints]:
    """Return integer arrays whose lexicographic order is that of a `sortBy`."""
    if (sorter := ranking.sorter) is None:
        return []
    return [
        key if part.ascending else ~key
        for part in sorter.parts
        for key in sort_keys(collated(key_values(part, documents, {}), sorter.collation))
    ]


def contenders(ranking: Ranking, documents: Column, groups: Groups) -> Ints:
    """Return, in order, the rows that are among the first or last `n` of their group."""
    rows = np.lexsort([*reversed(ranking_keys(ranking, documents)), groups.of_rows])
    sizes = groups.counts()
    positions = ranges(np.zeros_like(sizes), sizes)
    if ranking.last:
        positions = np.repeat(sizes - 1, sizes) - positions
    return np.sort(rows[positions < ranking.n])


REDUCERS: Final[dict[str, Reducer]] = {
    "$addToSet": _add_to_set,
    "$avg": _sum,
    "$count": _sum,
    "$first": _first,
    "$last": _last,
    "$max": partial(_extreme, greatest=True),
    "$min": partial(_extreme, greatest=False),
    "$push": _add_each,
    "$sum": _sum,
}


def reducer_of(name: str, values: Column, collation: Collation | None) -> Reducer:
    """Return an accumulator's reducer. Only row code finds the extremes of collated strings."""
    if collation is not None and name in ("$max", "$min") and STRING in values.kinds:
        return _add_each
    return REDUCERS[name]
