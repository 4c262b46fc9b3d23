"""Decimals as scaled integers, for the amounts of money that decimals usually are.

`Scaled` computes only exact results. `elementwise` passes those that are long or need rounding to
the `decimal` module, without building a `Decimal128` for each. Row code handles special values.
"""

from __future__ import annotations

from collections.abc import Callable
from decimal import Decimal
from fractions import Fraction
from itertools import repeat
from typing import Final

from msgspec import Struct

from psdb_base.encoding.decimal_bits import COEFFICIENT_MAX, EXPONENT_BIAS
from psdb_base.numpy_import import np
from psdb_base.scheduling.pausing import paced
from psdb_query.columnar.column import (
    DECIMAL_PREFIX,
    DOUBLE,
    INTEGERS,
    LONG,
    NUMBERS,
    OTHER,
    Column,
)
from psdb_query.columnar.fallback import require
from psdb_query.columnar.nested import distinct_rows, distinct_values
from psdb_query.columnar.segments import Floats, Ints, Mask, factorize
from psdb_query.numeric import CONTEXT, to_decimal

_ENTRY: Final = np.dtype([("type", "u1"), ("low", "<i8"), ("high", "<i8")])
"""A dictionary entry of a decimal."""
_TYPE: Final = int(DECIMAL_PREFIX, 16)
_EXPONENT_SHIFT: Final = 49
_EXPONENT_MAX: Final = 1000
"""No operation on two decimals within this exponent overflows or is clamped."""
_PLACES_MAX: Final = 18
_MAGNITUDE_MAX: Final = 9e18
"""Less than the largest long by more than the error of the doubles that it is compared with."""


def _decode(values: Column) -> tuple[Mask, Ints, Ints, Ints]:
    """Return the signs of decimals, the two words of their coefficients, and their exponents."""
    codes, first = factorize([values.data], len(values))
    texts = list(map(values.strings.__getitem__, values.data[first].tolist()))
    require(set(map(len, texts)) == {2 * _ENTRY.itemsize})
    entries = np.frombuffer(bytes.fromhex("".join(texts)), _ENTRY)
    require((entries["type"] == _TYPE).all())
    high = entries["high"][codes]
    exponents = ((high >> _EXPONENT_SHIFT) & 0x3FFF) - EXPONENT_BIAS
    return high < 0, high % 2**_EXPONENT_SHIFT, entries["low"][codes], exponents


def _encode(is_negative: Mask, highs: Ints | int, lows: Ints, exponents: Ints) -> Column:
    high = is_negative.astype(np.int64) << 63 | (exponents + EXPONENT_BIAS) << _EXPONENT_SHIFT
    entries = np.empty(len(high), _ENTRY)
    entries["type"], entries["low"], entries["high"] = _TYPE, lows, high | highs
    texts = entries.tobytes().hex(" ", _ENTRY.itemsize).split()
    return Column.uniform(OTHER, np.arange(len(texts)), texts)


class Scaled(Struct, frozen=True):
    """Decimals of the form `±magnitude * 10 ** exponent`. Zero has a sign too."""

    is_negative: Mask
    magnitudes: Ints
    exponents: Ints

    @staticmethod
    def of(values: Column) -> Scaled:
        """Read a column of integers and decimals."""
        require(values.kinds <= INTEGERS | {OTHER})
        found = Scaled(values.data < 0, np.abs(values.data), np.zeros(len(values), np.int64))
        if OTHER in values.kinds:
            rows = values.tags == OTHER
            is_negative, highs, lows, exponents = _decode(values.take(rows))
            require(not highs.any())
            found.is_negative[rows], found.magnitudes[rows] = is_negative, lows
            found.exponents[rows] = exponents
        # The exponents of NaN, infinity and the second encoding form are out of this range.
        require(found.exponents.min() >= -_PLACES_MAX and found.exponents.max() <= 0)
        require(found.magnitudes.min() >= 0)
        return found

    def column(self) -> Column:
        return _encode(self.is_negative, 0, self.magnitudes, self.exponents)

    def signed(self, exponents: Ints | int, magnitude_max: float = _MAGNITUDE_MAX) -> Ints:
        """Return the coefficients for exponents that are not above their own."""
        scales = 10 ** (self.exponents - exponents)
        require((self.magnitudes * scales.astype(np.float64)).max() < magnitude_max)
        return np.where(self.is_negative, -scales, scales) * self.magnitudes

    def doubles(self) -> Floats:
        """Return the nearest doubles. Both operands of the division are exact."""
        require(self.magnitudes.max() <= 2**53)
        return np.where(self.is_negative, -1.0, 1.0) * self.magnitudes / 10**-self.exponents

    def compare(self, number: Decimal) -> Ints:
        """Return -1, 0 or 1 for each value that is below, equal to or above a number."""
        require(number.is_finite())
        coefficients = self.signed(least := int(self.exponents.min()))
        whole, rest = divmod(Fraction(number) * 10**-least, 1)
        require(abs(whole) < _MAGNITUDE_MAX)
        return np.where(coefficients == whole, -int(rest > 0), (coefficients > whole) * 2 - 1)  # type: ignore[no-any-return]

    def sums(self, owners: Ints, size: int) -> Scaled:
        """Return the sums of `size` groups, each with the exponent of its most precise term."""
        totals, exponents = np.zeros((2, size), np.int64)
        np.minimum.at(exponents, owners, self.exponents)
        terms = self.signed(exponents[owners], _MAGNITUDE_MAX / int(np.bincount(owners).max()))
        np.add.at(totals, owners, terms)
        return Scaled(totals < 0, np.abs(totals), exponents)

    def __sub__(self, other: Scaled) -> Scaled:
        return self + Scaled(~other.is_negative, other.magnitudes, other.exponents)

    def __add__(self, other: Scaled) -> Scaled:
        exponents = np.minimum(self.exponents, other.exponents)
        left, right = (each.signed(exponents, _MAGNITUDE_MAX / 2) for each in (self, other))
        totals = left + right
        is_negative = (totals < 0) | (self.is_negative & other.is_negative)
        return Scaled(is_negative, np.abs(totals), exponents)

    def __mul__(self, other: Scaled) -> Scaled:
        exponents = self.exponents + other.exponents
        require(exponents.min() >= -_PLACES_MAX)
        require((self.magnitudes * other.magnitudes.astype(np.float64)).max() < _MAGNITUDE_MAX)
        is_negative = self.is_negative ^ other.is_negative
        return Scaled(is_negative, self.magnitudes * other.magnitudes, exponents)


def elementwise(operation: Callable[..., Decimal], *operands: Column) -> Column:
    """Apply an operation of `CONTEXT` to each distinct row of numbers."""
    groups, first = distinct_rows(operands, len(operands[0]))
    results = list(map(operation, *[_numbers(operand.take(first)) for operand in operands]))
    require(all(map(Decimal.is_finite, results)))
    # A product with zero keeps the exponent, which `as_tuple` would report far more slowly.
    zeros = map(CONTEXT.multiply, results, repeat(Decimal(0)))
    exponents = np.fromiter(map(Decimal.adjusted, zeros), np.int64)
    coefficients = list(map(CONTEXT.scaleb, results, (-exponents).tolist()))
    encoded = b"".join([abs(int(each)).to_bytes(16, "little") for each in paced(coefficients)])
    lows, highs = np.frombuffer(encoded, "<i8").reshape(-1, 2).T
    is_negative = np.fromiter(map(Decimal.is_signed, results), bool)
    return _encode(is_negative, highs, lows, exponents).take(groups)


def _numbers(values: Column) -> list[Decimal]:
    if values.kinds <= NUMBERS:
        groups, distinct = distinct_values(values)
        numbers = list(map(to_decimal, paced(distinct)))
    else:
        require(values.kinds == {OTHER})
        groups, first = factorize([values.data], len(values))
        is_negative, highs, lows, exponents = _decode(values.take(first))
        require(np.abs(exponents).max() <= _EXPONENT_MAX and highs.max() < COEFFICIENT_MAX >> 64)
        parts = [paced(p.tolist()) for p in (is_negative, highs, lows.view(np.uint64), exponents)]
        numbers = [
            Decimal(f"{'-' * sign}{high << 64 | low}E{exponent}")
            for sign, high, low, exponent in zip(*parts, strict=True)
        ]
    return list(map(numbers.__getitem__, groups.tolist()))


def without_decimals(values: Column) -> Column:
    """Return values in the same BSON order, in which all numbers are scaled to longs."""
    require(DOUBLE not in values.kinds)
    rows = values.has(INTEGERS | {OTHER})
    scaled, tags, data = Scaled.of(values.take(rows)), values.tags.copy(), values.data.copy()
    tags[rows], data[rows] = LONG, scaled.signed(int(scaled.exponents.min()))
    return Column(tags, data, values.strings, values.heap)


def decimal_sums(values: Column, owners: Ints) -> tuple[Ints, list[Decimal], Decimal]:
    """Return the groups that own some of the decimals, their sums, and a bound on all subtotals.

    A sum has the exponent of its most precise term, and the bound has the least exponent of all.
    """
    scaled = Scaled.of(values)
    terms = scaled.signed(least := int(scaled.exponents.min()))
    numbers, first = factorize([owners], len(owners))
    highs, lows, precisions = np.zeros((3, len(first)), np.int64)
    np.add.at(highs, numbers, terms >> 32)  # the sums of the halves cannot overflow
    np.add.at(lows, numbers, terms & 0xFFFFFFFF)
    np.minimum.at(precisions, numbers, scaled.exponents)
    parts = zip(highs.tolist(), lows.tolist(), precisions.tolist(), strict=True)
    sums = [
        Decimal(f"{((high << 32) + low) // 10 ** (exponent - least)}E{exponent}")
        for high, low, exponent in parts
    ]
    return owners[first], sums, Decimal(f"{int(np.abs(terms).max()) * len(terms)}E{least}")
