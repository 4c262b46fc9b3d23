"""Functions of decimals rounded as MongoDB's library rounds them.

It computes them as binary numbers of 113 digits, which are then written with all 34 decimal digits
that they have, or as a plain whole number where they are one.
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
_TINIEST: Final = -6176
_NOTHING: Final = Decimal((0, (0,), _TINIEST))
_SHIFT: Final = -40
_WIDE: Final = decimal.Context(prec=60, Emin=-999_999, Emax=999_999, traps=[])


def binary(number: Decimal) -> Decimal:
    """Return the nearest number of 113 binary digits."""
    if not number or not number.is_finite():
        return number
    above, below = number.copy_abs().as_integer_ratio()
    shift = above.bit_length() - below.bit_length() - _BITS
    while True:  # at most twice
        divisor = below << shift if shift >= 0 else below
        quotient, rest = divmod(above if shift >= 0 else above << -shift, divisor)
        if quotient.bit_length() <= _BITS:
            break
        shift += 1
    quotient += 2 * rest > divisor or (2 * rest == divisor and quotient & 1)
    context = decimal.Context(prec=200, Emin=-999_999, Emax=999_999, traps=[])
    scaled = context.multiply(Decimal(quotient), context.power(Decimal(2), shift))
    return scaled.copy_sign(number)


def padded(number: Decimal) -> Decimal:
    """Write a number with 34 digits."""
    if not number or not number.is_finite():
        return number
    rounded = CONTEXT.plus(number)
    if not rounded or not rounded.is_finite():
        return rounded
    quantum = Decimal((0, (1,), max(rounded.adjusted() - _DIGITS + 1, _TINIEST)))
    return rounded.quantize(quantum, context=CONTEXT)


def written(number: Decimal) -> Decimal:
    """Round a result to binary, and write it as MongoDB does."""
    found = binary(number)
    if found and found.is_finite() and found.adjusted() < _DIGITS:
        whole = found.to_integral_value()
        if whole == found:
            return whole
    return padded(found)


def _own_zero(argument: Decimal) -> Decimal:
    return argument


def _shifted_zero(argument: Decimal) -> Decimal:
    exponent = argument.as_tuple().exponent
    assert isinstance(exponent, int)
    return Decimal((argument.is_signed(), (0,), max(exponent + _SHIFT, _TINIEST)))


def _least_zero(argument: Decimal) -> Decimal:
    return _NOTHING.copy_sign(argument)


_ZEROS: Final[dict[str, Callable[[Decimal], Decimal]]] = {
    "acos": lambda _argument: _NOTHING,
    "acosh": lambda _argument: Decimal(0),
    "asin": _shifted_zero,
    "asinh": _least_zero,
    "atan": _own_zero,
    "atan2": _least_zero,
    "atanh": _least_zero,
    "sin": _own_zero,
    "sinh": _shifted_zero,
    "tan": _shifted_zero,
    "tanh": _own_zero,
}
"""How each function writes zero, by its first argument."""
_OF_BINARY: Final = frozenset(("acos", "acosh", "asin", "asinh", "atan", "tanh"))
"""Functions whose argument is rounded to binary first; the others keep what that cuts off."""
_NEAR_ZERO: Final = -40


def function(name: str, *arguments: Decimal) -> Decimal:
    """Return a function of `decimal_math` of decimals within their domain."""
    first = arguments[0]
    given = map(binary, arguments) if name in _OF_BINARY else arguments
    found: Decimal = getattr(decimal_math, name)(*given)
    if not found:
        return _ZEROS[name](first)
    if found == 1 and name in {"cos", "cosh"} and (not first or first.adjusted() < _NEAR_ZERO):
        return padded(found)
    return written(found)


def wide(name: str, number: Decimal) -> Decimal:
    """Return `exp`, `ln` or `log10` of a number."""
    compute: Any = getattr(_WIDE, name)
    return written(compute(number))


def logarithm(number: Decimal, root: Decimal) -> Decimal:
    """Return the logarithm to any base; for 2 and 10 MongoDB's library has functions of their own.

    That of another base is a quotient of two that are rounded already.
    """
    if root == 10:
        return wide("log10", number)
    if root == 2:
        return written(_WIDE.divide(_WIDE.ln(number), _WIDE.ln(root)))
    return CONTEXT.divide(wide("ln", number), wide("ln", root))
