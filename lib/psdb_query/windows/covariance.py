"""`$covariancePop` and `$covarianceSamp`, by an online algorithm that supports removal."""

from __future__ import annotations

import decimal
from typing import Any

from bson.decimal128 import Decimal128

from psdb_query import numeric
from psdb_query.windows.sliding import AvgWindow, DoubleDouble, WindowState


def _is_pair(value: Any) -> bool:
    return (
        type(value) is list
        and len(value) == 2
        and type(value[0]) in numeric.RANKS
        and type(value[1]) in numeric.RANKS
    )


def _non_finite_term(pair: list[Any]) -> Any:
    """Return the contribution of a pair with an infinity or NaN, or None if it is finite."""
    if numeric.is_finite(pair[0]) and numeric.is_finite(pair[1]):
        return None
    found = [numeric.to_double(value) for value in pair]
    infinite = [value for value in found if value - value != 0 and value == value]
    is_nan = any(value != value for value in found) or len(dict.fromkeys(infinite)) > 1
    if is_nan:
        return float("nan")
    return Decimal128(str(infinite[0])) if Decimal128 in map(type, pair) else infinite[0]


class _ProductSum:
    """The sum of the products of deviations.

    Unlike in `SumWindow`, the terms that are removed are not the ones that were added, and may have
    another type. The decimal part therefore still counts when `_decimal_terms` is back at zero.
    """

    __slots__ = ("_decimal_terms", "_decimals", "_doubles")

    def __init__(self) -> None:
        self._decimal_terms = 0
        self._decimals = decimal.Decimal(0)
        self._doubles = DoubleDouble()

    def add(self, term: Any, sign: int = 1) -> None:
        """Add a term, or subtract it if `sign` is -1."""
        if type(term) is Decimal128:
            self._decimal_terms += sign
        if type(term) is Decimal128 and numeric.is_finite(term):
            operation = numeric.CONTEXT.add if sign > 0 else numeric.CONTEXT.subtract
            self._decimals = operation(self._decimals, numeric.decimal_of(term))
        else:
            self._doubles.add(numeric.to_double(term), sign)

    def result(self) -> Any:
        if not (self._decimal_terms or self._decimals):
            return self._doubles.value()
        total = numeric.CONTEXT.add(self._decimals, self._doubles.exact())
        return numeric.decimal128(total) if self._decimal_terms else float(total)


class CovarianceWindow(WindowState):
    """The covariance of pairs of numbers. Other values are ignored.

    `ddof` (delta degrees of freedom) is 0 for a population and 1 for a sample.
    """

    __slots__ = ("_count", "_ddof", "_mean_x", "_mean_y", "_products")

    def __init__(self, ddof: int) -> None:
        self._ddof = ddof
        self._reset()

    def _reset(self) -> None:
        self._count = 0
        self._mean_x = AvgWindow()
        self._mean_y = AvgWindow()
        self._products = _ProductSum()

    def add(self, value: Any) -> None:
        if not _is_pair(value):
            return
        non_finite = _non_finite_term(value)
        if non_finite is not None:
            self._products.add(non_finite)
            return
        x, y = value
        self._count += 1
        mean = self._mean_x.average()
        x_deviation = numeric.subtract(x, 0 if mean is None else mean)
        self._mean_x.add(x)
        self._mean_y.add(y)
        y_deviation = numeric.subtract(y, self._mean_y.average())
        self._products.add(numeric.multiply(x_deviation, y_deviation))

    def remove(self, value: Any) -> None:
        if not _is_pair(value):
            return
        non_finite = _non_finite_term(value)
        if non_finite is not None:
            self._products.add(non_finite, -1)
            return
        self._count -= 1
        if not self._count:
            self._reset_finite()
            return
        x, y = value
        self._mean_x.remove(x)
        x_deviation = numeric.subtract(x, self._mean_x.average())
        y_deviation = numeric.subtract(y, self._mean_y.average())
        self._products.add(numeric.multiply(x_deviation, y_deviation), -1)
        self._mean_y.remove(y)

    def _reset_finite(self) -> None:
        non_finite = self._products.result()
        self._reset()
        if not numeric.is_finite(non_finite):
            self._products.add(non_finite)

    def result(self) -> Any:
        """Return the covariance, or null if there are too few pairs."""
        if self._count == 1 and not self._ddof:
            return 0.0
        count = self._count - self._ddof
        if count <= 0:
            return None
        total = self._products.result()
        if type(total) is Decimal128:
            return numeric.divide(total, float(count))
        return numeric.to_double(total) / count
