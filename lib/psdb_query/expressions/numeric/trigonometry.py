"""Trigonometric operators. Doubles use the C library; decimals are computed to 34 digits."""

from __future__ import annotations

import decimal
import math
from collections.abc import Callable
from typing import Any, Final

from bson.decimal128 import Decimal128

from psdb_base.errors import MongoError
from psdb_query import decimal_quad, numeric
from psdb_query.context import CompileContext, Env
from psdb_query.describe import format_double, type_name
from psdb_query.expressions.core import (
    Expr,
    Operator,
    compile_args,
    derive,
    is_nullish,
    null_or_raise,
)
from psdb_query.expressions.numeric.arithmetic import numeric_unary

_PI_OVER_180: Final = decimal.Decimal("0.01745329251994329576923690768488613")
_180_OVER_PI: Final = decimal.Decimal("57.29577951308232087679815481410517")


def _decimal(function: str, *numbers: decimal.Decimal) -> Decimal128:
    return numeric.decimal128(decimal_quad.function(function, *numbers))


def _bounded(name: str, minimum: float, maximum: float, *, open_ends: bool = False) -> Operator:
    """Build an operator whose domain is `minimum` to `maximum`. NaN returns NaN."""
    function = getattr(math, name)
    left, right = ("(", ")") if open_ends else ("[", "]")
    bounds = f"{left}{format_double(minimum)},{format_double(maximum)}{right}"

    def apply(value: Any) -> Any:
        double = numeric.to_double(value)
        if double != double:
            return value
        exact = numeric.decimal_of(value) if type(value) is Decimal128 else double
        inside = minimum < exact < maximum if open_ends else minimum <= exact <= maximum
        if not inside:
            text = str(value) if type(value) is Decimal128 else format_double(double)
            raise MongoError(50989, f"cannot apply ${name} to {text}, value must be in {bounds}")
        if type(value) is Decimal128:
            return _decimal(name, numeric.decimal_of(value))
        if name == "atanh" and abs(double) == 1:
            return math.copysign(math.inf, double)
        return function(double)

    return numeric_unary(f"${name}", apply)


def _unbounded(name: str) -> Operator:
    function: Callable[[float], float] = getattr(math, name)

    def apply(value: Any) -> Any:
        if type(value) is Decimal128:
            return _decimal(name, numeric.decimal_of(value))
        try:
            return function(value)
        except OverflowError:  # sinh and cosh
            return math.inf if name == "cosh" else math.copysign(math.inf, value)

    return numeric_unary(f"${name}", apply)


def _scaled(name: str, factor: float, exact: decimal.Decimal) -> Operator:
    def apply(value: Any) -> Any:
        if type(value) is Decimal128:
            return numeric.decimal128(numeric.CONTEXT.multiply(numeric.decimal_of(value), exact))
        return float(value) * factor

    return numeric_unary(name, apply)


def _compile_atan2(spec: Any, ctx: CompileContext) -> Expr:
    operands = compile_args(spec, ctx, "$atan2", 2, 2)
    first, second = (operand.evaluate for operand in operands)

    def evaluate(doc: Any, env: Env) -> Any:
        y = first(doc, env)
        if is_nullish(y):
            return None
        if type(y) not in numeric.RANKS:
            return null_or_raise(_not_numeric(y, 51044), (second,), doc, env)
        x = second(doc, env)
        if is_nullish(x):
            return None
        if type(x) not in numeric.RANKS:
            raise _not_numeric(x, 51045)
        if type(y) is Decimal128 or type(x) is Decimal128:
            return _decimal("atan2", numeric.to_decimal(y), numeric.to_decimal(x))
        return math.atan2(y, x)

    return derive(evaluate, operands)


def _not_numeric(value: Any, code: int) -> MongoError:
    return MongoError(code, f"$atan2 only supports numeric types, not {type_name(value)}")


OPERATORS: Final[dict[str, Operator]] = {
    "$acos": _bounded("acos", -1, 1),
    "$acosh": _bounded("acosh", 1, math.inf),
    "$asin": _bounded("asin", -1, 1),
    "$asinh": _unbounded("asinh"),
    "$atan": _unbounded("atan"),
    "$atan2": Operator(_compile_atan2),
    "$atanh": _bounded("atanh", -1, 1),
    "$cos": _bounded("cos", -math.inf, math.inf, open_ends=True),
    "$cosh": _unbounded("cosh"),
    "$degreesToRadians": _scaled("$degreesToRadians", math.pi / 180.0, _PI_OVER_180),
    "$radiansToDegrees": _scaled("$radiansToDegrees", 180.0 / math.pi, _180_OVER_PI),
    "$sin": _bounded("sin", -math.inf, math.inf, open_ends=True),
    "$sinh": _unbounded("sinh"),
    "$tan": _bounded("tan", -math.inf, math.inf, open_ends=True),
    "$tanh": _unbounded("tanh"),
}
