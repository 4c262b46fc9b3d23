"""Preferred number series for the `granularity` option of `$bucketAuto`."""

from __future__ import annotations

import decimal
import math
from bisect import bisect_left, bisect_right
from collections.abc import Callable
from typing import Any, Final

from bson.decimal128 import Decimal128

from psdb_base.errors import MongoError
from psdb_query.describe import text_of, type_name
from psdb_query.numeric import (
    CONTEXT,
    bson_integer,
    decimal128,
    decimal_of,
    from_double,
    is_number,
    to_double,
)

_ONE_WITH_ALL_DIGITS: Final = decimal.Decimal("1." + "0" * 33)
"""Pads a product to the 34 digits that MongoDB's powers of two have."""

_SERIES: Final[dict[str, str]] = {
    "1-2-5": "10 20 50",
    "E12": "10 12 15 18 22 27 33 39 47 56 68 82",
    "E192": (
        "100 101 102 104 105 106 107 109 110 111 113 114 115 117 118 120 121 123 124 126 127 129 "
        "130 132 133 135 137 138 140 142 143 145 147 149 150 152 154 156 158 160 162 164 165 167 "
        "169 172 174 176 178 180 182 184 187 189 191 193 196 198 200 203 205 208 210 213 215 218 "
        "221 223 226 229 232 234 237 240 243 246 249 252 255 258 261 264 267 271 274 277 280 284 "
        "287 291 294 298 301 305 309 312 316 320 324 328 332 336 340 344 348 352 357 361 365 370 "
        "374 379 383 388 392 397 402 407 412 417 422 427 432 437 442 448 453 459 464 470 475 481 "
        "487 493 499 505 511 517 523 530 536 542 549 556 562 569 576 583 590 597 604 612 619 626 "
        "634 642 649 657 665 673 681 690 698 706 715 723 732 741 750 759 768 777 787 796 806 816 "
        "825 835 845 856 866 876 887 898 909 920 931 942 953 965 976 988"
    ),
    "E24": "10 11 12 13 15 16 18 20 22 24 27 30 33 36 39 43 47 51 56 62 68 75 82 91",
    "E48": (
        "100 105 110 115 121 127 133 140 147 154 162 169 178 187 196 205 215 226 237 249 261 274 "
        "287 301 316 332 348 365 383 402 422 442 464 487 511 536 562 590 619 649 681 715 750 787 "
        "825 866 909 953"
    ),
    "E6": "10 15 22 33 47 68",
    "E96": (
        "100 102 105 107 110 113 115 118 121 124 127 130 133 137 140 143 147 150 154 158 162 165 "
        "169 174 178 182 187 191 196 200 205 210 215 221 226 232 237 243 249 255 261 267 274 280 "
        "287 294 301 309 316 324 332 340 348 357 365 374 383 392 402 412 422 432 442 453 464 475 "
        "487 499 511 523 536 549 562 576 590 604 619 634 649 665 681 698 715 732 750 768 787 806 "
        "825 845 866 887 909 931 953 976"
    ),
    "R10": "100 125 160 200 250 315 400 500 630 800",
    "R20": "100 112 125 140 160 180 200 224 250 280 315 355 400 450 500 560 630 710 800 900",
    "R40": (
        "100 106 112 118 125 132 140 150 160 170 180 190 200 212 224 236 250 265 280 300 315 335 "
        "355 375 400 425 450 475 500 530 560 600 630 670 710 750 800 850 900 950"
    ),
    "R5": "10 16 25 40 63",
    "R80": (
        "103 109 115 122 128 136 145 155 165 175 185 195 206 218 230 243 258 272 290 307 325 345 "
        "365 387 412 437 462 487 515 545 575 615 650 690 730 775 825 875 925 975"
    ),
}
"""One decade of each series, scaled to integers."""


class Rounder:
    """Rounds strictly up or down to a number of a series. Zero is left unchanged.

    The series is scaled by repeatedly multiplying or dividing by ten, in the type of the value. The
    results therefore have MongoDB's rounding errors, such as 10.600000000000001.
    """

    def __init__(self, name: str) -> None:
        self.name = name
        self._doubles = [float(number) for number in _SERIES.get(name, "").split()]
        self._decimals = [from_double(number) for number in self._doubles]

    def up(self, value: Any) -> Any:
        """Return the smallest number of the series that is greater than `value`."""
        return self._round(value, _next, _power_above)

    def down(self, value: Any) -> Any:
        """Return the largest number of the series that is less than `value`."""
        return self._round(value, _previous, _power_below)

    def _round(
        self, value: Any, neighbor: Callable[[Any, Any, Any], Any], power: Callable[[float], float]
    ) -> Any:
        _check(value)
        if type(value) is Decimal128:
            exact = decimal_of(value)
            if exact.is_zero() or exact.is_infinite():
                return value
            if not self._decimals:
                return decimal128(_decimal_power(exact, up=power is _power_above))
            with decimal.localcontext(CONTEXT):
                return decimal128(neighbor(self._decimals, exact, decimal.Decimal(1)))
        number = to_double(value)
        if number == 0:
            return value
        if not self._doubles:
            found = power(number)
            return bson_integer(int(found)) if 1 <= found < 2.0**63 else found
        return number if math.isinf(number) else neighbor(self._doubles, number, 1.0)


def _next[Real: (float, decimal.Decimal)](series: list[Real], number: Real, scale: Real) -> Real:
    while number >= series[-1] * scale:
        scale *= 10
    while number < (first := series[0] * scale):
        scale /= 10
        if number >= series[-1] * scale:
            return first
    return series[bisect_right(series, number, key=lambda member: member * scale)] * scale


def _previous[Real: (float, decimal.Decimal)](
    series: list[Real], number: Real, scale: Real
) -> Real:
    while number <= series[0] * scale:
        scale /= 10
    if not scale:
        return scale
    while number > (last := series[-1] * scale):
        scale *= 10
        if number <= series[0] * scale:
            return last
    return series[bisect_left(series, number, key=lambda member: member * scale) - 1] * scale


def _power_above(number: float) -> float:
    exponent = math.log2(number)
    return math.inf if exponent >= 1023 else math.exp2(math.floor(exponent) + 1.0)


def _power_below(number: float) -> float:
    return number if math.isinf(number) else math.exp2(math.ceil(math.log2(number)) - 1.0)


def _decimal_power(number: decimal.Decimal, *, up: bool) -> decimal.Decimal:
    """Return the next power of two above or below a decimal, which may not fit in a double."""
    top, bottom = number.as_integer_ratio()
    exponent = top.bit_length() - bottom.bit_length()
    if exponent >= 0:
        bottom <<= exponent
    else:
        top <<= -exponent
    if top < bottom:
        exponent -= 1
    step = 1 if up else -1 if top == bottom else 0
    power = CONTEXT.power(decimal.Decimal(2), exponent + step)
    return CONTEXT.multiply(power, _ONE_WITH_ALL_DIGITS)


def _check(value: Any) -> None:
    prefix = "$bucketAuto can specify a 'granularity' with "
    if not is_number(value):
        raise MongoError(
            40258,
            f"{prefix}numeric boundaries only, but found a value with type: {type_name(value)}",
        )
    number = to_double(value)
    if math.isnan(number):
        raise MongoError(40259, f"{prefix}numeric boundaries only, but found a NaN")
    if number < 0:
        raise MongoError(40260, f"{prefix}non-negative numbers only, but found: {text_of(value)}")


def find_rounder(name: str) -> Rounder:
    """Return the rounder for a granularity. Raises error 40257 if the name is unknown."""
    if name != "POWERSOF2" and name not in _SERIES:
        raise MongoError(40257, f"Unknown rounding granularity '{name}'")
    return Rounder(name)
