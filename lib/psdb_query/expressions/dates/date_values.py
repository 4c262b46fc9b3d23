"""Validation of date operator operands: dates, integers, time units and days of the week."""

from __future__ import annotations

from typing import Any, Final

from bson.datetime_ms import DatetimeMS
from bson.decimal128 import Decimal128
from bson.int64 import Int64
from bson.objectid import ObjectId
from bson.timestamp import Timestamp

from psdb_base.errors import Code, MongoError
from psdb_query.dates.calendar import DATE_MS_MAX, DATE_MS_MIN
from psdb_query.describe import type_name

UNITS: Final = frozenset(
    ("day", "hour", "millisecond", "minute", "month", "quarter", "second", "week", "year")
)

WEEKDAYS: Final[dict[str, int]] = {
    "fri": 5,
    "friday": 5,
    "mon": 1,
    "monday": 1,
    "sat": 6,
    "saturday": 6,
    "sun": 7,
    "sunday": 7,
    "thu": 4,
    "thursday": 4,
    "tue": 2,
    "tuesday": 2,
    "wed": 3,
    "wednesday": 3,
}
"""ISO weekday numbers by lowercase name."""
SUNDAY: Final = 7


def date_ms_or_none(value: Any) -> int | None:
    """Return the epoch milliseconds of a date, timestamp or ObjectId, otherwise None."""
    kind = type(value)
    if kind is DatetimeMS:
        return int(value)
    if kind is Timestamp:
        return int(value.time) * 1000
    if kind is ObjectId:
        return int.from_bytes(value.binary[:4], "big", signed=True) * 1000
    return None


def date_ms(value: Any) -> int:
    """Return the epoch milliseconds of a date operand. Raises Location16006 for other types."""
    ms = date_ms_or_none(value)
    if ms is None:
        raise MongoError(16006, f"can't convert from BSON type {type_name(value)} to Date")
    return ms


def within_range(ms: int) -> bool:
    """Return whether a time is within the range of BSON dates."""
    return DATE_MS_MIN <= ms <= DATE_MS_MAX


def as_int64(value: Any) -> int | None:
    """Convert any numeric type to an int. Return None unless it is an exact 64-bit integer."""
    kind = type(value)
    if kind is int or kind is Int64:
        number = int(value)
    elif kind is float:
        if not value.is_integer():
            return None
        number = int(value)
    elif kind is Decimal128:
        exact = value.to_decimal()
        if not exact.is_finite() or exact.adjusted() > 19 or exact != exact.to_integral_value():
            return None
        number = int(exact)
    else:
        return None
    return number if DATE_MS_MIN <= number <= DATE_MS_MAX else None


def unit_operand(value: Any, name: str) -> str:
    """Validate a non-nullish `unit` operand. Raises Location5439013 or FailedToParse (9)."""
    if type(value) is not str:
        raise MongoError(
            5439013, f"{name} requires 'unit' to be a string, but got {type_name(value)}"
        )
    if value not in UNITS:
        raise MongoError(
            Code.FAILED_TO_PARSE,
            f"{name} parameter 'unit' value parsing failed :: caused by :: "
            f"unknown time unit value: {value}",
        )
    return value


def weekday_operand(value: Any, name: str) -> int:
    """Return the ISO number of `startOfWeek`. Raises Location5439015 or Location5439016."""
    if type(value) is not str:
        raise MongoError(
            5439015, f"{name} requires 'startOfWeek' to be a string, but got {type_name(value)}"
        )
    number = WEEKDAYS.get(value.lower())
    if number is None:
        raise MongoError(
            5439016,
            f"{name} parameter 'startOfWeek' value cannot be recognized as a day of a week: "
            f"{value}",
        )
    return number
