"""Sums of decimals as scaled integers, for the amounts of money that decimals usually are."""

from __future__ import annotations

from decimal import Decimal
from typing import Final

from psdb_base.encoding.decimal_bits import EXPONENT_BIAS
from psdb_base.numpy_import import np
from psdb_query.accumulators.sums import EXACT_DIGITS
from psdb_query.columnar.column import DECIMAL_PREFIX, Column
from psdb_query.columnar.fallback import require
from psdb_query.columnar.segments import Ints

_ENTRY: Final = np.dtype([("type", "u1"), ("low", "<u8"), ("high", "<u8")])
"""A dictionary entry of a decimal."""
_EXPONENT_SHIFT: Final = 49


def decimal_sums(values: Column, owners: Ints) -> tuple[Ints, list[Decimal]]:
    """Return the groups that own some of the values, which have the tag `OTHER`, and their sums.

    A sum has the exponent of its most precise term. Its terms are so small that adding them one by
    one to a total that `is_roomy` would not round.
    """
    used, codes = np.unique(values.data, return_inverse=True)
    texts = list(map(values.strings.__getitem__, used.tolist()))
    require(all(text.startswith(DECIMAL_PREFIX) for text in texts))
    entries = np.frombuffer(bytes.fromhex("".join(texts)), _ENTRY)
    low, high = entries["low"], entries["high"].view(np.int64)
    # The exponents of NaN, infinity and the second encoding form are out of this range.
    exponents = ((high >> _EXPONENT_SHIFT) & 0x3FFF) - EXPONENT_BIAS
    require(exponents.min() >= -EXACT_DIGITS and exponents.max() <= 0)
    require(not (high & ((1 << _EXPONENT_SHIFT) - 1)).any())
    least = int(exponents.min())
    scales = 10 ** (exponents - least)
    require((low * scales.astype(np.float64)).max() * len(values) < 10**EXACT_DIGITS)
    terms = np.where(high < 0, -scales, scales) * low.astype(np.int64)
    groups, owners = np.unique(owners, return_inverse=True)
    sums, precisions = np.zeros((2, len(groups)), np.int64)
    np.add.at(sums, owners, terms[codes])
    np.minimum.at(precisions, owners, exponents[codes])
    coefficients = sums // 10 ** (precisions - least)
    pairs = zip(coefficients.tolist(), precisions.tolist(), strict=True)
    return groups, [Decimal(f"{coefficient}E{exponent}") for coefficient, exponent in pairs]
