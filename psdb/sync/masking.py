"""Format-preserving masking for `psdb sync --mask`.

Masking is a keyed permutation of BSON values: equal values stay equal, so references between
documents hold, and different values stay different, so unique indexes hold. A value keeps its BSON
type and its format, such as the length and punctuation of a string or the magnitude of a number.
Booleans, null, MinKey, MaxKey, NaN and infinities are not changed.

The permutation is a Feistel network with cycle walking. Like any deterministic pseudonym, a masked
value reveals its format and its frequency, and in a small domain it can map to itself.
"""

from __future__ import annotations

import hashlib
import math
import string
import unicodedata
from collections.abc import Callable
from decimal import Decimal
from fractions import Fraction
from functools import cache
from typing import Any, Final

from bson import Binary, Code, DatetimeMS, Decimal128, ObjectId, Regex, Timestamp

from psdb_base.documents.values import DBPointer, RawRegex, Symbol
from psdb_base.encoding import bson_codec, decimal_bits

_ROUNDS: Final = 10
_TRIAL_KEYS: Final = 8
_CHUNK: Final = 64
"""Strings and binary data are permuted in chunks of this length, to keep the cost linear."""
_DAY_MS: Final = 86_400_000
_DATE_WINDOW_MS: Final = 256 * _DAY_MS
_INT32: Final = range(-(2**31), 2**31)
_INT64: Final = range(-(2**63), 2**63)


class Masker:
    def __init__(self, key: bytes) -> None:
        self._key = key

    def mask(self, value: Any) -> Any:
        """Return the pseudonym of a value as `bson_codec` decodes it. Field names are kept."""
        match value:
            case dict():
                return {name: self.mask(inner) for name, inner in value.items()}
            case list():
                return [self.mask(inner) for inner in value]
            case bool():
                return value
            case int():
                return type(value)(self._number(Fraction(value)))
            case float() if math.isfinite(value):
                return float(self._number(Fraction(value)))
            case Decimal128() if (decimal := value.to_decimal()).is_finite():
                return _to_decimal(self._number(Fraction(decimal)), like=value)
            case Code():
                return Code(self._text(value), self.mask(value.scope))
            case str():
                return self._text(value)
            case Binary():
                return Binary(self._bytes(value), value.subtype)
            case bytes():
                return self._bytes(value)
            case ObjectId():
                return ObjectId(self._bytes(value.binary))
            case DatetimeMS():
                return DatetimeMS(self._date(int(value)))
            case Timestamp() if value.time or value.inc:
                bits = self._permute(value.time << 32 | value.inc, range(1, 2**64), b"timestamp")
                return Timestamp(*divmod(bits, 2**32))
            case Regex():
                return Regex(self._text(value.pattern), value.flags)
            case RawRegex() | Symbol() | DBPointer():
                return self._deprecated(value)
        return value

    def _deprecated(self, value: RawRegex | Symbol | DBPointer) -> Any:
        first, *rest = (getattr(value, name) for name in value.__struct_fields__)
        if isinstance(value, RawRegex):  # the options are not data
            return RawRegex(self.mask(first), *rest)
        return type(value)(*map(self.mask, (first, *rest)))

    def _text(self, text: str) -> str:
        """Replace each letter and digit by another of the same script and case.

        The case of ASCII letters does not affect the permutation, so strings that a
        case-insensitive index considers equal or different remain so.
        """
        masked, prefix = [], hashlib.blake2b(b"text")
        for start in range(0, len(text), _CHUNK):
            chunk = text[start : start + _CHUNK]
            alphabets = [_alphabet(character) for character in chunk]
            number, size = 0, 1
            for character, alphabet in zip(chunk, alphabets, strict=True):
                number = number * len(alphabet) + alphabet.index(character)
                size *= len(alphabet)
            prefix.update("".join(alphabet[0] for alphabet in alphabets).lower().encode())
            tweak = prefix.digest()
            prefix.update(b"%x" % number)
            number = self._permute(number, range(size), tweak)
            characters = []
            for alphabet in reversed(alphabets):
                number, position = divmod(number, len(alphabet))
                characters.append(alphabet[position])
            masked += characters[::-1]
        return "".join(masked)

    def _bytes(self, data: bytes) -> bytes:
        masked, prefix = [], hashlib.blake2b(b"bytes")
        for start in range(0, len(data), _CHUNK):
            chunk = data[start : start + _CHUNK]
            number = self._permute(int.from_bytes(chunk), range(256 ** len(chunk)), prefix.digest())
            masked.append(number.to_bytes(len(chunk)))
            prefix.update(chunk)
        return b"".join(masked)

    def _date(self, ms: int) -> int:
        """Move a date within its 256-day window. Whole days and whole seconds remain whole."""

        def precision(date: int) -> int:
            return next(unit for unit in (_DAY_MS, 1000, 1) if date % unit == 0)

        start, unit = ms - ms % _DATE_WINDOW_MS, precision(ms)
        window = range(start, start + _DATE_WINDOW_MS, unit)
        return self._permute(
            ms, window, b"date", lambda date: date in _INT64 and precision(date) == unit
        )

    def _number(self, value: Fraction) -> Fraction:
        """Permute a number among those that exactly the same BSON types can represent.

        The result depends only on the numeric value, so 7, `NumberLong(7)` and 7.0 remain equal,
        and it always fits the original type.
        """
        types = _exact_types(value)
        scale: Fraction
        if "long" in types and (abs(value) <= 2**53 or "double" not in types):
            scale, domain = Fraction(1), _same_digits(abs(int(value)))
            if value >= 0 and domain.start == 1:
                domain = range(10)
        elif "double" in types:  # an odd number times a power of two
            numerator = abs(value.numerator)
            scale = Fraction(numerator & -numerator, value.denominator)
            bits = int(abs(value) / scale).bit_length()
            domain = range(2 ** (bits - 1) | 1, 2**bits, 2)
        else:  # a number that does not end in 0 times a power of ten
            coefficient, exponent = _decimal_parts(value)
            scale, domain = Fraction(10) ** exponent, _same_digits(coefficient)
        if value < 0:
            scale = -scale

        def is_similar(candidate: int) -> bool:
            number = candidate * scale
            return (
                _exact_types(number) == types
                and (abs(number) <= 2**53) == (abs(value) <= 2**53)
                and (types != {"decimal"} or candidate % 10 != 0)
            )

        tweak = b"number %x/%x" % scale.as_integer_ratio()
        return self._permute(int(value / scale), domain, tweak, is_similar) * scale

    def _permute(
        self, value: int, domain: range, tweak: bytes, accept: Callable[[int], bool] | None = None
    ) -> int:
        """Apply a keyed permutation of the members of `domain` that `accept` is true for."""
        size = -((domain.start - domain.stop) // domain.step)  # `len` is limited to 63 bits
        half = ((size - 1).bit_length() + 1) // 2
        mask = (1 << half) - 1
        seed = hashlib.shake_128(self._key + b"%x %x " % (domain.start, domain.stop) + tweak)
        position = domain.index(value)
        while True:  # this ends at the latest when the cycle returns to `value`
            left, right = position >> half, position & mask
            for round_number in range(_ROUNDS):
                digest = seed.copy()
                digest.update(b" %d %x" % (round_number, right))
                left, right = right, left ^ int.from_bytes(digest.digest(half // 8 + 1)) & mask
            position = left << half | right
            if position < size and (accept is None or accept(domain[position])):
                return domain[position]


def is_maskable(value: Any) -> bool:
    """Return whether masking can change a value. One key can map a digit to itself by chance."""
    original = bson_codec.encode({"": value})
    masked = (Masker(bytes([key])).mask(value) for key in range(_TRIAL_KEYS))
    return any(bson_codec.encode({"": one}) != original for one in masked)


@cache
def _alphabet(character: str) -> str:
    """Return the characters that can replace a character."""
    for alphabet in (string.digits, string.ascii_lowercase, string.ascii_uppercase):
        if character in alphabet:
            return alphabet
    if not character.isalnum():
        return character
    start, category = ord(character) & ~0x7F, unicodedata.category(character)
    block = map(chr, range(start, start + 0x80))
    return "".join(c for c in block if c.isalnum() and unicodedata.category(c) == category)


def _same_digits(number: int) -> range:
    digits = len(str(number))
    return range(10 ** (digits - 1), 10**digits)


def _exact_types(value: Fraction) -> set[str]:
    """Return the BSON types that can represent a number exactly."""
    types = set()
    if value.denominator == 1:
        limits = {"int": _INT32, "long": _INT64}
        types = {name for name, limit in limits.items() if value.numerator in limit}
    if abs(value) < 2**1024 - 2**970 and float(value) == value:
        types.add("double")
    if _decimal_parts(value)[0] <= decimal_bits.COEFFICIENT_MAX:
        types.add("decimal")
    return types


def _decimal_parts(value: Fraction) -> tuple[int, int]:
    """Return the smallest coefficient, and its exponent, of a number's magnitude in base ten."""
    places = value.denominator.bit_length() - 1  # enough, as its only factors are 2 and 5
    coefficient, exponent = abs(value.numerator) * 10**places // value.denominator, -places
    while coefficient and coefficient % 10 == 0:
        coefficient, exponent = coefficient // 10, exponent + 1
    return coefficient, exponent


def _to_decimal(value: Fraction, like: Decimal128) -> Decimal128:
    """Convert a number, with as many decimal places as `like` if it fits."""
    exponent = decimal_bits.parts(like).exponent
    scaled = abs(value) / Fraction(10) ** exponent
    coefficient = scaled.numerator
    if scaled.denominator != 1 or coefficient > decimal_bits.COEFFICIENT_MAX:
        coefficient, exponent = _decimal_parts(value)
    return Decimal128(Decimal(f"{'-' if value < 0 else ''}{coefficient}E{exponent}"))
