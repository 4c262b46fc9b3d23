"""`$and`, `$or` and `$not`, with boolean coercion and short-circuit evaluation."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, Final

from msgspec.structs import replace

from psdb_base.documents.values import SCALAR_TYPES
from psdb_base.mongodb_versions import LATEST
from psdb_base.scheduling.pausing import paced
from psdb_query.context import CompileContext, Env
from psdb_query.expressions.core import (
    Expr,
    Operator,
    compile_args,
    compile_expression,
    constant,
    derive,
    truthy,
    unary,
)

_LOOKUP_VALUES_MIN: Final = 8
"""Fewer comparisons are faster than a lookup, because they are vectorized."""


def _as_lookup(branches: Sequence[Expr], ctx: CompileContext) -> Expr | None:
    """Return the `$in` for many equalities of one field with scalars, as ORMs write a list."""
    if len(branches) < _LOOKUP_VALUES_MIN or ctx.current_rebound:
        return None
    paths, values = set(), []
    for branch in paced(branches):
        if branch.operator != "$eq":
            return None
        field, other = sorted(branch.operands, key=lambda operand: operand.is_constant)
        if not field.path or not other.is_constant or type(other.value) not in SCALAR_TYPES:
            return None
        paths.add(field.path)
        values.append(other.value)
    if len(paths) > 1 or not ctx.uses("mergeEqualities"):
        return None
    lookup = compile_expression({"$in": [f"${paths.pop()}", {"$literal": values}]}, ctx)
    return replace(lookup, version=LATEST)  # every version derives index bounds from an `$or`


def _short_circuit(name: str, *, decisive: bool) -> Operator:
    """Build an operator that returns `decisive` if any operand does, and otherwise the opposite.

    A decisive constant in any position determines the result without evaluating other operands.
    """

    def compile_operator(spec: Any, ctx: CompileContext) -> Expr:
        operands = compile_args(spec, ctx, name)
        if any(operand.is_constant and truthy(operand.value) is decisive for operand in operands):
            return constant(decisive)
        if decisive and (lookup := _as_lookup(operands, ctx)) is not None:
            operands = [lookup]
        evaluates = [operand.evaluate for operand in operands]

        def evaluate(doc: Any, env: Env) -> bool:
            for operand in evaluates:
                value = operand(doc, env)
                if value is opposite:
                    continue
                if value is decisive or truthy(value) is decisive:
                    return decisive
            return opposite

        return derive(evaluate, operands)

    opposite = not decisive
    return Operator(compile_operator)


OPERATORS: Final[dict[str, Operator]] = {
    "$and": _short_circuit("$and", decisive=False),
    "$not": unary("$not", lambda value: not truthy(value)),
    "$or": _short_circuit("$or", decisive=True),
}
