"""`$let`, `$literal`, `$const` and `$expr`, and the `let` option of commands."""

from __future__ import annotations

from typing import Any, Final

from msgspec.structs import replace

from psdb_base.documents.values import Document
from psdb_base.errors import Code, MongoError
from psdb_base.mongodb_versions import Version
from psdb_base.scheduling.pausing import paced
from psdb_query.context import SCRIPT, CompileContext, Env
from psdb_query.expressions.core import (
    EMPTY,
    Expr,
    NamedOperands,
    Operator,
    check_user_variable,
    compile_expression,
    constant,
    derive,
)
from psdb_query.expressions.table import SYSTEM_VARIABLES

_SYSTEM_NAMES: Final = frozenset((*SYSTEM_VARIABLES, "IDX", "IS_MR", "JS_SCOPE"))
_LET: Final = NamedOperands(
    "$let",
    required=("vars", "in"),
    not_object=(16874, "$let only supports an object as its argument"),
    unknown=(16875, "Unrecognized parameter to $let: {field}"),
    missing={
        "in": (16877, "Missing 'in' parameter to $let"),
        "vars": (16876, "Missing 'vars' parameter to $let"),
    },
)


def _compile_let(spec: Any, ctx: CompileContext) -> Expr:
    operands = _LET.check(spec)
    variables = operands["vars"]
    if type(variables) is list:
        variables = {str(index): value for index, value in enumerate(variables)}
    if type(variables) is not dict:
        raise MongoError(10065, "invalid parameter: expected an object (vars)")
    bound: dict[str, Expr] = {}
    for name, value in variables.items():
        check_user_variable(name)
        bound[str(name)] = compile_expression(value, ctx)
    names = [name for name in paced(bound) if name != "CURRENT"]
    rebinds = "CURRENT" in bound
    inner = ctx.rebinding_current(*names) if rebinds else ctx.binding(*names)
    body = compile_expression(operands["in"], inner)
    # An unused variable is not evaluated, so it cannot fail.
    bound = {
        name: v for name, v in paced(bound.items()) if name == "CURRENT" or name in body.variables
    }
    if rebinds:
        evaluate = _with_current(bound, body)
    else:
        evaluate = _with_variables(bound, body)
    bindings = derive(evaluate, bound.values())
    return Expr(
        evaluate,
        is_constant=bindings.is_constant and body.is_constant,
        paths=bindings.paths | body.paths,
        variables=bindings.variables | body.variables.difference(names),
        operator="$let",
        argument=tuple(bound),
        operands=(*bound.values(), body),
    )


def _with_variables(bound: dict[str, Expr], body: Expr) -> Any:
    values = [(name, value.evaluate) for name, value in paced(bound.items())]
    result = body.evaluate

    def evaluate(doc: Any, env: Env) -> Any:
        scope = dict(env)
        for name, value in values:
            scope[name] = value(doc, env)
        return result(doc, scope)

    return evaluate


def _with_current(bound: dict[str, Expr], body: Expr) -> Any:
    """Evaluate the body with `$$CURRENT` rebound, keeping `$$ROOT` in the environment."""
    values = [(name, value.evaluate) for name, value in paced(bound.items()) if name != "CURRENT"]
    current = bound["CURRENT"].evaluate
    result = body.evaluate

    def evaluate(doc: Any, env: Env) -> Any:
        scope = dict(env)
        scope.setdefault("ROOT", doc)
        for name, value in values:
            scope[name] = value(doc, env)
        return result(current(doc, env), scope)

    return evaluate


def compile_constant(spec: Any, ctx: CompileContext) -> Expr:
    """Compile an argument that must be constant, which the caller checks with `is_constant`.

    As in MongoDB, the variables of a command's `let` are constants, and those of a join are not.
    """
    expr = compile_expression(spec, ctx)
    if ctx.constants and not expr.paths and expr.variables - {SCRIPT} <= ctx.constants.keys():
        return constant(expr.evaluate({}, dict(ctx.constants)))
    return expr


def evaluate_let(spec: Document, ctx: CompileContext, env: Env) -> dict[str, Any]:
    """Evaluate a command's `let` option into variables for `CompileContext` and `make_env`.

    Each variable may use the earlier ones. Raises FailedToParse (9) for an invalid name,
    Location4738901 for a system variable, and Location4890500 for an expression that reads a
    document.
    """
    values: dict[str, Any] = {}
    # Both grow in place, because a copy for each variable would take quadratic time.
    scope, env = set(ctx.variables), dict(env)
    env.pop("USER_ROLES", None)  # MongoDB does not provide it to `let`
    ctx = replace(ctx, variables=scope)
    for name, value in paced(spec.items(), 5):
        if name in _SYSTEM_NAMES:
            code = Code.FAILED_TO_PARSE if name in ("REMOVE", "ROOT") else 4738901
            raise MongoError(code, f"Attempt to set internal constant: {name}")
        try:
            check_user_variable(name)
        except MongoError as error:
            message = f"Invalid 'let' parameter :: caused by :: {error.message}"
            raise MongoError(error.code, message) from None
        expr = compile_expression(value, ctx)
        if expr.paths != EMPTY:
            raise MongoError(
                4890500,
                "Command let Expression tried to access a field, but this is not allowed because "
                "Command let expressions run before the query examines any documents.",
            )
        values[str(name)] = env[str(name)] = expr.evaluate({}, env)
        scope.add(name)
    return values


def compile_literal(spec: Any, _ctx: CompileContext) -> Expr:
    """Return the argument as a constant, without interpreting it."""
    return constant(spec)


OPERATORS: Final[dict[str, Operator]] = {
    "$const": Operator(compile_literal),
    "$expr": Operator(compile_expression, since=Version.V8_0),
    "$let": Operator(_compile_let),
    "$literal": Operator(compile_literal),
}
