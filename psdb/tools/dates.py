"""JavaScript's dates, as milliseconds since 1970. Each function gives mongosh's value, or raises.

mongosh finds a date in almost any text. Only the layouts below are read here, and each must match
the whole text, so that no part of a date is ignored.
"""

from __future__ import annotations

import re
from datetime import UTC, datetime, timedelta
from typing import Final

_EPOCH: Final = datetime(1970, 1, 1, tzinfo=UTC)
_UNITS_MS: Final = (86_400_000, 3_600_000, 60_000, 1000, 1)
_CYCLE_MS: Final = 146_097 * _UNITS_MS[0]
"""The Gregorian calendar repeats every 400 years."""
_MONTHS: Final = (
    "jan",
    "feb",
    "mar",
    "apr",
    "may",
    "jun",
    "jul",
    "aug",
    "sep",
    "oct",
    "nov",
    "dec",
)

_SECONDS: Final = r"(?P<second>[0-5]\d)(?:\.(?P<fraction>\d+))?"
_OFFSET: Final = r"(?P<sign>[-+])(?P<hours>[01]\d|2[0-3]):?(?P<minutes>[0-5]\d)"
_STANDARD: Final = (
    r"(?P<year>\d{4}|[-+]\d{6})(?:-(?P<month>\d\d)(?:-(?P<day>\d\d))?)?"
    rf"(?:T(?P<hour>\d\d):(?P<minute>[0-5]\d)(?::{_SECONDS})?(?P<zone>Z|{_OFFSET})?)?"
)
_ISO: Final = (
    r"(?P<year>\d{4})-?(?P<month>\d\d)-?(?P<day>\d\d)"
    rf"(?:[T ](?P<hour>\d\d)(?::?(?P<minute>[0-5]\d)(?::?{_SECONDS})?)?(?:Z|{_OFFSET})?)?"
)
_MONTH: Final = rf"(?P<month>{'|'.join(_MONTHS)})[a-z]*\.?"
_YEAR: Final = r"(?P<year>[1-9]\d{3}|\d\d)"
_ZONE_HOURS: Final = {
    "edt": -4, "est": -5, "cdt": -5, "cst": -6, "mdt": -6, "mst": -7, "pdt": -7, "pst": -8,
}  # fmt: skip
_CLOCK: Final = (
    r",? +(?P<hour>\d\d?):(?P<minute>[0-5]?\d)(?::(?P<second>[0-5]?\d)(?:\.(?P<fraction>\d+))?)?"
    r"(?: (?P<half>[AP])M\b)?"
    rf"(?P<zone> (?P<name>{'|'.join(_ZONE_HOURS)})| *(?=[-+GUZ])(?:GMT|UTC?|Z)?"
    r"(?:(?P<sign>[-+])(?P<hours>[01]?\d)(?::?(?P<minutes>[0-5]\d))?)?)?(?: \([^()]*\))?"
)
_INFORMAL: Final = tuple(
    rf"(?:(?:mon|tue|wed|thu|fri|sat|sun)[a-z]*[, ] *)?{layout}"
    for layout in (
        rf"{_MONTH} +(?P<day>\d\d?),? {_YEAR}(?:{_CLOCK})?",
        rf"{_MONTH} +(?P<day>\d\d?){_CLOCK} (?P<year>[1-9]\d\d\d)",
        rf"(?P<day>\d\d?)[- ]{_MONTH},?[- ]{_YEAR}(?:{_CLOCK})?",
        rf"(?P<year>[1-9]\d\d\d)[-/.](?P<month>\d\d?)[-/.](?P<day>\d\d?)(?:{_CLOCK})?",
        rf"(?P<month>\d\d?)[-/.](?P<day>\d\d?)[-/.]{_YEAR}(?:{_CLOCK})?",
    )
)


class InvalidDateError(ValueError):
    """The text is certainly no date in mongosh either."""


def utc(year: int, month: int = 0, day: int = 1, *clock: int) -> int:
    """`Date.UTC`: months count from 0, parts carry, and a year below 100 is in the 1900s."""
    if len(clock) >= len(_UNITS_MS):
        raise TypeError
    return _time(year + 1900 * (0 <= year < 100), month, day, *clock)


def from_local(time: int) -> int:
    """Return the instant at which the local clock shows what a clock in UTC shows at `time`."""
    try:
        local = _EPOCH.replace(tzinfo=None) + timedelta(seconds=time // 1000)
        return int(local.timestamp()) * 1000 + time % 1000
    except (OSError, OverflowError, ValueError):
        raise ValueError("the local time zone is unknown for this year; use UTC") from None


def parse(text: str) -> int:
    """`new Date(text)`. Without an offset the time is local, except in a plain `2026-01-31`."""
    for layout in (_STANDARD, *_INFORMAL):
        if found := re.fullmatch(layout, text, re.ASCII | re.IGNORECASE):
            is_utc = found["zone"] or (layout is _STANDARD and not found["hour"])
            return _time_of(found) if is_utc else from_local(_time_of(found))
    raise _unreadable(text)


def parse_iso(text: str) -> int:
    """`ISODate(text)`. Without an offset the time is in UTC."""
    for layout in (_ISO, _STANDARD):
        if found := re.fullmatch(layout, text, re.ASCII):
            return _time_of(found)
    raise _unreadable(text)


def _unreadable(text: str, kind: type[ValueError] = ValueError) -> ValueError:
    return kind(f'cannot read the date "{text}"; write it as "2026-01-31T12:00:00Z"')


def _time_of(found: re.Match[str]) -> int:
    parts = {name: text.lower() for name, text in found.groupdict().items() if text}
    year, hour, minute, second, hours, minutes = (
        int(parts.get(name, 0)) for name in ("year", "hour", "minute", "second", "hours", "minutes")
    )
    name, day = parts.get("month", "1"), int(parts.get("day", 1))
    month = _MONTHS.index(name) if name in _MONTHS else int(name) - 1
    fraction = int(parts.get("fraction", "").ljust(3, "0")[:3])
    hour_max = 12 if "half" in parts else 23 if minute or second or fraction else 24
    if not (0 <= month < 12 and 1 <= day <= 31 and hour <= hour_max):
        # mongosh may read the numbers in another order, unless only one of them can be the year.
        is_certain = year > 31 or parts["year"] == "0000"
        raise _unreadable(found.string, InvalidDateError if is_certain else ValueError)
    if len(parts["year"]) == 2:
        year += 2000 if year < 50 else 1900
    if "half" in parts:
        hour = hour % 12 + 12 * (parts["half"] == "p")
    hours += _ZONE_HOURS.get(parts.get("name", ""), 0)
    offset = (60 * hours + minutes) * (-1 if parts.get("sign") == "-" else 1)
    return _time(year, month, day, hour, minute - offset, second, fraction)


def _time(year: int, month: int, day: int, *clock: int) -> int:
    years, month = divmod(month, 12)
    cycles, year = divmod(year + years - 2000, 400)
    start = int(datetime(2000 + year, month + 1, 1, tzinfo=UTC).timestamp()) * 1000
    units = zip((day - 1, *clock), _UNITS_MS, strict=False)
    return start + cycles * _CYCLE_MS + sum(int(float(count)) * unit for count, unit in units)
