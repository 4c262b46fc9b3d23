"""Accumulators used as expressions, such as `$sum`, `$max` and `$percentile`.

Each aggregates its operands, or the elements of its only operand if that is an array. Values that
the accumulator does not apply to (strings for `$sum`, null for `$max`) are ignored.
"""

from __future__ import annotations

import math
from collections.abc import Callable
from typing import Any, Final

from bson.decimal128 import Decimal128
from bson.int64 import Int64
from msgspec.structs import replace

from psdb_base.documents import order
from psdb_base.documents.native_order import is_native
from psdb_base.errors import Code, MongoError
from psdb_base.scheduling.paced_sort import paced_sorted
from psdb_base.scheduling.pausing import paced
from psdb_query import numeric
from psdb_query.accumulators.sums import Total
from psdb_query.context import CompileContext, Env
from psdb_query.describe import type_name, value_text
from psdb_query.expressions.core import (
    Expr,
    NamedOperands,
    Operator,
    commutative,
    compile_args,
    compile_expression,
    derive,
    is_nullish,
)
from psdb_query.steps import counted_if_long

_Fold = Callable[[list[Any], CompileContext], Any]


def _aggregate_operator(name: str, fold: _Fold, *, is_commutative: bool = False) -> Operator:
    """Build an operator that folds its values. A commutative one evaluates constants last."""

    def build(operands: list[Expr], ctx: CompileContext) -> Expr:
        evaluates = [operand.evaluate for operand in operands]
        if len(evaluates) != 1:
            return derive(
                lambda doc, env: fold([operand(doc, env) for operand in evaluates], ctx), operands
            )
        (only,) = evaluates

        def evaluate(doc: Any, env: Env) -> Any:
            value = only(doc, env)
            return fold(value if type(value) is list else [value], ctx)

        return derive(evaluate, operands)

    if is_commutative:
        return commutative(name, build)
    return Operator(lambda spec, ctx: build(compile_args(spec, ctx, name), ctx))


def _sum(values: list[Any], _ctx: CompileContext) -> Any:
    total = Total()
    for value in counted_if_long(values):
        total.add(value)
    return total.result()


def _average(values: list[Any], _ctx: CompileContext) -> Any:
    total = Total()
    count = 0
    # Unlike `$group`, this averages longs as doubles, unless there is a decimal.
    inexact = None if Decimal128 in map(type, paced(values)) else Int64
    for value in counted_if_long(values):
        count += total.add(float(value) if type(value) is inexact else value)
    return total.average(count) if count else None


def doubles_of(values: list[Any]) -> list[float]:
    """Return the numbers among `values` as doubles."""
    if values and type(values[0]) is not str and is_native(values):
        return list(map(float, values))
    return [numeric.to_double(value) for value in paced(values) if type(value) in numeric.RANKS]


def standard_deviation(numbers: list[float], *, sample: bool) -> float | None:
    """Return the standard deviation by Welford's method, or None if it is undefined."""
    count, mean, squares = 0, 0.0, 0.0
    for number in paced(numbers):
        count += 1
        delta = number - mean
        if delta != 0:
            mean += delta / count
            squares += delta * (number - mean)
    divisor = count - 1 if sample else count
    if divisor <= 0:
        return None
    return math.sqrt(squares / divisor) if squares >= 0 else math.nan


def _extreme(sign: int) -> _Fold:
    """Return a fold for the minimum (-1) or maximum (1). The first of equal values wins."""

    def fold(values: list[Any], ctx: CompileContext) -> Any:
        if values and is_native(values, ctx.collation):
            return max(values) if sign > 0 else min(values)
        best: Any = None
        for value in counted_if_long(values):
            if is_nullish(value):
                continue
            if best is None or order.compare(value, best, ctx.collation) * sign > 0:
                best = value
        return best

    return fold


# $median and $percentile.


def _quantile_fields(name: str, required: tuple[str, ...], not_object: int) -> NamedOperands:
    return NamedOperands(
        name,
        required=required,
        not_object=(not_object, "specification must be an object; found {name}: {value}"),
        unknown=(40415, "BSON field '{name}.{field}' is an unknown field."),
        missing={"": (40414, "BSON field '{name}.{field}' is missing but a required field")},
    )


_MEDIAN: Final = _quantile_fields("$median", ("input", "method"), 7436201)
_PERCENTILE: Final = _quantile_fields("$percentile", ("input", "method", "p"), 7436200)


def _quantile_operands(fields: NamedOperands, spec: Any) -> dict[str, Any]:
    """Validate and return the uncompiled operands of `$median` or `$percentile`."""
    for name, value in fields.read(spec):
        if name != "method":
            continue
        if value is None:
            raise fields.error(fields.missing[""], name)
        if type(value) is not str:
            raise MongoError(
                Code.TYPE_MISMATCH,
                f"BSON field '{fields.name}.method' is the wrong type '{type_name(value)}', "
                "expected type 'string'",
            )
        if value != "approximate":
            raise MongoError(
                Code.BAD_VALUE, "Currently only 'approximate' can be used as percentile 'method'."
            )
    operands: dict[str, Any] = spec
    return operands


def fractions_of(value: Any) -> list[float]:
    """Validate an evaluated `p`, which must be a non-empty array of numbers from 0 to 1."""
    message = "The $percentile 'p' field must be an array of numbers from [0.0, 1.0], but found: "
    if type(value) is not list or not value:
        raise MongoError(7750301, message + value_text(value))
    fractions = []
    for item in paced(value):
        if type(item) not in numeric.RANKS:
            raise MongoError(7750302, message + value_text(item))
        fraction = numeric.to_double(item)
        if not 0 <= fraction <= 1:
            raise MongoError(7750303, message + value_text(item))
        fractions.append(fraction)
    return fractions


def compile_fractions(spec: Any, ctx: CompileContext) -> Expr:
    """Compile `p`, which may use constants and variables but not document fields."""
    expr = compile_expression(spec, replace(ctx, fold=True))
    if expr.is_constant:
        fractions_of(expr.value)
    elif expr.paths or not expr.variables:
        raise MongoError(
            7750300,
            "The $percentile 'p' field must be an array of constant values, but found value: "
            f"{value_text(spec)}.",
        )
    return expr


def percentile(ordered: list[float], fraction: float) -> float:
    """Return the discrete percentile (`fraction` from 0 to 1) of a sorted, non-empty list."""
    position = math.ceil(len(ordered) * fraction) - 1
    return ordered[min(max(position, 0), len(ordered) - 1)]


def _sorted_numbers(value: Any) -> list[float]:
    """Return the numbers of an array, without NaN, or a single number, which may be NaN."""
    if type(value) is not list:
        return list(doubles_of([value]))
    if value and type(value[0]) is not str and is_native(value):
        return paced_sorted(list(map(float, value)))
    return paced_sorted([number for number in paced(doubles_of(value)) if not math.isnan(number)])


def _compile_median(spec: Any, ctx: CompileContext) -> Expr:
    operands = _quantile_operands(_MEDIAN, spec)
    source = compile_expression(operands["input"], ctx)
    values = source.evaluate

    def evaluate(doc: Any, env: Env) -> float | None:
        ordered = _sorted_numbers(values(doc, env))
        return percentile(ordered, 0.5) if ordered else None

    return derive(evaluate, (source,))


def _compile_percentile(spec: Any, ctx: CompileContext) -> Expr:
    operands = _quantile_operands(_PERCENTILE, spec)
    source = compile_expression(operands["input"], ctx)
    fractions = compile_fractions(operands["p"], ctx)
    values, read_fractions = source.evaluate, fractions.evaluate

    def evaluate(doc: Any, env: Env) -> list[float | None]:
        ordered = _sorted_numbers(values(doc, env))
        found = fractions_of(read_fractions(doc, env))
        return [percentile(ordered, fraction) if ordered else None for fraction in paced(found)]

    return derive(evaluate, (source, fractions))


OPERATORS: Final[dict[str, Operator]] = {
    "$avg": _aggregate_operator("$avg", _average),
    "$max": _aggregate_operator("$max", _extreme(1), is_commutative=True),
    "$median": Operator(_compile_median),
    "$min": _aggregate_operator("$min", _extreme(-1), is_commutative=True),
    "$percentile": Operator(_compile_percentile),
    "$stdDevPop": _aggregate_operator(
        "$stdDevPop", lambda values, _ctx: standard_deviation(doubles_of(values), sample=False)
    ),
    "$stdDevSamp": _aggregate_operator(
        "$stdDevSamp", lambda values, _ctx: standard_deviation(doubles_of(values), sample=True)
    ),
    "$sum": _aggregate_operator("$sum", _sum),
}
