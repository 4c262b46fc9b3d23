"""Decoding of Decimal128 values into sign, coefficient and exponent.

`bson.Decimal128` exposes its 16 bytes (`bid`: little-endian binary integer decimal) and can convert
them to a `decimal.Decimal`, but slowly. Ordering and Extended JSON need only the exact integers.
"""

from __future__ import annotations

import re
from typing import Final

from bson.decimal128 import Decimal128
from msgspec import Struct

EXPONENT_BIAS: Final = 6176
COEFFICIENT_MAX: Final = 10**34 - 1
_LOW_113: Final = (1 << 113) - 1
_SIGN: Final = 1 << 127
_PLACES_MAX: Final = 6
"""A number with up to this many decimal places is never written in scientific notation."""
_FIXED_POINT: Final = re.compile(r"(-?)([0-9]{1,20})(?:\.([0-9]{1,14}))?")


class Parts(Struct, frozen=True, gc=False):
    """A decoded Decimal128. A finite value is ±coefficient · 10^exponent.

    `kind` is "finite", "infinity" or "nan". `canonical` is whether the other fields determine the
    original bits. Oversized coefficients (which count as zero), signaling NaN, signed NaN and NaN
    payloads are not canonical.
    """

    kind: str
    negative: bool
    coefficient: int
    exponent: int
    canonical: bool


def parts(value: Decimal128) -> Parts:
    """Decode a Decimal128 exactly."""
    bits = int.from_bytes(value.bid, "little")
    negative = bits >= _SIGN
    top = (bits >> 122) & 0x1F
    if top < 24:
        exponent = ((bits >> 113) & 0x3FFF) - EXPONENT_BIAS
        coefficient = bits & _LOW_113
        if coefficient <= COEFFICIENT_MAX:
            return Parts("finite", negative, coefficient, exponent, True)
        return Parts("finite", negative, 0, exponent, False)
    if top < 30:
        # The second encoding form holds only coefficients over 34 digits, which count as zero.
        exponent = ((bits >> 111) & 0x3FFF) - EXPONENT_BIAS
        return Parts("finite", negative, 0, exponent, False)
    if top == 30:
        return Parts("infinity", negative, 0, 0, bits & ((1 << 122) - 1) == 0)
    return Parts("nan", negative, 0, 0, bits == 0x7C << 120)


def finite(sign: int, coefficient: int, exponent: int) -> Decimal128:
    """Encode a finite number whose parts are in range. `sign` is 1 for a negative one."""
    bits = sign << 127 | (exponent + EXPONENT_BIAS) << 113 | coefficient
    return Decimal128(divmod(bits, 1 << 64))  # type: ignore[arg-type]  # documented, but not typed


def parse(written: str) -> Decimal128:
    """Like `Decimal128(written)`, which builds its result bit by bit."""
    if (match := _FIXED_POINT.fullmatch(written)) is None:
        return Decimal128(written)
    sign, whole, fraction = match.groups("")
    return finite(len(sign), int(whole + fraction), -len(fraction))


def exact_text(value: Decimal128) -> str:
    """Return the text that determines all bits of a value. Raises TypeError if there is none."""
    bits = int.from_bytes(value.bid, "little")
    places, coefficient = EXPONENT_BIAS - (bits >> 113 & 0x3FFF), bits & _LOW_113
    if 0 < places <= _PLACES_MAX and coefficient <= COEFFICIENT_MAX:  # as amounts of money are
        digits = str(coefficient).zfill(places + 1)
        return f"{'-' if bits >= _SIGN else ''}{digits[:-places]}.{digits[-places:]}"
    if not (number := parts(value)).canonical:
        raise TypeError("a non-canonical decimal has no exact text form")
    return text(number)


def text(number: Parts) -> str:
    """Format a number as `decimal.Decimal` does, in plain or scientific notation."""
    sign = "-" if number.negative else ""
    if number.kind == "nan":
        return "NaN"
    if number.kind == "infinity":
        return sign + "Infinity"
    digits = str(number.coefficient)
    adjusted = number.exponent + len(digits) - 1
    if number.exponent > 0 or adjusted < -6:
        if len(digits) > 1:
            digits = f"{digits[0]}.{digits[1:]}"
        return f"{sign}{digits}E{adjusted:+d}"
    if number.exponent == 0:
        return sign + digits
    point = len(digits) + number.exponent
    if point > 0:
        return f"{sign}{digits[:point]}.{digits[point:]}"
    return f"{sign}0.{'0' * -point}{digits}"
