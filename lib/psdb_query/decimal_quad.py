"""Transcendental functions of decimals, rounded to match MongoDB digit for digit.

MongoDB's decimal library computes them in quadruple precision (a 113-bit binary significand). It
represents the result with all 34 decimal digits, or as a plain integer if the result is one.
"""

from __future__ import annotations

import decimal
from collections.abc import Callable
from decimal import Decimal
from typing import Any, Final

from psdb_query import decimal_math
from psdb_query.numeric import CONTEXT

_BITS: Final = 113
_DIGITS: Final = 34
_EXPONENT_MIN: Final = -6176
_MIN_EXPONENT_ZERO: Final = Decimal((0, (0,), _EXPONENT_MIN))
_SHIFT: Final = -40
_WIDE: Final = decimal.Context(prec=60, Emin=-999_999, Emax=999_999, traps=[])


def round_to_quad(number: Decimal) -> Decimal:
    """Round a number to the nearest value with a 113-bit significand."""
    if not number or not number.is_finite():
        return number
    numerator, denominator = number.copy_abs().as_integer_ratio()
    shift = numerator.bit_length() - denominator.bit_length() - _BITS
    while True:  # at most twice
        divisor = denominator << shift if shift >= 0 else denominator
        quotient, remainder = divmod(numerator if shift >= 0 else numerator << -shift, divisor)
        if quotient.bit_length() <= _BITS:
            break
        shift += 1
    quotient += 2 * remainder > divisor or (2 * remainder == divisor and quotient & 1)
    context = decimal.Context(prec=200, Emin=-999_999, Emax=999_999, traps=[])
    scaled = context.multiply(Decimal(quotient), context.power(Decimal(2), shift))
    return scaled.copy_sign(number)


def padded(number: Decimal) -> Decimal:
    """Round a number to 34 digits, padding with trailing zeros."""
    if not number or not number.is_finite():
        return number
    rounded = CONTEXT.plus(number)
    if not rounded or not rounded.is_finite():
        return rounded
    quantum = Decimal((0, (1,), max(rounded.adjusted() - _DIGITS + 1, _EXPONENT_MIN)))
    return rounded.quantize(quantum, context=CONTEXT)


def to_result(number: Decimal) -> Decimal:
    """Round a result to quadruple precision and give it MongoDB's decimal representation."""
    result = round_to_quad(number)
    if result and result.is_finite() and result.adjusted() < _DIGITS:
        integral = result.to_integral_value()
        if integral == result:
            return integral
    return padded(result)


def _same_zero(argument: Decimal) -> Decimal:
    return argument


def _shifted_zero(argument: Decimal) -> Decimal:
    exponent = argument.as_tuple().exponent
    assert isinstance(exponent, int)
    return Decimal((argument.is_signed(), (0,), max(exponent + _SHIFT, _EXPONENT_MIN)))


def _min_exponent_zero(argument: Decimal) -> Decimal:
    return _MIN_EXPONENT_ZERO.copy_sign(argument)


_ZEROS: Final[dict[str, Callable[[Decimal], Decimal]]] = {
    "acos": lambda _argument: _MIN_EXPONENT_ZERO,
    "acosh": lambda _argument: Decimal(0),
    "asin": _shifted_zero,
    "asinh": _min_exponent_zero,
    "atan": _same_zero,
    "atan2": _min_exponent_zero,
    "atanh": _min_exponent_zero,
    "sin": _same_zero,
    "sinh": _shifted_zero,
    "tan": _shifted_zero,
    "tanh": _same_zero,
}
"""The representation of a zero result for each function, given its first argument."""
_ROUNDS_ARGUMENT: Final = frozenset(("acos", "acosh", "asin", "asinh", "atan", "tanh"))
"""Functions that first round their argument to quadruple precision; the others keep it exact."""
_NEAR_ZERO: Final = -40


def function(name: str, *arguments: Decimal) -> Decimal:
    """Apply the named function of `decimal_math` to arguments within its domain."""
    first = arguments[0]
    inputs = map(round_to_quad, arguments) if name in _ROUNDS_ARGUMENT else arguments
    result: Decimal = getattr(decimal_math, name)(*inputs)
    if not result:
        return _ZEROS[name](first)
    if result == 1 and name in {"cos", "cosh"} and (not first or first.adjusted() < _NEAR_ZERO):
        return padded(result)
    return to_result(result)


def exp_or_log(name: str, number: Decimal) -> Decimal:
    """Return `exp`, `ln` or `log10` of a number."""
    compute: Any = getattr(_WIDE, name)
    return to_result(compute(number))


def logarithm(number: Decimal, base: Decimal) -> Decimal:
    """Return the logarithm to any base.

    MongoDB's library has dedicated functions for bases 2 and 10. For other bases it divides two
    logarithms that are already rounded.
    """
    if base == 10:
        return exp_or_log("log10", number)
    if base == 2:
        return to_result(_WIDE.divide(_WIDE.ln(number), _WIDE.ln(base)))
    return CONTEXT.divide(exp_or_log("ln", number), exp_or_log("ln", base))
