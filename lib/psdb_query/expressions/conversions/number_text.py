"""Parsing and formatting of numbers for `$convert`.

Parsing raises `NumberSyntaxError` with MongoDB's message. Doubles may be hexadecimal, in the syntax
of C's `strtod`.
"""

from __future__ import annotations

import decimal
import math
import re
from typing import Final

from bson.decimal128 import Decimal128

from psdb_base.encoding import decimal_bits
from psdb_query import numeric

BASES: Final = {2: "b", 8: "o", 10: "d", 16: "X"}
"""The supported bases of integers, with their format codes."""
_INTEGERS: Final = {
    2: re.compile(r"[+-]?[01]+"),
    8: re.compile(r"[+-]?[0-7]+"),
    10: re.compile(r"[+-]?[0-9]+"),
    16: re.compile(r"[+-]?(?:0[xX])?[0-9a-fA-F]+"),
}
_REAL: Final = re.compile(
    r"[+-]?(?:(?:[0-9]+\.?[0-9]*|\.[0-9]+)(?:e[+-]?[0-9]+)?|inf(?:inity)?|nan)",
    re.ASCII | re.IGNORECASE,
)
_HEXADECIMAL: Final = re.compile(
    r"[+-]?0x(?:[0-9a-f]+\.?[0-9a-f]*|\.[0-9a-f]+)(?:p[+-]?[0-9]+)?", re.ASCII | re.IGNORECASE
)
_SPACES: Final = " \t\n\r\v\f"
_LONG_DIGITS_MAX: Final = 64
"""The maximum number of digits in a 64-bit integer, in any base."""


_TRUNCATING_CONTEXT: Final = decimal.Context(
    prec=34, rounding=decimal.ROUND_DOWN, Emin=-6143, Emax=999_999, traps=[]
)


class NumberSyntaxError(ValueError):
    """A failure to parse a number, with MongoDB's message."""


def read_integer(text: str, minimum: int, maximum: int, base: int = 10) -> int:
    """Parse an integer within inclusive bounds, in one of the `BASES`."""
    match = _INTEGERS[base].match(text)
    if match is None and text.strip("+-") == "":
        raise NumberSyntaxError("No digits")
    if match is None or match.end() < len(text):
        raise NumberSyntaxError("Did not consume whole string.")
    digits = text.lower().lstrip("+-0x") or "0"
    if len(digits) > _LONG_DIGITS_MAX:
        raise NumberSyntaxError("Overflow")
    number = -int(digits, base) if text[0] == "-" else int(digits, base)
    if not minimum <= number <= maximum:
        raise NumberSyntaxError("Overflow")
    return number


def read_double(text: str) -> float:
    """Parse a double. Values that overflow or underflow to zero are out of range."""
    _reject_blank(text)
    if _REAL.fullmatch(text) is None:
        if _HEXADECIMAL.fullmatch(text) is None:
            prefix = _REAL.match(text) or _HEXADECIMAL.match(text)
            raise NumberSyntaxError(
                "Did not consume whole string." if prefix else "Did not consume any digits"
            )
        return _read_hexadecimal(text)
    value = float(text)
    tiny = value == 0 and _has_nonzero_digit(text)
    if tiny or (math.isinf(value) and not _is_non_finite(text)):
        raise NumberSyntaxError("Out of range")
    return value


def _read_hexadecimal(text: str) -> float:
    try:
        value = float.fromhex(text)
    except OverflowError:
        raise NumberSyntaxError("Out of range") from None
    digits = text.lower().partition("x")[2].partition("p")[0]
    if value == 0 and re.search("[1-9a-f]", digits):
        raise NumberSyntaxError("Out of range")
    return value


def read_decimal(text: str) -> Decimal128:
    """Parse a decimal, truncating it to 34 digits."""
    if not text:
        raise NumberSyntaxError("Empty string")
    if _REAL.fullmatch(text) is None:
        raise NumberSyntaxError("Failed to parse string to decimal")
    number = _TRUNCATING_CONTEXT.create_decimal(text)
    if number and number.adjusted() > numeric.CONTEXT.Emax:
        raise NumberSyntaxError("Conversion from string to decimal would overflow")
    if not number and _has_nonzero_digit(text):
        raise NumberSyntaxError("Conversion from string to decimal would underflow")
    return numeric.decimal128(number)


def _is_non_finite(text: str) -> bool:
    """Return whether a valid number literal is `Infinity` or `NaN`."""
    return "n" in text.lower()


def _has_nonzero_digit(text: str) -> bool:
    mantissa = re.split("[eE]", text, maxsplit=1)[0]
    return re.search("[1-9]", mantissa) is not None


def _reject_blank(text: str) -> None:
    if not text:
        raise NumberSyntaxError("Empty string")
    if text[0] in _SPACES:
        raise NumberSyntaxError("Leading whitespace")


def double_text(value: float) -> str:
    """Return the shortest round-tripping form of a double, without a trailing `.0`."""
    if math.isfinite(value):
        return repr(value).removesuffix(".0")
    if math.isnan(value):
        return "NaN"
    return "Infinity" if value > 0 else "-Infinity"


def decimal_text(value: Decimal128) -> str:
    """Format a decimal with all its digits. Every kind of NaN is `NaN`."""
    return decimal_bits.text(decimal_bits.parts(value))
