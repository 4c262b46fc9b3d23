"""Kernels for the set operators, on arrays of scalars."""

from __future__ import annotations

from typing import Final

from psdb_base.numpy_import import np
from psdb_query.columnar.column import ARRAY, BOOL, Column
from psdb_query.columnar.expressions.arrays import concatenated
from psdb_query.columnar.expressions.core import Kernel, kept_elements, strict
from psdb_query.columnar.fallback import require
from psdb_query.columnar.nested import arrays
from psdb_query.columnar.ordering import sort_keys
from psdb_query.columnar.segments import Ints, Mask, owners_of, ranges, ranks_of, segment_sums

_ELEMENTS_MAX: Final = 1 << 19
"""The most elements that one step sorts."""


def _members(source: Column) -> tuple[Ints, Column, Ints]:
    """Return the lengths of arrays, their elements, and an id for each element.

    The ids sort by row and then by value, and are equal for equal elements of one row.
    """
    require(source.kinds == {ARRAY})
    lengths, elements = source.elements()
    require(0 < len(elements) <= _ELEMENTS_MAX)
    ranks, count = ranks_of(sort_keys(elements))
    return lengths, elements, owners_of(lengths) * count + ranks


def _union(*operands: Column) -> Column:
    lengths, elements, ids = _members(concatenated(*operands))
    _, first = np.unique(ids, return_index=True)
    counts = np.bincount(owners_of(lengths)[first], minlength=len(lengths))
    return arrays(counts, elements.take(first))


def _unmatched(left: Column, right: Column) -> Mask:
    """Return which elements of `left` are first occurrences of values that `right` lacks."""
    lengths, _, ids = _members(concatenated(right, left))
    is_first = np.zeros(len(ids), bool)
    is_first[np.unique(ids, return_index=True)[1]] = True
    counts = left.spans()[1]
    return is_first[ranges(np.cumsum(lengths) - counts, counts)]


def _difference(left: Column, right: Column) -> Column:
    return kept_elements(*left.elements(), _unmatched(left, right))


def _is_subset(left: Column, right: Column) -> Column:
    return Column.uniform(BOOL, segment_sums(_unmatched(left, right), left.spans()[1]) == 0)


def _equals(*operands: Column) -> Column:
    require(len(operands) == 2)
    left, right = operands
    return Column.uniform(BOOL, _is_subset(left, right).data & _is_subset(right, left).data)


KERNELS: Final[dict[str, Kernel]] = {
    "$setDifference": strict(_difference),
    "$setEquals": strict(_equals),
    "$setIsSubset": strict(_is_subset),
    "$setUnion": strict(_union),
}
