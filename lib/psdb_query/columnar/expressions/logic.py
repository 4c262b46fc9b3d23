"""Kernels for comparisons, boolean operators, conditionals and `$let`.

Like row code, a conditional evaluates each branch only for the rows that select it.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from functools import partial
from typing import Any, Final

from psdb_base.numpy_import import np
from psdb_query.columnar.column import BOOL, INT, Column
from psdb_query.columnar.expressions.core import (
    ColumnScope,
    Kernel,
    evaluate,
    nullish,
    strict,
    truth,
)
from psdb_query.columnar.fallback import require
from psdb_query.columnar.ordering import compare
from psdb_query.expressions.core import Expr


def _comparison(relation: Callable[[Any, Any], Any]) -> Kernel:
    return strict(lambda left, right: Column.uniform(BOOL, relation(compare(left, right), 0)))


def _short_circuit(expr: Expr, scope: ColumnScope, *, decisive: bool) -> Column:
    undecided = np.arange(len(scope))
    for operand in expr.operands:
        undecided = undecided[truth(evaluate(operand, scope.take(undecided))) != decisive]
    results = np.full(len(scope), decisive)
    results[undecided] = not decisive
    return Column.uniform(BOOL, results)


def _branches(expr: Expr, scope: ColumnScope) -> Column:
    """Evaluate `$cond` or `$switch`: pairs of a condition and a result, then any default."""
    operands: Sequence[Expr] = expr.operands
    undecided, parts = np.arange(len(scope)), []
    for condition, result in zip(operands[0::2], operands[1::2], strict=False):
        holds = truth(evaluate(condition, scope.take(undecided)))
        chosen, undecided = undecided[holds], undecided[~holds]
        parts.append((chosen, evaluate(result, scope.take(chosen))))
    if len(undecided):
        require(len(operands) % 2)
        parts.append((undecided, evaluate(operands[-1], scope.take(undecided))))
    return Column.scatter(parts, len(scope))


def _if_null(expr: Expr, scope: ColumnScope) -> Column:
    undecided, parts = np.arange(len(scope)), []
    for operand in expr.operands:
        values = evaluate(operand, scope.take(undecided))
        parts.append((undecided, values))
        undecided = undecided[nullish(values)]
    return Column.scatter(parts, len(scope))


def _let(expr: Expr, scope: ColumnScope) -> Column:
    *values, body = expr.operands
    require("CURRENT" not in expr.argument)
    bound = {name: evaluate(v, scope) for name, v in zip(expr.argument, values, strict=True)}
    return evaluate(body, scope.binding(bound))


KERNELS: Final[dict[str, Kernel]] = {
    "$and": partial(_short_circuit, decisive=False),
    "$cmp": strict(lambda left, right: Column.uniform(INT, compare(left, right))),
    "$cond": _branches,
    "$eq": _comparison(np.equal),
    "$gt": _comparison(np.greater),
    "$gte": _comparison(np.greater_equal),
    "$ifNull": _if_null,
    "$let": _let,
    "$lt": _comparison(np.less),
    "$lte": _comparison(np.less_equal),
    "$ne": _comparison(np.not_equal),
    "$not": strict(lambda operand: Column.uniform(BOOL, ~truth(operand))),
    "$or": partial(_short_circuit, decisive=True),
    "$switch": _branches,
}
