"""BSON order on columns: integer sort keys, comparison, extremes and a sort in bounded steps."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from itertools import count
from typing import Any, Final

from psdb_base.documents import order
from psdb_base.documents.values import Symbol
from psdb_base.numpy_import import np
from psdb_base.scheduling.paced_sort import paced_sorted
from psdb_base.scheduling.pausing import paced
from psdb_query.columnar.column import (
    ARRAY,
    DOUBLE,
    IN_DICTIONARY,
    IN_HEAP,
    INT,
    NULLISH,
    NUMBERS,
    OTHER,
    STRING,
    Column,
    used_strings,
)
from psdb_query.columnar.decimals import without_decimals
from psdb_query.columnar.fallback import attempt, require
from psdb_query.columnar.nested import distinct_rows, distinct_values
from psdb_query.columnar.segments import Floats, Ints, first_rows, is_uniform
from psdb_query.context import Collation
from psdb_query.numeric import INT64_MAX, INT64_MIN

EXACT_BITS: Final = 53
"""A double represents every integer of up to this many bits."""

_STRINGS_MAX: Final = 1 << 18
"""The largest dictionary that is sorted. Row code needs less memory for a larger one."""
_STRING_WORDS_MAX: Final = 8
_SORT_ROWS_MAX: Final = 1 << 14
"""The most rows that one step sorts."""
_PIVOT_SAMPLE: Final = 255


def sort_keys(column: Column, *, may_widen: bool = False) -> list[Ints]:
    """Return integer arrays whose lexicographic order is the BSON order of the values.

    A missing value sorts before null. Keys of different calls are not comparable. Objects and
    arrays are unsupported. With `may_widen`, a large dictionary yields more keys instead of ranks.
    """
    if OTHER in column.kinds:
        column = attempt(without_decimals, column) or column
    kinds, keys = column.kinds, column.data
    require(kinds.isdisjoint(IN_HEAP))
    if OTHER in kinds or (DOUBLE in kinds and not column.integers_within(EXACT_BITS)):
        return [_ranks_by_row_code(column)]
    if DOUBLE in kinds:
        keys = np.where(column.has(NUMBERS), _ordered_bits(column.doubles()), keys)
    found = [keys]
    if kinds & IN_DICTIONARY:
        is_text = column.has(IN_DICTIONARY)
        strings, codes = used_strings(column.strings, keys[is_text])
        of_strings = _string_keys(strings, may_widen=may_widen)
        found = [keys.copy(), *(np.zeros_like(keys) for _ in of_strings[1:])]
        for key, of_string in zip(found, of_strings, strict=True):
            key[is_text] = of_string[codes]
    if len(kinds) == 1 or kinds <= NUMBERS:
        return found
    return [np.where(column.has(NUMBERS), INT, column.tags.astype(np.int64)), *found]


def collated(column: Column, collation: Collation | None) -> Column:
    """Return scalars whose binary order is that of the column under a collation.

    Each distinct string is replaced by its sort key in hexadecimal. Symbols are unsupported.
    """
    if collation is None or column.kinds.isdisjoint((STRING, OTHER)):
        return column
    rare = column.take(column.tags == OTHER)
    require(not any(type(value) is Symbol for value in distinct_values(rare)[1]))
    is_text = column.tags == STRING
    used, codes = np.unique(column.data[is_text], return_inverse=True)
    sort_key, strings = collation.sort_key, column.strings
    keys = [sort_key(strings[at]).hex() for at in paced(used.tolist(), 4)]
    return column.replaced(np.flatnonzero(is_text), Column.uniform(STRING, codes, keys))


def _ordered_bits(doubles: Floats) -> Ints:
    """Return integers that sort like doubles, with NaN first and both zeros equal."""
    bits = (doubles + 0.0).view(np.int64)
    return np.where(np.isnan(doubles), INT64_MIN, np.where(bits < 0, bits ^ INT64_MAX, bits))


def _ranks_by_row_code(column: Column) -> Ints:
    groups, first = distinct_rows([column], len(column))
    require(len(first) <= _SORT_ROWS_MAX)
    return _ranks(list(map(order.key, column.take(first).values())))[groups]


def _ranks(values: Sequence[Any]) -> Ints:
    ranks = dict(zip(paced(paced_sorted(set(paced(values)))), count()))
    return np.fromiter(map(ranks.__getitem__, paced(values)), np.int64)


def _string_keys(strings: Sequence[str], *, may_widen: bool) -> list[Ints]:
    """Return the ranks of strings, or else their bytes as words followed by their lengths."""
    if may_widen and len(strings) > _SORT_ROWS_MAX:
        encoded = list(map(str.encode, paced(strings)))
        lengths = np.fromiter(map(len, encoded), np.int64)
        width = int(lengths.max()) // 8 + 1
        if width <= _STRING_WORDS_MAX:
            words = np.array(encoded, f"S{8 * width}").view(">i8").reshape(-1, width).T
            return [*(word ^ INT64_MIN for word in words), lengths]
    require(len(strings) <= _STRINGS_MAX)
    return [_ranks(strings)]


def compare(left: Column, right: Column) -> Ints:
    """Return -1, 0 or 1 for each row, as `psdb_base.documents.order.compare` does."""
    if not (left.kinds | right.kinds).isdisjoint(IN_HEAP):
        return _compare_shallowly(left, right)
    if left.kinds == right.kinds == {STRING} and is_uniform(right.data):  # no ranks are needed
        texts, codes = used_strings(left.strings, left.data)
        other = right.strings[right.data[0]]
        above, below = (
            np.fromiter(map(f, paced(texts)), bool) for f in (other.__lt__, other.__gt__)
        )
        return np.where(above, 1, np.where(below, -1, 0))[codes]
    size = len(left)
    signs = np.zeros(size, np.int64)
    for keys in reversed(sort_keys(Column.concat([left, right]))):
        ours, theirs = keys[:size], keys[size:]
        signs = np.where(ours == theirs, signs, (ours > theirs) * 2 - 1)
    return signs


def _compare_shallowly(left: Column, right: Column) -> Ints:
    """Compare rows in which an object or array meets another type, or an array an empty one."""
    require(OTHER not in left.kinds | right.kinds)
    nested = left.has(IN_HEAP) | right.has(IN_HEAP)
    signs = np.sign(left.tags.astype(np.int64) - right.tags)
    if (tied := nested & (signs == 0)).any():
        lengths = [side.take(tied).spans()[1] for side in (left, right)]
        require((left.tags[tied] == ARRAY).all() and not np.minimum(*lengths).any())
        signs[tied] = np.sign(lengths[0] - lengths[1])
    signs[~nested] = compare(left.take(~nested), right.take(~nested))
    return signs  # type: ignore[no-any-return]


def extremes(column: Column, groups: Ints, size: int, *, greatest: bool) -> Column:
    """Return the least or greatest value of `size` groups, or null. Nullish values are ignored.

    The first of equal values wins.
    """
    rows = np.flatnonzero(~column.has(NULLISH))
    present = np.ones(len(rows), bool)
    column, groups = column.take(rows), groups[rows]
    # The other rare types include undefined, which is nullish.
    for keys in sort_keys(without_decimals(column) if OTHER in column.kinds else column):
        keys = np.where(present, ~keys if greatest else keys, INT64_MAX)
        least = np.full(size, INT64_MAX)
        np.minimum.at(least, groups, keys)
        present &= keys == least[groups]
    winners = Column.concat([column.take(present), Column.constant(None, 1)])
    return winners.take(first_rows(groups[present], size))


def _lexsort(rows: Ints, keys: Sequence[Ints]) -> Ints:
    """Return the stable order of rows. Later keys are read only for the rows that tie."""
    first = keys[0][rows]
    positions = np.argsort(first, kind="stable")
    equal = first[positions[1:]] == first[positions[:-1]]
    if len(keys) > 1 and equal.any():
        tied = np.append(equal, False) | np.append(False, equal)
        some = positions[tied]
        positions[tied] = some[np.lexsort([key[rows[some]] for key in reversed(keys)])]
    return positions


def sorted_rows(keys: Sequence[Ints], size: int, limit: int | None = None) -> Iterator[Ints]:
    """Sort row numbers stably by their keys, and yield the first `limit` in slices.

    This is a quicksort with three-way partitions. It yields an empty slice after each partitioning
    step, so that the caller can yield to the event loop, and never sorts rows beyond the limit.
    """
    remaining = size if limit is None else min(limit, size)
    pending = [(np.arange(size), 0)]
    while pending and remaining:
        rows, level = pending.pop()
        if level == len(keys):  # all keys are equal
            result = rows[: min(remaining, _SORT_ROWS_MAX)]
            if len(result) < len(rows):
                pending.append((rows[len(result) :], level))
        elif len(rows) <= min(_SORT_ROWS_MAX, 2 * remaining + _PIVOT_SAMPLE):
            result = rows[_lexsort(rows, keys[level:])[:remaining]]
        else:
            values = keys[level][rows]
            sample = np.sort(values[:: max(1, len(values) // _PIVOT_SAMPLE)])
            # With a small limit, a low pivot discards most rows in one step.
            pivot = sample[min(len(sample) // 2, 2 + 2 * remaining * len(sample) // len(rows))]
            parts = (values > pivot, level), (values == pivot, level + 1), (values < pivot, level)
            pending += [(rows[mask], depth) for mask, depth in parts if mask.any()]
            result = rows[:0]
        remaining -= len(result)
        yield result
