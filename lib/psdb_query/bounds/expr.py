"""Index bounds for `$expr` conditions that compare a field with a constant.

Expressions compare values across types, and a missing field sorts below null. An index stores
missing fields under null, so the bounds of `$lt` and `$lte` include the null key. Expressions also
compare arrays as whole values, so only fields that are not multikey can be bounded.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Any, Final

from msgspec import Struct

from psdb_base.documents import order
from psdb_base.documents.values import SCALAR_TYPES
from psdb_base.scheduling.pausing import paced
from psdb_query.bounds.intervals import (
    ALL,
    UNBOUNDED,
    BoundsScope,
    FieldBounds,
    Interval,
    point,
    union,
)
from psdb_query.context import Env
from psdb_query.filters.conditions import Comparison, Condition, Junction


class ExprComparison(Struct, frozen=True):
    """A disjunction of comparisons of one field, with the comparison semantics of expressions.

    Attributes:
        terms: The operator and the constant of each comparison.
        is_whole: Whether the expression requires nothing else.
    """

    path: str
    terms: tuple[tuple[str, Any], ...]
    is_whole: bool = True

    @property
    def types(self) -> set[type]:
        """The types of the constants."""
        return {type(value) for _, value in paced(self.terms)}

    @property
    def has_range(self) -> bool:
        return any(op != "$eq" for op, _ in paced(self.terms))


def comparisons(condition: Condition, env: Env) -> Iterator[ExprComparison]:
    """Yield the comparisons that every document has to satisfy for a condition to hold."""
    match condition:
        case Junction(op="$and"):
            for part in paced(condition.parts, 4):
                for found in comparisons(part, env):
                    yield ExprComparison(found.path, found.terms, is_whole=False)
        case Junction():
            yield from _of_all_branches(condition.parts, env)
        case Comparison(is_indexable=True) if (values := condition.values(env)) is not None:
            if condition.op != "$in":
                yield ExprComparison(condition.path, ((condition.op, values[0]),))
            elif None not in paced(values):  # as in MongoDB
                yield ExprComparison(condition.path, tuple(("$eq", v) for v in paced(values)))


def _of_all_branches(branches: Sequence[Condition], env: Env) -> Iterator[ExprComparison]:
    """Yield a comparison for each field that every branch of an `$or` compares."""
    by_path: dict[str, list[ExprComparison]] = {}
    for branch in paced(branches, 4):
        equalities_last = sorted(comparisons(branch, env), key=lambda each: not each.has_range)
        for path, chosen in {each.path: each for each in equalities_last}.items():
            by_path.setdefault(path, []).append(chosen)
    for path, found in by_path.items():
        if len(found) == len(branches):
            terms = tuple(term for each in paced(found) for term in each.terms)
            yield ExprComparison(path, terms, all(each.is_whole for each in found))


_NO_BOUNDS: Final = frozenset((order.RANK_ARRAY, order.RANK_UNDEFINED))
"""An index has no key for a whole array, and undefined compares equal to a missing field."""


def comparison_bounds(node: ExprComparison, scope: BoundsScope) -> FieldBounds:
    """Return the bounds of a comparison. Only those of equalities with scalars are exact."""
    ranks = {order.type_rank(value) for _, value in paced(node.terms)}
    if scope.multikey or ranks & _NO_BOUNDS:
        return UNBOUNDED
    parts = (part for op, value in paced(node.terms, 4) for part in _intervals(op, value, scope))
    return FieldBounds(union(parts), exact=node.types <= SCALAR_TYPES and not node.has_range)


def _intervals(op: str, value: Any, scope: BoundsScope) -> tuple[Interval, ...]:
    if op == "$eq":
        return (point(value, scope.collation),)
    key, whole = order.key(value, scope.collation), ALL[0]
    if op in ("$lt", "$lte"):
        return Interval(whole.low, (key, int(op == "$lte")), whole.low_value, value), point(None)
    return (Interval((key, int(op == "$gt")), whole.high, value, whole.high_value),)
