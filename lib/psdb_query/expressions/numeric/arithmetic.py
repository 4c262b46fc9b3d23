"""Arithmetic operators.

As in MongoDB, operands are checked in order, and a null, missing or undefined operand makes the
result null without checking the later ones. A non-numeric operand raises the operator's own error
code.
"""

from __future__ import annotations

import decimal
import math
from collections.abc import Callable, Iterable
from functools import partial
from typing import Any, Final

from bson.datetime_ms import DatetimeMS
from bson.decimal128 import Decimal128
from bson.int64 import Int64
from msgspec.structs import replace

from psdb_base.errors import Code, MongoError
from psdb_base.mongodb_versions import Version
from psdb_query import decimal_quad, numeric, older_versions
from psdb_query.context import CompileContext, Env, Evaluate
from psdb_query.describe import format_double, type_name
from psdb_query.expressions.core import (
    Expr,
    Operator,
    binary,
    compile_args,
    derive,
    is_nullish,
    null_or_raise,
    unary,
    whole_operand,
)
from psdb_query.numeric import RANKS

_EXACT: Final = decimal.Context(prec=1500, traps=[])
"""Holds every digit of a double."""


def not_numeric(name: str, value: Any) -> MongoError:
    """Return the error for a non-numeric operand of a unary numeric operator."""
    return MongoError(28765, f"{name} only supports numeric types, not {type_name(value)}")


def numeric_unary(name: str, function: Callable[[Any], Any]) -> Operator:
    """Build a unary numeric operator: nullish gives null, a non-number raises Location28765."""

    def apply(value: Any) -> Any:
        if type(value) in RANKS:
            return function(value)
        if is_nullish(value):
            return None
        raise not_numeric(name, value)

    return unary(name, apply)


# $add and $multiply: any number of operands, evaluated until one is nullish.


def _add_error(value: Any) -> MongoError:
    return MongoError(
        Code.TYPE_MISMATCH, f"$add only supports numeric or date types, not {type_name(value)}"
    )


def _add_dates(total: Any, date: DatetimeMS | None, value: Any) -> tuple[Any, DatetimeMS]:
    """Add to a sum that involves a date. From the date on, the sum is in whole milliseconds."""
    if type(value) is not DatetimeMS:
        assert date is not None
        return total, numeric.date_plus(int(date) + numeric.milliseconds(value))
    if date is not None:
        raise MongoError(16612, "only one date allowed in an $add expression")
    return total, numeric.date_plus(int(value) + numeric.milliseconds(total))


def _compile_add(spec: Any, ctx: CompileContext) -> Expr:
    operands = compile_args(spec, ctx, "$add")
    evaluates = [operand.evaluate for operand in operands]
    if len(evaluates) == 2:
        return derive(_add_two(*evaluates), operands)

    def evaluate(doc: Any, env: Env) -> Any:
        return _add_all([], evaluates, doc, env)

    return derive(evaluate, operands)


def _add_two(first: Evaluate, second: Evaluate) -> Evaluate:
    rest = (second,)

    def evaluate(doc: Any, env: Env) -> Any:
        left = first(doc, env)
        if type(left) is int:
            right = second(doc, env)
            if type(right) is int:
                total = left + right
                return total if -0x80000000 <= total <= 0x7FFFFFFF else numeric.bson_integer(total)
            if type(right) is float:
                return left + right
            return _add_all([left, right], (), doc, env)
        if type(left) is float:
            right = second(doc, env)
            if type(right) is float or type(right) is int:
                return 0.0 + left + right  # start from 0.0 like any sum, so -0.0 + -0.0 is 0.0
            return _add_all([left, right], (), doc, env)
        return _add_all([left], rest, doc, env)

    return evaluate


def _add_all(evaluated: list[Any], evaluates: Any, doc: Any, env: Env) -> Any:
    """Add the evaluated values, then the remaining operands. Stop at the first nullish one."""
    total: Any = 0
    date: DatetimeMS | None = None
    for position in range(len(evaluated) + len(evaluates)):
        if position < len(evaluated):
            value = evaluated[position]
        else:
            value = evaluates[position - len(evaluated)](doc, env)
        kind = type(value)
        if kind is DatetimeMS or (date is not None and kind in RANKS):
            total, date = _add_dates(total, date, value)
        elif kind in RANKS:
            total = numeric.add(total, value)
        elif is_nullish(value):
            return None
        else:
            remaining = evaluates[max(0, position + 1 - len(evaluated)) :]
            return null_or_raise(_add_error(value), remaining, doc, env)
    return total if date is None else date


def _compile_multiply(spec: Any, ctx: CompileContext) -> Expr:
    operands = compile_args(spec, ctx, "$multiply")
    evaluates = [operand.evaluate for operand in operands]
    if len(evaluates) == 2:
        return derive(_multiply_two(*evaluates), operands)
    return derive(partial(_multiply_all, (), evaluates), operands)


def _multiply_two(first: Evaluate, second: Evaluate) -> Evaluate:
    """Multiply two operands, with a fast path for doubles and ints."""
    rest = (second,)

    def evaluate(doc: Any, env: Env) -> Any:
        left = first(doc, env)
        if type(left) is float or type(left) is int:
            right = second(doc, env)
            if type(right) is float:
                return left * right
            if type(right) is int:
                return numeric.multiply(left, right)
            return _multiply_all((left, right), (), doc, env)
        return _multiply_all((left,), rest, doc, env)

    return evaluate


def _multiply_all(
    evaluated: tuple[Any, ...], evaluates: Iterable[Evaluate], doc: Any, env: Env
) -> Any:
    """Multiply the evaluated values, then the remaining operands. Stop at the first nullish one."""
    product = _Product()
    remaining = iter(evaluates)
    for value in evaluated:
        if type(value) not in RANKS:
            return _non_factor(value, remaining, doc, env)
        product.multiply(value)
    for operand in remaining:
        value = operand(doc, env)
        if type(value) not in RANKS:
            return _non_factor(value, remaining, doc, env)
        product.multiply(value)
    return product.result()


def _non_factor(value: Any, remaining: Iterable[Evaluate], doc: Any, env: Env) -> Any:
    if is_nullish(value):
        return None
    message = f"$multiply only supports numeric types, not {type_name(value)}"
    return null_or_raise(MongoError(Code.TYPE_MISMATCH, message), remaining, doc, env)


class _Product:
    """A running product: exact while it fits in a long, otherwise computed entirely in doubles."""

    __slots__ = ("decimal", "double", "rank", "whole")

    def __init__(self) -> None:
        self.whole = 1
        self.double = 1.0
        self.decimal: decimal.Decimal | None = None
        self.rank = numeric.INT

    def multiply(self, value: Any) -> None:
        if self.decimal is not None or type(value) is Decimal128:
            if self.decimal is None:
                is_double = self.rank == numeric.DOUBLE
                self.decimal = numeric.to_decimal(self.double if is_double else self.whole)
            self.decimal = numeric.CONTEXT.multiply(self.decimal, numeric.to_decimal(value))
            return
        self.double *= value
        if self.rank < numeric.DOUBLE:
            self.rank = max(self.rank, numeric.rank(value))
            if self.rank < numeric.DOUBLE:
                self.whole *= value
                if not numeric.fits_long(self.whole):
                    self.rank = numeric.DOUBLE

    def result(self) -> Any:
        """Return the product with its BSON numeric type."""
        if self.decimal is not None:
            return numeric.decimal128(self.decimal)
        return (
            self.double
            if self.rank == numeric.DOUBLE
            else numeric.bson_integer(self.whole, self.rank)
        )


# Operators of two operands, both evaluated.


def _subtract(left: Any, right: Any) -> Any:
    if type(left) in RANKS and type(right) in RANKS:
        return numeric.subtract(left, right)
    if is_nullish(left) or is_nullish(right):
        return None
    if type(left) is not DatetimeMS:
        raise MongoError(
            Code.TYPE_MISMATCH, f"can't $subtract {type_name(right)} from {type_name(left)}"
        )
    if type(right) is DatetimeMS:
        return _difference(int(left) - int(right))
    if type(right) in RANKS:
        return numeric.date_plus(int(left) - numeric.milliseconds(right))
    raise MongoError(Code.TYPE_MISMATCH, f"can't $subtract {type_name(right)} from Date")


def _difference(milliseconds: int) -> Int64:
    """Return a difference of dates as a long, wrapping around on overflow."""
    return Int64((milliseconds - numeric.INT64_MIN) % 2**64 + numeric.INT64_MIN)


def _divide(left: Any, right: Any) -> Any:
    if type(left) in RANKS and type(right) in RANKS:
        return numeric.divide(left, right)
    if is_nullish(left) or is_nullish(right):
        return None
    raise MongoError(
        Code.TYPE_MISMATCH,
        f"$divide only supports numeric types, not {type_name(left)} and {type_name(right)}",
    )


def _mod(left: Any, right: Any) -> Any:
    if type(left) in RANKS and type(right) in RANKS:
        return numeric.modulo(left, right)
    if is_nullish(left) or is_nullish(right):
        return None
    raise MongoError(
        16611, f"$mod only supports numeric types, not {type_name(left)} and {type_name(right)}"
    )


def _positive(number: decimal.Decimal) -> bool:
    return not number.is_nan() and number > 0


def _log(argument: Any, base: Any) -> Any:
    if is_nullish(argument) or is_nullish(base):
        return None
    if type(argument) not in RANKS:
        raise MongoError(28756, f"$log's argument must be numeric, not {type_name(argument)}")
    if type(base) not in RANKS:
        raise MongoError(28757, f"$log's base must be numeric, not {type_name(base)}")
    if type(argument) is Decimal128 or type(base) is Decimal128:
        number, decimal_base = numeric.to_decimal(argument), numeric.to_decimal(base)
        if _positive(number) and _positive(decimal_base) and decimal_base != 1:
            return numeric.decimal128(decimal_quad.logarithm(number, decimal_base))
    value, double_base = numeric.to_double(argument), numeric.to_double(base)
    if value <= 0:
        raise MongoError(
            28758, f"$log's argument must be a positive number, but is {format_double(value)}"
        )
    if double_base <= 0 or double_base == 1:
        raise MongoError(
            28759,
            "$log's base must be a positive number not equal to 1, but is "
            f"{format_double(double_base)}",
        )
    return _double_quotient(math.log(value), math.log(double_base))


def _double_quotient(left: float, right: float) -> float:
    if right == 0:
        return math.nan if left == 0 or left != left else math.copysign(math.inf, left * right)
    return left / right


def _pow(base: Any, exponent: Any) -> Any:
    if is_nullish(base) or is_nullish(exponent):
        return None
    if type(base) not in RANKS:
        raise MongoError(28762, f"$pow's base must be numeric, not {type_name(base)}")
    if type(exponent) not in RANKS:
        raise MongoError(28763, f"$pow's exponent must be numeric, not {type_name(exponent)}")
    widest = max(numeric.rank(base), numeric.rank(exponent))
    if widest == numeric.DECIMAL:
        return _pow_decimal(numeric.to_decimal(base), numeric.to_decimal(exponent))
    if base == 0 and exponent < 0:
        raise _zero_to_negative()
    if widest != numeric.DOUBLE:
        found = _pow_integer(int(base), int(exponent))
        if found is not None:
            return numeric.bson_integer(found, widest)
    return pow_double(float(base), float(exponent))


def _zero_to_negative() -> MongoError:
    return MongoError(28764, "$pow cannot take a base of 0 and a negative exponent")


def _pow_integer(base: int, exponent: int) -> int | None:
    """Return an exact integer power, or None if the result is not an integer that fits a long."""
    if base in {-1, 0, 1}:
        return base ** (exponent % 2 if base == -1 else min(exponent, 1)) if base != 1 else 1
    if not 0 <= exponent <= 63:
        return None
    found = base**exponent
    return found if numeric.fits_long(found) else None


def pow_double(base: float, exponent: float) -> float:
    """Compute a power like C's `pow`, which returns infinity or NaN instead of raising."""
    try:
        return math.pow(base, exponent)
    except OverflowError:
        odd = exponent % 2 == 1
        return -math.inf if base < 0 and odd else math.inf
    except ValueError:
        return math.inf if base == 0 else numeric.INVALID_RESULT


def _pow_decimal(base: decimal.Decimal, exponent: decimal.Decimal) -> Decimal128:
    if base.is_zero() and not exponent.is_nan() and exponent < 0:
        raise _zero_to_negative()
    if exponent.is_infinite():  # counts as an even integer
        base = base.copy_abs()
    if exponent.is_zero() or base == 1:
        return numeric.decimal128(decimal_quad.padded(decimal.Decimal(1)))
    return numeric.decimal128(decimal_quad.power(base, exponent))


# Unary numeric operators.


def _abs(value: Any) -> Any:
    kind = type(value)
    if kind is float:
        return abs(value)
    if kind is Decimal128:
        return numeric.decimal128(numeric.decimal_of(value).copy_abs())
    if value == numeric.INT64_MIN:
        raise MongoError(28680, "can't take $abs of long long min")
    return numeric.bson_integer(abs(int(value)), numeric.rank(value))


def _to_integral(rounding: str, of_double: Callable[[float], int]) -> Callable[[Any], Any]:
    """Build a function that rounds to an integer. A decimal with too many digits becomes NaN."""

    def apply(value: Any) -> Any:
        kind = type(value)
        if kind is float:
            if not math.isfinite(value):
                return value
            return math.copysign(float(of_double(value)), value)
        if kind is not Decimal128:
            return value
        return numeric.decimal128(
            numeric.decimal_of(value).quantize(decimal.Decimal(0), rounding, numeric.CONTEXT)
        )

    return apply


def _exp(value: Any) -> Any:
    if type(value) is Decimal128:
        return numeric.decimal128(decimal_quad.exp(numeric.decimal_of(value)))
    try:
        return math.exp(value)
    except OverflowError:
        return math.inf


def _sigmoid(value: Any) -> Any:
    if is_nullish(value):
        return None
    if not numeric.is_number(value):
        raise MongoError(14, not_numeric("$sigmoid", value).message)
    return _divide(1, numeric.add(1, _exp(numeric.multiply(-1, value))))


def _logarithm(
    name: str,
    code: int,
    of_double: Callable[[float], float],
    of_decimal: Callable[[decimal.Decimal], decimal.Decimal],
) -> Callable[[Any], Any]:
    def apply(value: Any) -> Any:
        if type(value) is Decimal128:
            number = numeric.decimal_of(value)
            if _positive(number):
                return numeric.decimal128(of_decimal(number))
        double = numeric.to_double(value)
        if double <= 0:
            raise MongoError(
                code, f"{name}'s argument must be a positive number, but is {format_double(double)}"
            )
        return of_double(double)

    return apply


def _sqrt(value: Any) -> Any:
    if type(value) is Decimal128:
        number = numeric.decimal_of(value)
        if not number.is_nan() and number < 0:
            raise MongoError(28714, "$sqrt's argument must be greater than or equal to 0")
        return numeric.decimal128(numeric.CONTEXT.sqrt(number))
    if value < 0:
        raise MongoError(28714, "$sqrt's argument must be greater than or equal to 0")
    return math.sqrt(value)


# $round and $trunc.


def _rounding(name: str, round_double: Callable[[float, int], float], mode: str) -> Operator:
    def compile_rounding(spec: Any, ctx: CompileContext) -> Expr:
        operands = compile_args(spec, ctx, name, 1, 2)
        number = operands[0].evaluate
        read_precision = operands[1].evaluate if len(operands) == 2 else None

        def evaluate(doc: Any, env: Env) -> Any:
            value = number(doc, env)
            if is_nullish(value):
                return None
            if type(value) not in RANKS:
                raise MongoError(
                    51081, f"{name} only supports numeric types, not {type_name(value)}"
                )
            digits = 0
            if read_precision is not None:
                precision = read_precision(doc, env)
                if is_nullish(precision):
                    return None
                digits = _precision(name, precision)
            if type(value) is float:
                return round_double(value, digits)
            if type(value) is Decimal128:
                return _round_decimal(value, digits, mode)
            return value if digits >= 0 else _round_integer(name, value, digits, mode)

        return derive(evaluate, operands)

    return Operator(compile_rounding)


def _precision(name: str, precision: Any) -> int:
    if type(precision) not in RANKS:
        raise MongoError(16004, f"can't convert from BSON type {type_name(precision)} to long")
    if type(precision) is float:
        numeric.coerce_to_long(precision)
    digits = numeric.as_int32(precision)
    if digits is None:
        raise MongoError(51082, f"precision argument to  {name} must be a integral value")
    if not -20 <= digits <= 100:
        raise MongoError(
            51083, f"cannot apply {name} with precision value {digits} value must be in [-20, 100]"
        )
    return digits


def _round_decimal(value: Decimal128, digits: int, mode: str) -> Decimal128:
    """Round a decimal to `digits` places, or to as many as its 34-digit precision allows."""
    number = numeric.decimal_of(value)
    if not number.is_finite():
        return value
    quantum = decimal.Decimal((0, (1,), -digits))
    rounded = number.quantize(quantum, mode, numeric.CONTEXT)
    if rounded.is_nan():
        quantum = decimal.Decimal((0, (1,), number.adjusted() - 33))
        rounded = number.quantize(quantum, mode, numeric.CONTEXT)
    return numeric.decimal128(rounded)


def _round_integer(name: str, value: int, digits: int, mode: str) -> int:
    rounded = int(decimal.Decimal(int(value)).quantize(decimal.Decimal((0, (1,), -digits)), mode))
    if not numeric.fits_long(rounded):
        raise MongoError(
            51080,
            f"invalid conversion from Decimal128 result in {name} resulting from arguments: "
            f"[{int(value)}, {digits}]",
        )
    return numeric.bson_integer(rounded, numeric.rank(value))


def _truncate_double(value: float, digits: int) -> float:
    if not math.isfinite(value):
        return value
    if digits == 0:
        return math.copysign(float(math.trunc(value)), value)
    number = decimal.Decimal(value)
    quantum = decimal.Decimal((0, (1,), -digits))
    return float(number.quantize(quantum, decimal.ROUND_DOWN, _EXACT))


def _round_double(value: float, digits: int) -> float:
    return round(value, digits) if math.isfinite(value) else value


def _compile_mod(spec: Any, ctx: CompileContext) -> Expr:
    return binary("$mod", older_versions.function_of("$mod", _mod, ctx.version)).compile(spec, ctx)


OPERATORS: Final[dict[str, Operator]] = {
    "$abs": numeric_unary("$abs", _abs),
    "$add": Operator(_compile_add),
    "$ceil": numeric_unary("$ceil", _to_integral(decimal.ROUND_CEILING, math.ceil)),
    "$divide": binary("$divide", _divide),
    "$exp": numeric_unary("$exp", _exp),
    "$floor": numeric_unary("$floor", _to_integral(decimal.ROUND_FLOOR, math.floor)),
    "$ln": numeric_unary("$ln", _logarithm("$ln", 28766, math.log, decimal_quad.ln)),
    "$log": binary("$log", _log),
    "$log10": numeric_unary("$log10", _logarithm("$log10", 28761, math.log10, decimal_quad.log10)),
    "$mod": Operator(_compile_mod),
    "$multiply": Operator(_compile_multiply),
    "$pow": binary("$pow", _pow),
    "$round": _rounding("$round", _round_double, decimal.ROUND_HALF_EVEN),
    "$sigmoid": replace(whole_operand(_sigmoid), api_v1=False, since=Version.V8_3),
    "$sqrt": numeric_unary("$sqrt", _sqrt),
    "$subtract": binary("$subtract", _subtract),
    "$trunc": _rounding("$trunc", _truncate_double, decimal.ROUND_DOWN),
}
