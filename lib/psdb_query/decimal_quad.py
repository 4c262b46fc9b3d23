"""Transcendental functions of decimals, rounded to match MongoDB digit for digit.

MongoDB uses Intel's decimal floating-point library, which computes them in quadruple precision (a
113-bit binary significand), with a few steps in decimal arithmetic. The functions here follow that
library's methods and round after the same steps, as far as comparison with MongoDB's results has
confirmed them. A result has all 34 decimal digits, unless it is an integer.
"""

from __future__ import annotations

import decimal
from collections.abc import Callable
from decimal import Decimal
from typing import Final

from psdb_query import decimal_math
from psdb_query.numeric import CONTEXT

_BITS: Final = 113
_DIGITS: Final = 34
_EXPONENT_MIN: Final = -6176
_MIN_EXPONENT_ZERO: Final = Decimal((0, (0,), _EXPONENT_MIN))
_SHIFT: Final = -40
_WIDE: Final = decimal.Context(prec=100, Emin=-999_999, Emax=999_999, traps=[])
_LOGARITHMS: Final = decimal.Context(prec=60, Emin=-999_999, Emax=999_999, traps=[])
"""For `exp` and `ln`, whose cost grows quickly with the precision."""
_HALF: Final = Decimal("0.5")
_NEAR_ZERO: Final = -40
"""Below this decimal exponent, `f(x) = x` holds to 34 digits for the odd functions."""
_EXP_ARGUMENT_MAX: Final = 15_000
"""Beyond this, the exponential function overflows or underflows a decimal."""
_STEEP: Final = Decimal("0.7")
"""Beyond this, `asin` and `acos` are computed from each other."""
_NEAR_ONE: Final = Decimal("1.03125")
"""Up to this, `acosh` is computed from `asinh`."""
_POWER_QUANTUM: Final = Decimal("1E-28")
"""A power is the exponential of a logarithm cut here, with a linear correction for the rest."""
_CORRECTION_MAX: Final = Decimal("1E-17")
"""Beyond this, a linear correction is not accurate to 34 digits."""
_HYPERBOLIC_SUM_MAX: Final = 64
"""Beyond this, `sinh` and `cosh` are half of the exponential function."""


def _quad(number: Decimal, *, truncate: bool = False) -> Decimal:
    """Round a number to a 113-bit significand: to the nearest value, or else toward zero."""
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
    if not truncate:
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


def _result(number: Decimal) -> Decimal:
    """Round a result to quadruple precision and give it MongoDB's decimal representation."""
    result = _quad(number) or Decimal(0).copy_sign(number)
    if result and result.is_finite() and result.adjusted() < _DIGITS:
        integral = result.to_integral_value()
        if integral == result:
            return integral
    return padded(result)


# The functions below take finite arguments that are not near zero, and run in the `_WIDE` context.


def _exp(x: Decimal, divisor: int = 1) -> Decimal:
    if abs(x) > _EXP_ARGUMENT_MAX:
        return Decimal("Infinity") if x > 0 else _MIN_EXPONENT_ZERO
    high = _quad(x, truncate=True)
    value = _quad(_LOGARITHMS.exp(high))
    return _result((value + _quad(_quad(x - high) * value)) / divisor)


def _power_of_two(x: Decimal) -> Decimal:
    high = _quad(x, truncate=True)
    value = _quad(_LOGARITHMS.power(2, high))
    return _result(value + _quad(_quad(_quad(x - high) * _quad(_LOGARITHMS.ln(2))) * value))


def _ln(x: Decimal) -> Decimal:
    rounded = _quad(x)
    logarithm = _quad(_LOGARITHMS.ln(rounded))
    distance = _quad(rounded - 1)
    if abs(distance) >= _HALF:
        return logarithm
    # Near 1, the error of the conversion would dominate the result.
    error = _quad(distance - _quad(CONTEXT.subtract(x, 1)))
    return _quad(logarithm - _quad(error / rounded))


def _log10(x: Decimal) -> Decimal:
    return _result(_ln(x) * _quad(1 / _LOGARITHMS.ln(10)))


def _quadrant(x: Decimal) -> tuple[int, Decimal]:
    """Return the nearest multiple of pi/2, and the remaining angle."""
    digits = _WIDE.prec + max(0, x.adjusted())
    with decimal.localcontext(_WIDE, prec=digits):
        right_angle = decimal_math.pi(digits) / 2
        multiple = x / right_angle
        nearest = multiple.to_integral_value()
        fraction = multiple - nearest
    return int(nearest), _quad(_quad(fraction, truncate=True) * _quad(+right_angle))


def _sin(x: Decimal, quarter_turns: int = 0) -> Decimal:
    quadrant, angle = _quadrant(x)
    quadrant += quarter_turns
    value = decimal_math.cos(angle) if quadrant & 1 else decimal_math.sin(angle)
    return _result(-value if quadrant & 2 else value)


def _tan(x: Decimal) -> Decimal:
    quadrant, angle = _quadrant(x)
    value = _quad(decimal_math.tan(angle))
    return _result(-1 / value if quadrant & 1 else value)


def _complement(x: Decimal) -> Decimal:
    """Return the square root of `1 - x * x`."""
    return _quad(_quad(CONTEXT.fma(-x, x, 1)).sqrt())


def _asin(x: Decimal) -> Decimal:
    if abs(x) <= _STEEP:
        return _result(decimal_math.asin(_quad(x)))
    return _result(decimal_math.acos(_complement(x))).copy_sign(x)


def _acos(x: Decimal) -> Decimal:
    if abs(x) <= _STEEP:
        return _result(decimal_math.acos(_quad(x)))
    angle = _quad(decimal_math.asin(_complement(x)))
    return _result(angle if x > 0 else decimal_math.pi() - angle)


def _atan2(y: Decimal, x: Decimal) -> Decimal:
    angle = _result(decimal_math.atan(_quad(abs(CONTEXT.divide(y, x)))))
    return (CONTEXT.subtract(padded(decimal_math.pi()), angle) if x < 0 else angle).copy_sign(y)


def _half_exponentials(x: Decimal, sign: int) -> Decimal:
    """Return `(exp(x) + sign * exp(-x)) / 2`, for x above 1."""
    if x > _HYPERBOLIC_SUM_MAX:
        return _exp(x, divisor=2)
    value = _exp(x)
    return CONTEXT.fma(value, _HALF, sign * CONTEXT.divide(_HALF, value))


def _sinh(x: Decimal) -> Decimal:
    if abs(x) <= 1:
        return _result(decimal_math.sinh(_quad(x)))
    return _half_exponentials(abs(x), -1).copy_sign(x)


def _cosh(x: Decimal) -> Decimal:
    return _result(decimal_math.cosh(_quad(x))) if abs(x) <= 1 else _half_exponentials(abs(x), 1)


def _acosh(x: Decimal) -> Decimal:
    if x > _NEAR_ONE:
        return _result(decimal_math.acosh(_quad(x)))
    return _result(decimal_math.asinh(_quad(_quad(CONTEXT.fma(x, x, -1)).sqrt())))


def _atanh(x: Decimal) -> Decimal:
    ratio = CONTEXT.multiply(2, CONTEXT.divide(abs(x), CONTEXT.subtract(1, abs(x))))
    return _result((1 + _quad(ratio)).ln() / 2).copy_sign(x)


def _in_one_step(function: Callable[[Decimal], Decimal]) -> Callable[[Decimal], Decimal]:
    return lambda x: _result(function(_quad(x)))


_FUNCTIONS: Final[dict[str, Callable[..., Decimal]]] = {
    "acos": _acos,
    "acosh": _acosh,
    "asin": _asin,
    "asinh": _in_one_step(decimal_math.asinh),
    "atan": _in_one_step(decimal_math.atan),
    "atan2": _atan2,
    "atanh": _atanh,
    "cos": lambda x: _sin(x, quarter_turns=1),
    "cosh": _cosh,
    "sin": _sin,
    "sinh": _sinh,
    "tan": _tan,
    "tanh": _in_one_step(decimal_math.tanh),
}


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


def _is_ordinary(number: Decimal) -> bool:
    return bool(number) and number.is_finite() and number.adjusted() >= _NEAR_ZERO


def function(name: str, *arguments: Decimal) -> Decimal:
    """Apply the named function of `decimal_math` to arguments within its domain."""
    first = arguments[0]
    if all(map(_is_ordinary, arguments)):
        with decimal.localcontext(_WIDE):
            result = _FUNCTIONS[name](*arguments)
    else:
        exact: Decimal = getattr(decimal_math, name)(*arguments)
        result = padded(exact) if name in {"cos", "cosh"} else _result(exact)
    return result or _ZEROS[name](first)


def exp(number: Decimal) -> Decimal:
    with decimal.localcontext(_WIDE):
        return _exp(number) if number.is_finite() else number.exp()


def ln(number: Decimal) -> Decimal:
    """Return the natural logarithm of a positive number."""
    with decimal.localcontext(_WIDE):
        return _result(_ln(number))


def log10(number: Decimal) -> Decimal:
    """Return the common logarithm of a positive number."""
    with decimal.localcontext(_WIDE):
        return _log10(number)


def logarithm(number: Decimal, base: Decimal) -> Decimal:
    """Return the logarithm to any base, as the quotient of two rounded logarithms."""
    return CONTEXT.divide(ln(number), ln(base))


def power(base: Decimal, exponent: Decimal) -> Decimal:
    """Return a power whose exponent is not zero."""
    rounded = CONTEXT.power(base, exponent)
    if not rounded:
        return _MIN_EXPONENT_ZERO
    if not (rounded.is_finite() and exponent.is_finite()) or base == -1:
        return padded(rounded)
    with decimal.localcontext(_WIDE):
        if base == 2:
            return padded(_power_of_two(exponent))
        if base == 10:
            whole = exponent.to_integral_value()
            return padded(
                _result(_LOGARITHMS.power(10, _quad(exponent - whole))).scaleb(int(whole))
            )
        natural = _LOGARITHMS.ln(abs(base))
        high = CONTEXT.multiply(exponent, natural.quantize(_POWER_QUANTUM, decimal.ROUND_DOWN))
        low = CONTEXT.plus(exponent * natural - high)
        value = _exp(high)
    if abs(low) > _CORRECTION_MAX or not value.is_finite():
        return padded(rounded)
    return padded(CONTEXT.fma(value, low, value)).copy_sign(rounded)
