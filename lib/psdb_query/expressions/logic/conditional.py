"""`$cond`, `$ifNull` and `$switch`, which evaluate only the selected branch.

Constant conditions are resolved at compile time. As in MongoDB, the dead branches of `$cond` are
still constant-folded, while the branches of `$switch` after a constant `true` are only parsed.
"""

from __future__ import annotations

from typing import Any, Final

from msgspec.structs import replace

from psdb_base.errors import MongoError
from psdb_base.scheduling.pausing import paced, with_pause_points
from psdb_query.context import CompileContext, Env
from psdb_query.describe import type_name
from psdb_query.expressions.core import (
    Expr,
    NamedOperands,
    Operator,
    compile_args,
    compile_expression,
    compile_named,
    derive,
    is_nullish,
    truthy,
)

_COND: Final = NamedOperands(
    "$cond",
    required=("if", "then", "else"),
    unknown=(17083, "Unrecognized parameter to {name}: {field}"),
    missing={
        "else": (17082, "Missing 'else' parameter to $cond"),
        "if": (17080, "Missing 'if' parameter to $cond"),
        "then": (17081, "Missing 'then' parameter to $cond"),
    },
)
_SWITCH: Final = NamedOperands(
    "$switch",
    required=(),
    optional=("branches", "default"),
    not_object=(40060, "$switch requires an object as an argument, found: {type}"),
    unknown=(40067, "$switch found an unknown argument: {field}"),
)
_BRANCH: Final = NamedOperands(
    "$switch",
    required=("case", "then"),
    not_object=(40062, "$switch expected each branch to be an object, found: {type}"),
    unknown=(40063, "$switch found an unknown argument to a branch: {field}"),
    missing={
        "case": (40064, "$switch requires each branch have a 'case' expression"),
        "then": (40065, "$switch requires each branch have a 'then' expression."),
    },
)


def _compile_cond(spec: Any, ctx: CompileContext) -> Expr:
    if type(spec) is dict:
        operands = compile_named(spec, ctx, _COND)
        condition, then, otherwise = operands["if"], operands["then"], operands["else"]
    else:
        condition, then, otherwise = compile_args(spec, ctx, "$cond", 3, 3)
    if condition.is_constant and ctx.fold:
        return then if truthy(condition.value) else otherwise
    test, yes, no = condition.evaluate, then.evaluate, otherwise.evaluate

    def evaluate(doc: Any, env: Env) -> Any:
        value = test(doc, env)
        if value is True or (value is not False and truthy(value)):
            return yes(doc, env)
        return no(doc, env)

    return derive(evaluate, (condition, then, otherwise))


def _compile_if_null(spec: Any, ctx: CompileContext) -> Expr:
    count = len(spec) if type(spec) is list else 1
    if count < 2:
        raise MongoError(1257300, f"$ifNull needs at least two arguments, had: {count}")
    operands = compile_args(spec, ctx, "$ifNull")
    *alternatives, last = [operand.evaluate for operand in operands]

    def evaluate(doc: Any, env: Env) -> Any:
        for operand in alternatives:
            value = operand(doc, env)
            if not is_nullish(value):
                return value
        return last(doc, env)

    return derive(evaluate, operands)


def _compile_switch(spec: Any, ctx: CompileContext) -> Expr:
    default: Expr | None = None
    decision: Expr | None = None
    branches: list[tuple[Expr, Expr]] | None = None
    for name, value in _SWITCH.read(spec):
        if name == "default":
            default = compile_expression(value, ctx)
        else:
            branches, decision = _branches(value, ctx)
    if branches is None:
        raise MongoError(40068, "$switch requires at least one branch")
    default = decision or default
    if not branches:
        if default is None:
            raise MongoError(
                40069,
                "One cannot execute a switch statement where all the cases evaluate to false "
                "without a default.",
            )
        return default
    cases = with_pause_points([case.evaluate for case, _ in paced(branches)])
    pairs = [(case, then.evaluate) for case, (_, then) in zip(cases, paced(branches), strict=True)]
    otherwise = _no_branch if default is None else default.evaluate

    def evaluate(doc: Any, env: Env) -> Any:
        for case, then in pairs:
            if truthy(case(doc, env)):
                return then(doc, env)
        return otherwise(doc, env)

    parts = [part for branch in paced(branches) for part in branch]
    return derive(evaluate, parts if default is None else [*parts, default])


def _branches(specs: Any, ctx: CompileContext) -> tuple[list[tuple[Expr, Expr]], Expr | None]:
    """Return the reachable branches, and the result of the first constant true case, if any."""
    if type(specs) is not list:
        raise MongoError(
            40061, f"$switch expected an array for 'branches', found: {type_name(specs)}"
        )
    if not specs:
        raise MongoError(40068, "$switch requires at least one branch")
    branches: list[tuple[Expr, Expr]] = []
    decision: Expr | None = None
    unfolded = replace(ctx, fold=False)
    for spec in specs:
        branch = _BRANCH.check(spec)
        case = compile_expression(branch["case"], unfolded if decision else ctx)
        is_resolved = case.is_constant and ctx.fold
        dead = decision is not None or (is_resolved and not truthy(case.value))
        then = compile_expression(branch["then"], unfolded if dead else ctx)
        if not dead and is_resolved:
            decision = then
        elif not dead:
            branches.append((case, then))
    return branches, decision


def _no_branch(_doc: Any, _env: Env) -> Any:
    raise MongoError(
        40066,
        "$switch could not find a matching branch for an input, and no default was specified.",
    )


OPERATORS: Final[dict[str, Operator]] = {
    "$cond": Operator(_compile_cond),
    "$ifNull": Operator(_compile_if_null),
    "$switch": Operator(_compile_switch),
}
