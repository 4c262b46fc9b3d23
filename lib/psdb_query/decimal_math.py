"""Trigonometric and hyperbolic functions of decimals, accurate to Decimal128's 34 digits.

Python's `decimal` provides `exp`, `ln` and `sqrt`. The other functions are computed from series and
identities with ample guard digits. Results are not rounded; the caller rounds them to 34 digits.
Arguments must be within the range of Decimal128. NaN propagates.
"""

from __future__ import annotations

import decimal
from collections.abc import Callable
from decimal import Decimal
from functools import lru_cache
from typing import Final

_DIGITS: Final = 80
"""More than twice the result's precision, so that enough digits survive cancellation."""
_TINY: Final = -40
"""Below this decimal exponent, `f(x) = x` holds to 34 digits for the odd functions."""
_WIDE: Final = decimal.Context(prec=2 * _DIGITS, Emin=-999_999, Emax=999_999, traps=[])
_NAN: Final = Decimal("NaN")
_INFINITY: Final = Decimal("Infinity")
_ONE: Final = Decimal(1)
_TWO: Final = Decimal(2)


def _context(digits: int) -> decimal.Context:
    return decimal.Context(prec=digits, Emin=-999_999, Emax=999_999, traps=[])


@lru_cache(maxsize=8)
def pi(digits: int = _DIGITS) -> Decimal:
    """Return pi to the given number of digits, by the Gauss-Legendre algorithm."""
    context = _context(digits + 10)
    with decimal.localcontext(context):
        a, b, t, p = _ONE, 1 / _TWO.sqrt(), Decimal("0.25"), _ONE
        for _ in range((digits + 10).bit_length() + 1):
            middle = (a + b) / 2
            b = (a * b).sqrt()
            t -= p * (a - middle) ** 2
            a, p = middle, p * 2
        return (a + b) ** 2 / (4 * t)


def _is_tiny(x: Decimal) -> bool:
    return x.is_zero() or x.adjusted() < _TINY


def _reduced(x: Decimal) -> Decimal:
    """Reduce x modulo 2 pi to the range [-pi, pi] without losing precision."""
    digits = _DIGITS + max(0, x.adjusted() + 1)
    context = _context(digits + 20)
    return context.remainder_near(x, context.multiply(pi(digits + 10), _TWO))


def _taylor_series(first: Decimal, square: Decimal, start: int, sign: int) -> Decimal:
    """Sum the series first + first*square/((s+1)(s+2)) + ..., alternating if `sign` is -1."""
    total = term = first
    step = start
    while not term.is_zero() and term.adjusted() > total.adjusted() - _WIDE.prec:
        term = term * square * sign / ((step + 1) * (step + 2))
        total += term
        step += 2
    return total


def _high_precision(function: Callable[[Decimal], Decimal]) -> Callable[[Decimal], Decimal]:
    """Decorate a function to run in the high-precision context and to propagate NaN."""

    def compute(x: Decimal) -> Decimal:
        if x.is_nan():
            return _NAN
        with decimal.localcontext(_WIDE):
            return function(x)

    compute.__doc__ = function.__doc__
    return compute


@_high_precision
def sin(x: Decimal) -> Decimal:
    if x.is_infinite():
        return _NAN
    if _is_tiny(x):
        return x
    angle = _reduced(x)
    return _taylor_series(angle, angle * angle, 1, -1)


@_high_precision
def cos(x: Decimal) -> Decimal:
    if x.is_infinite():
        return _NAN
    angle = _reduced(x) if not _is_tiny(x) else Decimal(0)
    return _taylor_series(_ONE, angle * angle, 0, -1)


@_high_precision
def tan(x: Decimal) -> Decimal:
    return x if _is_tiny(x) and x.is_finite() else sin(x) / cos(x)


@_high_precision
def atan(x: Decimal) -> Decimal:
    if x.is_infinite():
        return (pi() / 2).copy_sign(x)
    if _is_tiny(x):
        return x
    if abs(x) > 1:
        return (pi(2 * _DIGITS) / 2).copy_sign(x) - atan(1 / x)
    halvings = 4
    for _ in range(halvings):
        x = x / (1 + (1 + x * x).sqrt())
    total = term = x
    square = x * x
    step = 1
    while not term.is_zero() and term.adjusted() > total.adjusted() - _WIDE.prec:
        term = -term * square
        step += 2
        total += term / step
    return total * Decimal(1 << halvings)


@_high_precision
def asin(x: Decimal) -> Decimal:
    """Inverse sine, for x in [-1, 1]."""
    if _is_tiny(x):
        return x
    if abs(x) == 1:
        return (pi() / 2).copy_sign(x)
    return atan(x / ((1 - x) * (1 + x)).sqrt())


@_high_precision
def acos(x: Decimal) -> Decimal:
    """Inverse cosine, for x in [-1, 1]."""
    if x == -1:
        return pi()
    return 2 * atan(((1 - x) / (1 + x)).sqrt())


def atan2(y: Decimal, x: Decimal) -> Decimal:
    """Return the angle of the point (x, y), treating zeros and infinities as IEEE 754 does."""
    if y.is_nan() or x.is_nan():
        return _NAN
    with decimal.localcontext(_WIDE):
        left = x.is_signed()
        if y.is_zero():
            return pi().copy_sign(y) if left else Decimal(0).copy_sign(y)
        if x.is_zero():
            return (pi() / 2).copy_sign(y)
        if y.is_infinite() and x.is_infinite():
            return (pi() * (3 if left else 1) / 4).copy_sign(y)
        angle = atan(abs(y) / abs(x)) if not x.is_infinite() else Decimal(0)
        return (pi(2 * _DIGITS) - angle if left else angle).copy_sign(y)


@_high_precision
def sinh(x: Decimal) -> Decimal:
    if _is_tiny(x) or x.is_infinite():
        return x
    if abs(x) < 1:
        return _taylor_series(x, x * x, 1, 1)
    exponential = x.exp()
    return (exponential - 1 / exponential) / 2


@_high_precision
def cosh(x: Decimal) -> Decimal:
    if x.is_infinite():
        return _INFINITY
    exponential = abs(x).exp()
    return (exponential + 1 / exponential) / 2


@_high_precision
def tanh(x: Decimal) -> Decimal:
    if _is_tiny(x):
        return x
    if x.is_infinite() or abs(x) > 100:
        return _ONE.copy_sign(x)
    return sinh(x) / cosh(x)


@_high_precision
def asinh(x: Decimal) -> Decimal:
    if _is_tiny(x) or x.is_infinite():
        return x
    size = abs(x)
    return (size + (size * size + 1).sqrt()).ln().copy_sign(x)


@_high_precision
def acosh(x: Decimal) -> Decimal:
    """Inverse hyperbolic cosine, for x >= 1."""
    return x if x.is_infinite() else (x + ((x - 1) * (x + 1)).sqrt()).ln()


@_high_precision
def atanh(x: Decimal) -> Decimal:
    """Inverse hyperbolic tangent, for x in [-1, 1]."""
    if _is_tiny(x):
        return x
    if abs(x) == 1:
        return _INFINITY.copy_sign(x)
    return ((1 + x) / (1 - x)).ln() / 2
