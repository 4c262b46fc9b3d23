"""Kernels for date operators.

Most results are the same throughout a calendar period, such as the month for `$month`. A kernel
only finds each date's period, and row code computes the result for one date of each period. There
is thus a single implementation of the calendar and of formats.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from functools import partial
from itertools import repeat
from typing import Any, Final

from psdb_base.former_behavior import Former
from psdb_base.numpy_import import np
from psdb_base.scheduling.pausing import paced
from psdb_query.columnar.column import DATE, INT, INTEGERS, LONG, NULL, NULLISH, STRING, Column
from psdb_query.columnar.expressions.core import (
    ColumnScope,
    Kernel,
    by_rows,
    evaluate,
    nullish,
    operands_of,
)
from psdb_query.columnar.fallback import require
from psdb_query.columnar.nested import distinct_rows, with_fields
from psdb_query.columnar.segments import Ints, factorize
from psdb_query.dates.calendar import MS_DAY, MS_HOUR, MS_MINUTE
from psdb_query.dates.format import TO_STRING_LETTERS, format_date, parse_format
from psdb_query.dates.timezones import UTC, Zone, zone_operand
from psdb_query.expressions.core import Expr
from psdb_query.expressions.dates.date_strings import default_format

type Period = Callable[[Ints], Ints]
"""Maps local times in milliseconds to numbers that are equal only if the results are."""

_DATE_BITS: Final = 48
"""Dates within about 9,000 years of 1970 are far from any overflow."""
_AMOUNT_BITS: Final = 24
_FORMAT_LENGTH_MAX: Final = 256


def _every(length: int, cycle: int | None = None) -> Period:
    if cycle is None:
        return lambda local: local // length
    return lambda local: local // length % cycle


def _month(local: Ints) -> Ints:
    return (local // MS_DAY).view("datetime64[D]").astype("datetime64[M]").view(np.int64)


_DAY: Final = _every(MS_DAY)
_HOUR_OF_DAY: Final = _every(MS_HOUR, 24)
_MINUTE_OF_HOUR: Final = _every(MS_MINUTE, 60)
_SECOND_OF_MINUTE: Final = _every(1000, 60)
_MILLISECOND_OF_SECOND: Final = _every(1, 1000)

_TIME_PARTS: Final = {
    "hour": _HOUR_OF_DAY,
    "minute": _MINUTE_OF_HOUR,
    "second": _SECOND_OF_MINUTE,
    "millisecond": _MILLISECOND_OF_SECOND,
}
_OF_SPECIFIER: Final[dict[str, Period]] = {
    **dict.fromkeys("BYbm", _month),
    **dict.fromkeys("GUVZdjuwz", _DAY),
    "H": _HOUR_OF_DAY,
    "L": _MILLISECOND_OF_SECOND,
    "M": _MINUTE_OF_HOUR,
    "S": _SECOND_OF_MINUTE,
}
_OF_UNIT: Final[dict[str, Period]] = {
    **dict.fromkeys(("month", "quarter", "year"), _month),
    **dict.fromkeys(("day", "week"), _DAY),
    "hour": _every(MS_HOUR),
    "minute": _every(MS_MINUTE),
    "second": _every(1000),
}


def _options(expr: Expr) -> dict[str, Any]:
    """Return the named operands other than `date`, which must all be literals."""
    spec = expr.argument
    if type(spec) is not dict or "date" not in spec:
        return {}
    options = {name: value for name, value in spec.items() if name != "date"}
    for value in options.values():
        require(type(value) is int or (type(value) is str and not value.startswith("$")))
    return options


def _local_times(expr: Expr, scope: ColumnScope) -> tuple[Ints, list[Ints]]:
    """Return the local time of each date, and the other keys on which a result depends."""
    options = _options(expr)
    varying = [operand for operand in expr.operands if not operand.is_constant]
    require(len(varying) == 1)
    dates = _dates(varying[0], scope)
    if "timezone" not in options:
        return dates.data, [dates.tags]
    offsets = _offsets(zone_operand(options["timezone"]), dates.data)
    return dates.data + offsets, [dates.tags, offsets]


def _by_keys(keys: list[Ints], expr: Expr, scope: ColumnScope) -> Column:
    groups, first = factorize(keys, len(scope))
    return by_rows(expr, scope.take(first)).take(groups)


def _by_period(periods: list[Period], expr: Expr, scope: ColumnScope) -> Column:
    local, keys = _local_times(expr, scope)
    return _by_keys([*keys, *(period(local) for period in periods)], expr, scope)


def _to_parts(expr: Expr, scope: ColumnScope) -> Column:
    local, keys = _local_times(expr, scope)
    days = _by_keys([*keys, _DAY(local)], expr, scope)
    times = {name: Column.uniform(INT, period(local)) for name, period in _TIME_PARTS.items()}
    return with_fields(days, times).blank(nullish(days), NULL)


def _offsets(zone: Zone, instants: Ints) -> Ints:
    """Return the UTC offset at each instant. Only a day with a transition needs one call each."""
    days = instants // MS_DAY
    midnights = np.union1d(days, days + 1)
    at_midnight = np.fromiter(map(zone.offset_ms, (midnights * MS_DAY).tolist()), np.int64)
    rows = np.searchsorted(midnights, days)
    offsets = at_midnight[rows]
    changing = offsets != at_midnight[rows + 1]
    offsets[changing] = list(map(zone.offset_ms, instants[changing].tolist()))
    return offsets


def _to_string(expr: Expr, scope: ColumnScope) -> Column:
    options = _options(expr)
    zone = zone_operand(options["timezone"]) if "timezone" in options else UTC
    text = options.get("format", default_format(zone, expr.version))
    require(type(text) is str and len(text) <= _FORMAT_LENGTH_MAX)
    local, (tags, *offsets) = _local_times(expr, scope)
    strings, absent = formatted(local, offsets, zone, text), np.flatnonzero(tags != DATE)
    return strings.replaced(absent, by_rows(expr, scope.take(absent))) if len(absent) else strings


def formatted(local: Ints, offsets: list[Ints], zone: Zone, text: str) -> Column:
    """Render each specifier once for each of its periods. `offsets` is empty in UTC."""
    pieces = parse_format(text, TO_STRING_LETTERS)
    periods = {letter: _OF_SPECIFIER[letter](local) for letter, _ in pieces if letter}
    require(periods)
    groups, first = factorize([*offsets, *periods.values()], len(local))
    instants = (local - sum(offsets))[first]
    parts: list[Iterable[str]] = []
    for letter, literal in pieces:
        if not letter:
            parts.append(repeat(literal))
            continue
        codes, rows = factorize([key[first] for key in (*offsets, periods[letter])], len(first))
        texts = [format_date(ms, zone, f"%{letter}") for ms in paced(instants[rows].tolist(), 4)]
        parts.append(map(texts.__getitem__, codes.tolist()))
    return Column.uniform(STRING, groups, list(map("".join, zip(*parts, strict=False))))


def _from_parts(expr: Expr, scope: ColumnScope) -> Column:
    """Most dates are built from the parts of others, so few combinations are distinct."""
    groups, first = distinct_rows(operands_of(expr, scope), len(scope))
    return by_rows(expr, scope.take(first)).take(groups)


def _truncate(expr: Expr, scope: ColumnScope) -> Column:
    options = _options(expr)
    period = _OF_UNIT.get(options["unit"])
    # In a time zone, bins shorter than a day are not aligned with the local clock.
    require(period in (_DAY, _month) or (period is not None and "timezone" not in options))
    assert period is not None
    return _by_period([period], expr, scope)


# Arithmetic in UTC

_UNIT_MS: Final = {
    "day": MS_DAY,
    "hour": MS_HOUR,
    "millisecond": 1,
    "minute": MS_MINUTE,
    "second": 1000,
}
_UNIT_MONTHS: Final = {"month": 1, "quarter": 3, "year": 12}


def _within(column: Column, kinds: frozenset[int], bits: int) -> Column:
    require(column.kinds <= kinds | NULLISH and not (np.abs(column.data) >> bits).any())
    return column


def _dates(expr: Expr, scope: ColumnScope) -> Column:
    return _within(evaluate(expr, scope), frozenset((DATE,)), _DATE_BITS)


def _unit(expr: Expr) -> str:
    """Return the literal `unit` of an operator that has only its three required operands."""
    unit = expr.argument["unit"]
    require(len(expr.operands) == 3 and type(unit) is str)
    return str(unit)


def _add(sign: int, expr: Expr, scope: ColumnScope) -> Column:
    unit, operands = _unit(expr), dict(zip(expr.argument, expr.operands, strict=False))
    dates = _dates(operands["startDate"], scope)
    require(not Former.LOST_SECOND.applies(expr.version) or (dates.data >= 0).all())
    amounts = _within(evaluate(operands["amount"], scope), INTEGERS, _AMOUNT_BITS)
    if unit in _UNIT_MS:
        shifts = sign * _UNIT_MS[unit] * amounts.data
    else:  # all times of a day move by the same amount
        groups, first = factorize(
            [dates.tags, amounts.tags, _DAY(dates.data), amounts.data], len(dates)
        )
        shifts = (by_rows(expr, scope.take(first)).data - dates.data[first])[groups]
    moved = Column.uniform(DATE, dates.data + shifts)
    return moved.blank(nullish(dates) | nullish(amounts), NULL)


def _difference(expr: Expr, scope: ColumnScope) -> Column:
    unit = _unit(expr)
    require(unit in _UNIT_MS or unit in _UNIT_MONTHS)
    end, start = (_dates(operand, scope) for operand in expr.operands[1:])  # as they were compiled

    def periods(dates: Column) -> Ints:
        if unit in _UNIT_MS:
            return dates.data // _UNIT_MS[unit]
        return _month(dates.data) // _UNIT_MONTHS[unit]

    counts = Column.uniform(LONG, periods(end) - periods(start))
    return counts.blank(nullish(start) | nullish(end), NULL)


KERNELS: Final[dict[str, Kernel]] = {
    "$dateAdd": partial(_add, 1),
    "$dateDiff": _difference,
    "$dateFromParts": _from_parts,
    "$dateSubtract": partial(_add, -1),
    "$dateToParts": _to_parts,
    "$dateToString": _to_string,
    "$dateTrunc": _truncate,
    "$dayOfMonth": partial(_by_period, [_DAY]),
    "$dayOfWeek": partial(_by_period, [_every(MS_DAY, 7)]),
    "$dayOfYear": partial(_by_period, [_DAY]),
    "$hour": partial(_by_period, [_HOUR_OF_DAY]),
    "$isoDayOfWeek": partial(_by_period, [_every(MS_DAY, 7)]),
    "$isoWeek": partial(_by_period, [_DAY]),
    "$isoWeekYear": partial(_by_period, [_DAY]),
    "$millisecond": partial(_by_period, [_MILLISECOND_OF_SECOND]),
    "$minute": partial(_by_period, [_MINUTE_OF_HOUR]),
    "$month": partial(_by_period, [_month]),
    "$second": partial(_by_period, [_SECOND_OF_MINUTE]),
    "$week": partial(_by_period, [_DAY]),
    "$year": partial(_by_period, [_month]),
}
