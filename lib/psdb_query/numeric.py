"""MongoDB's arithmetic on the four numeric types, for expressions, updates and accumulators.

The result has the widest type among the operands (int, long, double, decimal). An int that
overflows becomes a long, and a long that overflows becomes a double. Decimal128 arithmetic uses 34
digits and rounds half to even. As in MongoDB, a double is converted to a decimal with exactly 15
significant digits (`1.5` becomes `1.50000000000000`).

A plain `int` beyond 32 bits counts as a long. `bool` is never a number here.
"""

from __future__ import annotations

import decimal
import math
from typing import Any, Final

from bson.datetime_ms import DatetimeMS
from bson.decimal128 import Decimal128, create_decimal128_context
from bson.int64 import Int64

from psdb_base.encoding import decimal_bits
from psdb_base.errors import Code, MongoError

INT32_MIN: Final = -0x80000000
INT32_MAX: Final = 0x7FFFFFFF
INT64_MIN: Final = -0x8000000000000000
INT64_MAX: Final = 0x7FFFFFFFFFFFFFFF

INT: Final = 0
LONG: Final = 1
DOUBLE: Final = 2
DECIMAL: Final = 3

RANKS: Final[dict[type, int]] = {int: INT, Int64: LONG, float: DOUBLE, Decimal128: DECIMAL}
"""The numeric types, ranked from narrowest to widest."""

CONTEXT: Final = create_decimal128_context()
"""The IEEE 754 decimal128 context: 34 digits, round half to even, no traps."""
INVALID_RESULT: Final = math.inf - math.inf
"""The processor's NaN for an invalid operation. On x86 it has a sign, which `$toLower` shows."""
_NAN: Final = decimal.Decimal("NaN")
_EXACT: Final = decimal.Context(prec=12_400, Emin=-6176 * 2, Emax=6145 * 2, traps=[])
"""Enough digits for any intermediate result of two decimal128 numbers."""


def is_number(value: Any) -> bool:
    """Return whether a value is an int, long, double or decimal."""
    return type(value) in RANKS


def is_finite(value: Any) -> bool:
    """Return whether a number is neither an infinity nor NaN."""
    if type(value) is Decimal128:
        return decimal_of(value).is_finite()
    return bool(value - value == 0)


def rank(value: Any) -> int:
    """Return INT, LONG, DOUBLE or DECIMAL of a number, counting a wide plain int as a long."""
    found = RANKS[type(value)]
    return LONG if found == INT and not INT32_MIN <= value <= INT32_MAX else found


def bson_integer(value: int, widest: int = INT) -> int:
    """Return a plain int if `widest` is INT and the value fits in 32 bits, otherwise an `Int64`."""
    if widest == INT and INT32_MIN <= value <= INT32_MAX:
        return int(value)
    return Int64(value)


def fits_long(value: int) -> bool:
    """Return whether an integer fits 64 bits."""
    return INT64_MIN <= value <= INT64_MAX


def from_double(value: float) -> decimal.Decimal:
    """Convert a double to a decimal of 15 significant digits."""
    if value == 0 or not math.isfinite(value):
        return decimal.Decimal(value)
    return decimal.Decimal(f"{value:.14e}")


def decimal_of(value: Decimal128) -> decimal.Decimal:
    """Convert a Decimal128 to a `Decimal`. A NaN keeps only its sign."""
    parts = decimal_bits.parts(value)
    if parts.kind == "finite":  # `to_decimal` is five times slower, and may exceed 34 digits
        return decimal.Decimal(f"{'-' * parts.negative}{parts.coefficient}E{parts.exponent}")
    number: decimal.Decimal = value.to_decimal()
    return _NAN.copy_sign(number) if number.is_nan() else number


def to_decimal(value: Any) -> decimal.Decimal:
    """Convert any number to a decimal as MongoDB coerces it."""
    kind = type(value)
    if kind is Decimal128:
        return decimal_of(value)
    return from_double(value) if kind is float else decimal.Decimal(int(value))


def to_double(value: Any) -> float:
    """Convert any number to a double; decimals beyond its range become infinite."""
    return float(decimal_of(value)) if type(value) is Decimal128 else float(value)


def decimal128(value: decimal.Decimal) -> Decimal128:
    """Round a `Decimal` to a Decimal128. A NaN keeps only its sign."""
    if value.is_nan():
        return Decimal128(_NAN.copy_sign(value))
    rounded = CONTEXT.plus(value) if value else _zero(value)
    sign, _, exponent = rounded.as_tuple()
    if isinstance(exponent, str):  # infinity
        return Decimal128(rounded)
    return decimal_bits.finite(sign, abs(int(rounded.scaleb(-exponent, _EXACT))), exponent)


def _zero(value: decimal.Decimal) -> decimal.Decimal:
    """Keep the sign of a zero, which `plus` would drop, and clamp its exponent."""
    cleared = CONTEXT.plus(value)
    return cleared.copy_sign(value)


def as_integer(value: Any) -> int | None:
    """Convert a value of any numeric type to an int, or return None if it is not integral."""
    kind = type(value)
    if kind is int or kind is Int64:
        return int(value)
    if kind is float:
        return int(value) if value.is_integer() else None
    if kind is not Decimal128:
        return None
    number = decimal_of(value)
    if not number.is_finite() or number.adjusted() > 40 or number != number.to_integral_value():
        return None
    return int(number)


def as_int32(value: Any) -> int | None:
    """Convert a number to an int, or return None unless it is integral and fits in 32 bits."""
    found = as_integer(value)
    return found if found is not None and INT32_MIN <= found <= INT32_MAX else None


def coerce_to_long(value: Any) -> int:
    """Coerce a number to a long. Doubles are truncated, and decimals rounded half to even.

    An out-of-range double raises Location31109. An out-of-range decimal becomes the smallest long,
    as a cast does on MongoDB's platforms.
    """
    kind = type(value)
    if kind is float:
        if not float(INT64_MIN) <= value < 2.0**63:
            text = "nan" if value != value else f"{value:g}"
            raise MongoError(31109, f"Can't coerce out of range value {text} to long")
        return int(value)
    if kind is Decimal128:
        number = decimal_of(value)
        if not number.is_finite() or number.adjusted() > 19:
            return INT64_MIN
        found = int(number.to_integral_value(decimal.ROUND_HALF_EVEN))
        return found if fits_long(found) else INT64_MIN
    return int(value)


def clamp_to_long(value: Any) -> int:
    """Coerce a command argument to a long, saturating at the limits.

    Doubles are truncated, decimals are rounded half to even, and NaN becomes 0.
    """
    kind = type(value)
    if kind is float:
        if math.isnan(value):
            return 0
        if math.isinf(value):
            return INT64_MAX if value > 0 else INT64_MIN
    if kind is Decimal128:
        number = decimal_of(value)
        if number.is_nan():
            return 0
        if number.is_infinite() or number.adjusted() > 19:
            return INT64_MAX if number > 0 else INT64_MIN
        value = number.to_integral_value(decimal.ROUND_HALF_EVEN)
    return min(max(int(value), INT64_MIN), INT64_MAX)


def round_to_long(value: float) -> int:
    """Round a finite double half away from zero."""
    rounded = math.trunc(value)
    if abs(value - rounded) >= 0.5:
        rounded += 1 if value > 0 else -1
    return rounded


def milliseconds(value: Any) -> int:
    """Round a number to milliseconds for date arithmetic. Raises Overflow (15) if too large."""
    kind = type(value)
    found: int | None = None
    if kind is float:
        if float(INT64_MIN) <= value < 2.0**63:
            found = round_to_long(value)
    elif kind is Decimal128:
        number = decimal_of(value)
        if number.is_finite() and number.adjusted() < 20:
            found = int(number.to_integral_value(decimal.ROUND_HALF_EVEN))
    else:
        found = int(value)
    if found is None or not fits_long(found):
        raise MongoError(Code.OVERFLOW, "date overflow")
    return found


def date_plus(milliseconds_total: int) -> DatetimeMS:
    """Convert epoch milliseconds to a date. Raises Overflow (15) beyond 64 bits."""
    if not fits_long(milliseconds_total):
        raise MongoError(Code.OVERFLOW, "date overflow")
    return DatetimeMS(milliseconds_total)


_BUILT_IN: Final = frozenset((float, int))
_INTS: Final = (int, int)
_PLAIN: Final = frozenset({(float, float), (float, int), (int, float)})
"""Pairs of types that Python's operators treat as MongoDB does."""


def _are_int32(left: int, right: int, result: int) -> bool:
    return (
        INT32_MIN <= left <= INT32_MAX
        and INT32_MIN <= right <= INT32_MAX
        and INT32_MIN <= result <= INT32_MAX
    )


def add(left: Any, right: Any) -> Any:
    kinds = (type(left), type(right))
    if kinds == _INTS:
        total = left + right
        return total if INT32_MIN <= total <= INT32_MAX else bson_integer(total)
    if kinds in _PLAIN:
        return left + right
    widest = max(rank(left), rank(right))
    if widest == DOUBLE:
        return to_double(left) + to_double(right)
    if widest == DECIMAL:
        return decimal128(CONTEXT.add(to_decimal(left), to_decimal(right)))
    total = int(left) + int(right)
    return bson_integer(total, widest) if fits_long(total) else float(left) + float(right)


def subtract(left: Any, right: Any) -> Any:
    kinds = (type(left), type(right))
    if kinds in _PLAIN or (kinds == _INTS and _are_int32(left, right, left - right)):
        return left - right
    widest = max(rank(left), rank(right))
    if widest == DOUBLE:
        return to_double(left) - to_double(right)
    if widest == DECIMAL:
        return decimal128(CONTEXT.subtract(to_decimal(left), to_decimal(right)))
    total = int(left) - int(right)
    return bson_integer(total, widest) if fits_long(total) else float(left) - float(right)


def multiply(left: Any, right: Any) -> Any:
    kinds = (type(left), type(right))
    if kinds in _PLAIN or (kinds == _INTS and _are_int32(left, right, left * right)):
        return left * right
    widest = max(rank(left), rank(right))
    if widest == DOUBLE:
        return to_double(left) * to_double(right)
    if widest == DECIMAL:
        return decimal128(CONTEXT.multiply(to_decimal(left), to_decimal(right)))
    product = int(left) * int(right)
    return bson_integer(product, widest) if fits_long(product) else float(left) * float(right)


def divide(left: Any, right: Any) -> Any:
    """Return a double quotient, or a decimal one if either operand is a decimal.

    Raises BadValue (2) for a zero divisor.
    """
    if type(left) is Decimal128 or type(right) is Decimal128:
        divisor = to_decimal(right)
        if divisor.is_zero():
            raise MongoError(Code.BAD_VALUE, "can't $divide by zero")
        return decimal128(CONTEXT.divide(to_decimal(left), divisor))
    if right == 0:
        raise MongoError(Code.BAD_VALUE, "can't $divide by zero")
    return float(left) / float(right)


def modulo(left: Any, right: Any) -> Any:
    """Return the remainder with the sign of the dividend. Raises MongoError for a zero divisor."""
    # Python's remainder has the sign of the divisor, so they agree on positive numbers.
    if type(left) in _BUILT_IN and type(right) in _BUILT_IN:
        if 0 < left <= INT32_MAX and 0 < right <= INT32_MAX:
            return left % right
    widest = max(rank(left), rank(right))
    if widest == DECIMAL:
        divisor = to_decimal(right)
        if divisor.is_zero():
            raise MongoError(5733415, "can't $mod by zero")
        return decimal128(_EXACT.remainder(to_decimal(left), divisor))
    if right == 0:
        raise MongoError(16610, "can't $mod by zero")
    if widest == DOUBLE:
        dividend = float(left)
        return INVALID_RESULT if math.isinf(dividend) else math.fmod(dividend, float(right))
    remainder = abs(int(left)) % abs(int(right))
    return bson_integer(-remainder if left < 0 else remainder, widest)
