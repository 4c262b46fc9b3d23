"""Comparison operators, which use the total order of BSON values across all types.

Both operands are always evaluated. Integers, doubles other than NaN, and strings take a fast path
that compares them directly, since Python compares numbers exactly and orders strings as their UTF-8
bytes. All other values go through `psdb_base.documents.order`.
"""

from __future__ import annotations

import operator
from collections.abc import Callable
from typing import Any, Final

from bson.int64 import Int64

from psdb_base.documents import order
from psdb_query.context import CompileContext, Env, Evaluate
from psdb_query.expressions.core import Expr, Operator, compile_args, derive

Test = Callable[[Any, Any], bool]

_NUMBERS: Final = frozenset((float, int, Int64))
_STRINGS: Final = frozenset((str,))


def _compile_test(name: str, test: Test, spec: Any, ctx: CompileContext) -> Expr:
    left, right = compile_args(spec, ctx, name, 2, 2)
    if right.is_constant and (direct := _comparable_types(right.value, ctx)):
        return derive(_with_constant(left.evaluate, right.value, direct, test, ctx), (left, right))
    return derive(_general(left.evaluate, right.evaluate, test, ctx), (left, right))


def _comparable_types(value: Any, ctx: CompileContext) -> frozenset[type] | None:
    """Return the types whose values, except for NaN, Python compares correctly with this one."""
    if type(value) in _NUMBERS:
        return _NUMBERS if value == value else None
    return _STRINGS if type(value) is str and ctx.collation is None else None


def _with_constant(
    left: Evaluate, value: Any, direct: frozenset[type], test: Test, ctx: CompileContext
) -> Evaluate:
    """Compare with a constant number or string, the most common case."""
    collation = ctx.collation

    def evaluate(doc: Any, env: Env) -> bool:
        found = left(doc, env)
        if type(found) in direct and found == found:
            return test(found, value)
        return test(order.compare(found, value, collation), 0)

    return evaluate


def _general(left: Evaluate, right: Evaluate, test: Test, ctx: CompileContext) -> Evaluate:
    collation = ctx.collation

    def evaluate(doc: Any, env: Env) -> bool:
        first = left(doc, env)
        second = right(doc, env)
        if type(first) in _NUMBERS and type(second) in _NUMBERS:
            if first == first and second == second:
                return test(first, second)
        elif type(first) is str is type(second) and collation is None:
            return test(first, second)
        return test(order.compare(first, second, collation), 0)

    return evaluate


def _comparison(name: str, test: Test) -> Operator:
    return Operator(lambda spec, ctx: _compile_test(name, test, spec, ctx))


def _compile_cmp(spec: Any, ctx: CompileContext) -> Expr:
    left, right = compile_args(spec, ctx, "$cmp", 2, 2)
    first, second, collation = left.evaluate, right.evaluate, ctx.collation

    def evaluate(doc: Any, env: Env) -> int:
        found = order.compare(first(doc, env), second(doc, env), collation)
        return (found > 0) - (found < 0)

    return derive(evaluate, (left, right))


OPERATORS: Final[dict[str, Operator]] = {
    "$cmp": Operator(_compile_cmp),
    "$eq": _comparison("$eq", operator.eq),
    "$gt": _comparison("$gt", operator.gt),
    "$gte": _comparison("$gte", operator.ge),
    "$lt": _comparison("$lt", operator.lt),
    "$lte": _comparison("$lte", operator.le),
    "$ne": _comparison("$ne", operator.ne),
}
