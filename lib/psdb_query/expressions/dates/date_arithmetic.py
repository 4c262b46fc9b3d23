"""Date arithmetic: `$dateAdd`, `$dateSubtract`, `$dateDiff` and `$dateTrunc`.

Days and larger units are counted in the time zone's local time, and smaller units in elapsed time.
"""

from __future__ import annotations

from functools import partial
from typing import Any, Final

from bson.datetime_ms import DatetimeMS
from bson.int64 import Int64

from psdb_base.errors import Code, MongoError
from psdb_base.mongodb_versions import LATEST
from psdb_query import older_versions
from psdb_query.context import CompileContext, Env
from psdb_query.dates import calendar
from psdb_query.dates.calendar import MS_DAY, MS_HOUR, MS_MINUTE, MS_SECOND
from psdb_query.dates.timezones import UTC, Zone, zone_operand, zone_reader
from psdb_query.describe import type_name, value_text
from psdb_query.expressions.core import (
    Expr,
    NamedOperands,
    Operator,
    compile_named,
    derive,
    is_nullish,
    parsed_operand,
)
from psdb_query.expressions.dates.date_values import (
    SUNDAY,
    as_int64,
    date_ms_or_none,
    unit_operand,
    weekday_operand,
    within_range,
)

_FIXED_MS: Final = {"hour": MS_HOUR, "millisecond": 1, "minute": MS_MINUTE, "second": MS_SECOND}
"""Units of fixed duration."""
_DAYS: Final = {"day": 1, "week": 7}
_MONTHS: Final = {"month": 1, "quarter": 3, "year": 12}
_AMOUNT_MAX: Final = {
    "day": 213_503_982_335,
    "hour": 5_124_095_576_030,
    "millisecond": 2**63 - 1,
    "minute": 307_445_734_561_825,
    "month": 7_019_309_008,
    "quarter": 2_339_769_669,
    "second": 18_446_744_073_709_551,
    "week": 30_500_568_905,
    "year": 584_942_417,
}
"""A larger amount overflows the date range from any start date."""
_BINS_MAX: Final = 100_000_000_000
"""The maximum `binSize` of `$dateTrunc` for days and larger units."""
_REFERENCE_DAYS: Final = calendar.days_from_civil(2000, 1, 1)
_REFERENCE_MONTHS: Final = 2000 * 12
"""`$dateTrunc` aligns its bins to January 1, 2000."""


def add(ms: int, unit: str, amount: int, zone: Zone) -> int:
    """Add `amount` units to an instant. The result may be outside the date range."""
    if unit in _FIXED_MS:
        return ms + amount * _FIXED_MS[unit]
    if amount == 0:
        return ms
    local = zone.local(ms)
    if unit in _DAYS:
        return zone.instant(local + amount * _DAYS[unit] * MS_DAY, ms)
    days, time = divmod(local, MS_DAY)
    year, month, day = calendar.civil_from_days(days)
    year, month_index = divmod(year * 12 + month - 1 + amount * _MONTHS[unit], 12)
    day = min(day, calendar.days_in_month(year, month_index + 1))
    days = calendar.days_from_civil(year, month_index + 1, day)
    return zone.instant(days * MS_DAY + time, ms)


def difference(start: int, end: int, unit: str, zone: Zone, start_of_week: int) -> int:
    """Count the boundaries of `unit` that lie between two instants."""
    if unit in _FIXED_MS:
        # Count boundaries in local time, then subtract the whole units by which the offset grew.
        size = _FIXED_MS[unit]
        before, after = zone.offset_ms(start), zone.offset_ms(end)
        offset_change = abs(after - before) // size * (1 if after > before else -1)
        return (end + after) // size - (start + before) // size - offset_change
    first_day = zone.local(start) // MS_DAY
    last_day = zone.local(end) // MS_DAY
    if unit == "day":
        return last_day - first_day
    if unit == "week":
        # Day 0 of the epoch is a Thursday (weekday 4).
        return (last_day + 4 - start_of_week) // 7 - (first_day + 4 - start_of_week) // 7
    return _months_before(last_day) // _MONTHS[unit] - _months_before(first_day) // _MONTHS[unit]


def _months_before(days: int) -> int:
    year, month, _ = calendar.civil_from_days(days)
    return year * 12 + month - 1


def truncate(ms: int, unit: str, bin_size: int, zone: Zone, start_of_week: int) -> int:
    """Return the start of the bin of `bin_size` units that contains an instant.

    Raises Location5976500 if the distance from the reference date exceeds the range of the unit.
    """
    if unit in _FIXED_MS:
        size = _FIXED_MS[unit] * bin_size
        reference = zone.instant(_REFERENCE_DAYS * MS_DAY)
        return ms - (ms - reference) % size
    days = zone.local(ms) // MS_DAY
    if unit in _DAYS:
        reference = _REFERENCE_DAYS
        if unit == "week":
            reference += (start_of_week - calendar.iso_weekday(reference)) % 7
        bins = (days - reference) // (bin_size * _DAYS[unit])
        _check_amount(bins * bin_size, unit)
        return zone.instant((reference + bins * bin_size * _DAYS[unit]) * MS_DAY)
    bins = (_months_before(days) - _REFERENCE_MONTHS) // (bin_size * _MONTHS[unit])
    _check_amount(bins * bin_size, unit)
    months = _REFERENCE_MONTHS + bins * bin_size * _MONTHS[unit]
    year, month_index = divmod(months, 12)
    return zone.instant(calendar.days_from_civil(year, month_index + 1, 1) * MS_DAY)


# $dateAdd and $dateSubtract


def _date_add_operator(name: str, sign: int) -> Operator:
    fields = NamedOperands(
        name,
        ("startDate", "unit", "amount"),
        ("timezone",),
        not_object=(5166400, "{name} expects an object as its argument"),
        unknown=(
            5166401,
            (
                "Unrecognized argument to {name}: {field}. "
                "Expected arguments are startDate, unit, amount, and optionally timezone."
            ),
        ),
        missing={"": (5166402, "{name} requires startDate, unit, and amount to be present")},
    )

    def compile_add(spec: Any, ctx: CompileContext) -> Expr:
        operands = compile_named(spec, ctx, fields)
        read_start, read_amount = operands["startDate"].evaluate, operands["amount"].evaluate
        read_unit = parsed_operand(operands, "unit", partial(unit_operand, name=name), "")
        read_zone, version = zone_reader(operands), ctx.version

        def evaluate(doc: Any, env: Env) -> Any:
            start = read_start(doc, env)
            if is_nullish(start):
                return None
            unit = read_unit(doc, env)
            if unit is None:
                return None
            amount = read_amount(doc, env)
            if is_nullish(amount):
                return None
            zone = read_zone(doc, env)
            if zone is None:
                return None
            date = _evaluate_add(name, sign, start, unit, amount, zone)
            if version is not LATEST and type(start) is DatetimeMS:
                return DatetimeMS(
                    int(date) + older_versions.date_error_ms(version, int(start), unit)
                )
            return date

        return derive(evaluate, operands.values())

    return Operator(compile_add)


def _evaluate_add(
    name: str, sign: int, start: Any, unit: str, amount: Any, zone: Zone
) -> DatetimeMS:
    ms = date_ms_or_none(start)
    if ms is None:
        raise MongoError(5166403, f"{name} requires startDate to be convertible to a date")
    number = as_int64(amount)
    if number is None:
        raise MongoError(5166405, f"{name} expects integer amount of time units")
    if sign < 0 and number == calendar.DATE_MS_MIN:
        raise MongoError(6045000, f"invalid {name} 'amount' parameter value: {number}")
    return DatetimeMS(checked_add(ms, unit, sign * number, zone))


def checked_add(ms: int, unit: str, amount: int, zone: Zone) -> int:
    """Add to a date as `$dateAdd` does. Raises MongoError if the amount or result overflows."""
    _check_amount(amount, unit)
    result = add(ms, unit, amount, zone)
    if not within_range(result):
        if unit == "millisecond":
            raise MongoError(Code.DURATION_OVERFLOW, f"Overflow while adding {amount}ms to {ms}ms")
        raise MongoError(5166406, "dateAdd overflowed")
    return result


def _check_amount(amount: int, unit: str) -> None:
    if abs(amount) > _AMOUNT_MAX[unit]:
        raise MongoError(5976500, f"invalid dateAdd 'amount' parameter value: {amount} {unit}")


# $dateDiff

_DIFF: Final = NamedOperands(
    "$dateDiff",
    ("startDate", "endDate", "unit"),
    ("timezone", "startOfWeek"),
    not_object=(5166301, "{name} only supports an object as its argument"),
    unknown=(5166302, "Unrecognized argument to {name}: {field}"),
    missing={
        "endDate": (5166304, "Missing '{field}' parameter to {name}"),
        "startDate": (5166303, "Missing '{field}' parameter to {name}"),
        "unit": (5166305, "Missing '{field}' parameter to {name}"),
    },
    order=("startOfWeek", "timezone", "unit", "endDate", "startDate"),
)


def _compile_diff(spec: Any, ctx: CompileContext) -> Expr:
    operands = compile_named(spec, ctx, _DIFF)
    read_start, read_end = operands["startDate"].evaluate, operands["endDate"].evaluate
    read_unit = parsed_operand(operands, "unit", partial(unit_operand, name="$dateDiff"), "")
    read_weekday = parsed_operand(
        operands, "startOfWeek", partial(weekday_operand, name="$dateDiff"), SUNDAY
    )
    read_zone = parsed_operand(operands, "timezone", partial(_zone, name="$dateDiff"), UTC)

    def evaluate(doc: Any, env: Env) -> Any:
        start = read_start(doc, env)
        if is_nullish(start):
            return None
        end = read_end(doc, env)
        if is_nullish(end):
            return None
        unit = read_unit(doc, env)
        weekday = read_weekday(doc, env) if unit == "week" else SUNDAY
        if unit is None or weekday is None:
            return None
        zone = read_zone(doc, env)
        if zone is None:
            return None
        first, last = _diff_date(start, "startDate"), _diff_date(end, "endDate")
        number = difference(first, last, unit, zone, weekday)
        if not within_range(number):
            raise MongoError(5166308, "dateDiff overflowed")
        return Int64(number)

    return derive(evaluate, operands.values())


def _zone(value: Any, name: str) -> Zone:
    try:
        return zone_operand(value)
    except MongoError as error:
        raise MongoError(
            error.code,
            f"{name} parameter 'timezone' value parsing failed :: caused by :: {error.message}",
        ) from None


def _diff_date(value: Any, field: str) -> int:
    ms = date_ms_or_none(value)
    if ms is None:
        raise MongoError(
            5166307, f"$dateDiff requires '{field}' to be a date, but got {type_name(value)}"
        )
    return ms


# $dateTrunc

_TRUNC: Final = NamedOperands(
    "$dateTrunc",
    ("date", "unit"),
    ("binSize", "timezone", "startOfWeek"),
    not_object=(5439007, "{name} only supports an object as its argument"),
    unknown=(
        5439008,
        (
            "Unrecognized argument to {name}: {field}. Expected arguments are date, unit, and "
            "optionally, binSize, timezone, startOfWeek"
        ),
    ),
    missing={
        "date": (5439009, "Missing '{field}' parameter to {name}"),
        "unit": (5439010, "Missing '{field}' parameter to {name}"),
    },
    order=("startOfWeek", "timezone", "binSize", "unit", "date"),
)


def _compile_trunc(spec: Any, ctx: CompileContext) -> Expr:
    operands = compile_named(spec, ctx, _TRUNC)
    read_date = operands["date"].evaluate
    read_unit = parsed_operand(operands, "unit", partial(unit_operand, name="$dateTrunc"), "")
    read_weekday = parsed_operand(
        operands, "startOfWeek", partial(weekday_operand, name="$dateTrunc"), SUNDAY
    )
    read_size = parsed_operand(operands, "binSize", _bin_size, 1)
    read_zone = parsed_operand(operands, "timezone", partial(_zone, name="$dateTrunc"), UTC)
    truncated = older_versions.function_of("$dateTrunc", _evaluate_trunc, ctx.version)

    def evaluate(doc: Any, env: Env) -> Any:
        date = read_date(doc, env)
        if is_nullish(date):
            return None
        size = read_size(doc, env)
        if size is None:
            return None
        unit = read_unit(doc, env)
        weekday = read_weekday(doc, env) if unit == "week" else SUNDAY
        if unit is None or weekday is None:
            return None
        zone = read_zone(doc, env)
        return None if zone is None else truncated(date, unit, size, weekday, zone)

    return derive(evaluate, operands.values())


def _bin_size(value: Any) -> int:
    size = as_int64(value)
    if size is None:
        raise MongoError(
            5439017,
            "$dateTrunc requires 'binSize' to be a 64-bit integer, "
            f"but got value '{value_text(value)}' of type {type_name(value)}",
        )
    if size <= 0:
        raise MongoError(
            5439018, f"$dateTrunc requires 'binSize' to be greater than 0, but got value {size}"
        )
    return size


def _check_bin_size(unit: str, bin_size: int) -> None:
    if unit not in _FIXED_MS:
        if bin_size > _BINS_MAX:
            raise MongoError(5439006, "dateTrunc unsupported binSize value")
    elif bin_size * _FIXED_MS[unit] > calendar.DATE_MS_MAX:
        raise MongoError(5439002, "dateTrunc overflowed")


def _evaluate_trunc(date: Any, unit: str, size: int, weekday: int, zone: Zone) -> DatetimeMS:
    ms = date_ms_or_none(date)
    if ms is None:
        raise MongoError(
            5166307, f"$dateTrunc requires 'date' to be a date, but got {type_name(date)}"
        )
    _check_bin_size(unit, size)
    result = truncate(ms, unit, size, zone, weekday)
    if not within_range(result):
        if unit in _FIXED_MS:
            raise MongoError(5439000, "dateTrunc overflowed")
        raise MongoError(5166406, "dateAdd overflowed")
    return DatetimeMS(result)


OPERATORS: Final[dict[str, Operator]] = {
    "$dateAdd": _date_add_operator("$dateAdd", 1),
    "$dateDiff": Operator(_compile_diff),
    "$dateSubtract": _date_add_operator("$dateSubtract", -1),
    "$dateTrunc": Operator(_compile_trunc),
}
