"""`$and`, `$or` and `$not`, with boolean coercion and short-circuit evaluation."""

from __future__ import annotations

from typing import Any, Final

from psdb_query.context import CompileContext, Env
from psdb_query.expressions.core import (
    Expr,
    Operator,
    compile_args,
    constant,
    derive,
    truthy,
    unary,
)


def _short_circuit(name: str, *, decisive: bool) -> Operator:
    """Build an operator that returns `decisive` if any operand does, and otherwise the opposite.

    A decisive constant in any position determines the result without evaluating other operands.
    """

    def compile_operator(spec: Any, ctx: CompileContext) -> Expr:
        operands = compile_args(spec, ctx, name)
        if any(operand.is_constant and truthy(operand.value) is decisive for operand in operands):
            return constant(decisive)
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
