"""Decimals as scaled integers, for the amounts of money that decimals usually are.

Only exact results are computed here. Row code handles all that could round, and special values.
"""

from __future__ import annotations

from decimal import Decimal
from typing import Final

from msgspec import Struct

from psdb_base.encoding.decimal_bits import EXPONENT_BIAS
from psdb_base.numpy_import import np
from psdb_query.columnar.column import DECIMAL_PREFIX, INTEGERS, OTHER, Column
from psdb_query.columnar.fallback import require
from psdb_query.columnar.segments import Ints, Mask, factorize

_ENTRY: Final = np.dtype([("type", "u1"), ("low", "<i8"), ("high", "<i8")])
"""A dictionary entry of a decimal."""
_TYPE: Final = int(DECIMAL_PREFIX, 16)
_EXPONENT_SHIFT: Final = 49
_PLACES_MAX: Final = 18
_MAGNITUDE_MAX: Final = 9e18
"""Less than the largest long by more than the error of the doubles that it is compared with."""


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
            codes, first = factorize([used := values.data[rows]], len(used))
            texts = list(map(values.strings.__getitem__, used[first].tolist()))
            require(set(map(len, texts)) == {2 * _ENTRY.itemsize})
            entries = np.frombuffer(bytes.fromhex("".join(texts)), _ENTRY)
            high = entries["high"][codes]
            require((entries["type"] == _TYPE).all() and not (high % 2**_EXPONENT_SHIFT).any())
            found.is_negative[rows], found.magnitudes[rows] = high < 0, entries["low"][codes]
            found.exponents[rows] = ((high >> _EXPONENT_SHIFT) & 0x3FFF) - EXPONENT_BIAS
        # The exponents of NaN, infinity and the second encoding form are out of this range.
        require(found.exponents.min() >= -_PLACES_MAX and found.exponents.max() <= 0)
        require(found.magnitudes.min() >= 0)
        return found

    def column(self) -> Column:
        high = (self.exponents + EXPONENT_BIAS) << _EXPONENT_SHIFT
        high |= self.is_negative.astype(np.int64) << 63
        entries = np.empty(len(high), _ENTRY)
        entries["type"], entries["low"], entries["high"] = _TYPE, self.magnitudes, high
        texts = entries.tobytes().hex(" ", _ENTRY.itemsize).split()
        return Column.uniform(OTHER, np.arange(len(texts)), texts)

    def signed(self, exponents: Ints | int, magnitude_max: float = _MAGNITUDE_MAX) -> Ints:
        """Return the coefficients for exponents that are not above their own."""
        scales = 10 ** (self.exponents - exponents)
        require((self.magnitudes * scales.astype(np.float64)).max() < magnitude_max)
        return np.where(self.is_negative, -scales, scales) * self.magnitudes

    def __neg__(self) -> Scaled:
        return Scaled(~self.is_negative, self.magnitudes, self.exponents)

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
