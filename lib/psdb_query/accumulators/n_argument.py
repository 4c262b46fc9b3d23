"""Argument parsing shared by `$firstN`, `$maxN` and the other accumulators that take an `n`."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from psdb_base.documents.values import MISSING
from psdb_base.errors import MongoError
from psdb_query.accumulators.core import Accumulator, State, StateColumn, values_of
from psdb_query.context import CompileContext, Env
from psdb_query.describe import text_of, value_text
from psdb_query.expressions.core import Expr, compile_expression
from psdb_query.numeric import as_integer, coerce_to_long, fits_long, is_number


def check_n(value: Any) -> int:
    """Validate `n` and return it as an int.

    Raises Location5787902 for a non-number, Location31109 or Location5787903 for a number that is
    not a 64-bit integer, and Location5787908 if it is not positive.
    """
    if value is MISSING or not is_number(value):
        raise MongoError(
            5787902, f"Value for 'n' must be of integral type, but found {value_text(value)}"
        )
    if type(value) is float:
        coerce_to_long(value)
    number = as_integer(value)
    if number is None or not fits_long(number):
        raise MongoError(
            5787903, f"Value for 'n' must be of integral type, but found {value_text(value)}"
        )
    if number <= 0:
        raise MongoError(5787908, f"'n' must be greater than 0, found {number}")
    return number


def parse_fields(name: str, argument: Any, required: tuple[str, ...]) -> dict[str, Any]:
    """Validate that an argument is an object with exactly the required fields, and return it."""
    if type(argument) is not dict:
        code = 5787801 if name in ("$firstN", "$lastN") else 5787900
        raise MongoError(
            code, f"specification must be an object; found {name}: {text_of(argument)}"
        )
    for field in argument:
        if field not in required:
            raise MongoError(5787901, f"Unknown argument for 'n' operator: {field}")
    for field in required:
        if field not in argument:
            code = 5787906 if field == "n" else 5787907
            raise MongoError(code, f"Missing value for '{field}'")
    return argument


def n_of_group(expr: Expr) -> Callable[[Any, Env], int]:
    """Return a function that evaluates `n` for a group's id."""
    evaluate = expr.evaluate
    return lambda group, env: check_n(evaluate(group if type(group) is dict else {}, env))


def compile_with_n(
    name: str,
    argument: Any,
    ctx: CompileContext,
    new: Callable[[int], State],
    column: type[StateColumn] = StateColumn,
) -> Accumulator:
    """Compile `{input: expression, n: expression over the group's id}`."""
    fields = parse_fields(name, argument, ("n", "input"))
    count = n_of_group(compile_expression(fields["n"], ctx))
    operand = compile_expression(fields["input"], ctx)
    values = values_of(operand)
    return Accumulator(
        name, argument, lambda env: column(lambda group: new(count(group, env)), values), (operand,)
    )
