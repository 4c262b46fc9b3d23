"""JavaScript's dates, as milliseconds since 1970. Each function gives mongosh's value, or raises.

mongosh finds a date in almost any text, and so must a script. A date in a data file or a command
must have one of the layouts below, so that no part of it is ignored.
"""

from __future__ import annotations

import re
from calendar import monthrange
from contextlib import suppress
from datetime import UTC, datetime, timedelta, tzinfo
from typing import Final

from psdb.notation.date_text import MONTHS, ZONE_HOURS, InvalidDateError, fields_of

_EPOCH: Final = datetime(1970, 1, 1, tzinfo=UTC)
_UNITS_MS: Final = (86_400_000, 3_600_000, 60_000, 1000, 1)
_CYCLE_MS: Final = 146_097 * _UNITS_MS[0]
"""The Gregorian calendar repeats every 400 years."""
_TIME_MAX: Final = 10**8 * _UNITS_MS[0]
_local_zone: tzinfo | None = None
"""The zone of a time without an offset. None stands for the machine's."""

_SECONDS: Final = r"(?P<second>[0-5]\d)(?:\.(?P<fraction>\d+))?"
_OFFSET: Final = r"(?P<sign>[-+])(?P<hours>[01]\d|2[0-3]):?(?P<minutes>[0-5]\d)"
_STANDARD: Final = (
    r"(?P<year>\d{4}|[-+]\d{6})(?:-(?P<month>0[1-9]|1[0-2])(?:-(?P<day>0[1-9]|[12]\d|3[01]))?)?"
    rf"(?:T(?P<hour>\d\d):(?P<minute>[0-5]\d)(?::{_SECONDS})?(?P<zone>Z|{_OFFSET})?)?"
)
_ISO: Final = (
    r"(?P<year>\d{4})-?(?P<month>\d\d)-?(?P<day>\d\d)"
    rf"(?:[T ](?P<hour>\d\d)(?::?(?P<minute>[0-5]\d)(?::?{_SECONDS})?)?(?:Z|{_OFFSET})?)?"
)
_ISO_TEXT: Final = (
    "{year}-{month}-{day}T{hour}:{minute}:{second}.{fraction:.3}{sign}{hours}{minutes}"
)
_ISO_DEFAULTS: Final = {
    "month": "01", "day": "01", "hour": "00", "minute": "00", "second": "00", "fraction": "0",
    "sign": "+", "hours": "00", "minutes": "00",
}  # fmt: skip
_MONTH: Final = rf"(?:{'|'.join(MONTHS)})[a-z]*\.?"
_DAY: Final = r"(?:0?[1-9]|[12]\d|3[01])"
_YEAR: Final = r"(?:[1-9]\d{3}|\d\d)"
_CLOCK: Final = (
    r",? +\d\d?:[0-5]?\d(?::[0-5]?\d(?:\.\d+)?)?(?: [AP]M\b)?"
    rf"(?: (?:{'|'.join(ZONE_HOURS)})| *(?=[-+GUZ])(?:GMT|UTC?|Z)?"
    r"(?:[-+][01]?\d(?::?[0-5]\d)?)?)?(?: \([^()]*\))?"
)
_INFORMAL: Final = tuple(
    rf"(?:(?:mon|tue|wed|thu|fri|sat|sun)[a-z]*[, ] *)?{layout}"
    for layout in (
        rf"{_MONTH} +{_DAY},? {_YEAR}(?:{_CLOCK})?",
        rf"{_MONTH} +{_DAY}{_CLOCK} [1-9]\d\d\d",
        rf"{_DAY}[- ]{_MONTH},?[- ]{_YEAR}(?:{_CLOCK})?",
        rf"[1-9]\d\d\d[-/.]\d\d?[-/.]{_DAY}(?:{_CLOCK})?",
        rf"(?:0?[1-9]|1[0-2])[-/.]{_DAY}[-/.]{_YEAR}(?:{_CLOCK})?",
    )
)


def utc(year: int, month: int = 0, day: int = 1, *clock: int) -> int:
    """`Date.UTC`: months count from 0, parts carry, and a year below 100 is in the 1900s."""
    if len(clock) >= len(_UNITS_MS):
        raise TypeError
    return _time(year + 1900 * (0 <= year < 100), month, day, *clock)


def set_local_zone(zone: tzinfo) -> None:
    """Replace the machine's time zone in this process. Windows has no `time.tzset` for that."""
    global _local_zone  # noqa: PLW0603 -- one for each process
    _local_zone = zone


def from_local(time: int) -> int:
    """Return the instant at which the local clock shows what a clock in UTC shows at `time`."""
    # Beyond the years of `datetime`, a zone has the offsets of the nearest cycle.
    cycles = time // _CYCLE_MS
    shift = (cycles - max(-4, min(cycles, 4))) * _CYCLE_MS
    try:
        local = _EPOCH.replace(tzinfo=_local_zone) + timedelta(seconds=(time - shift) // 1000)
        return int(local.timestamp()) * 1000 + time % 1000 + shift
    except OSError, OverflowError, ValueError:  # Windows has no offsets before 1970
        raise ValueError("the local time zone is unknown for this year; use UTC") from None


def parse_any(text: str) -> int:
    """`new Date(text)`. Without an offset the time is local, except in a plain `2026-01-31`."""
    year, month, day, clock, offset = fields_of(text)
    time = _time(year, month - 1, day, *clock)
    time = from_local(time) if offset is None else time - offset * 1000
    if abs(time) > _TIME_MAX:
        raise InvalidDateError
    return time


def parse(text: str, *, carries: bool = True) -> int:
    """Like `parse_any`, for the usual layouts only. See `parse_iso` for `carries`."""
    layouts = (_STANDARD, *_INFORMAL)
    if any(re.fullmatch(layout, text, re.ASCII | re.IGNORECASE) for layout in layouts):
        with suppress(InvalidDateError):
            return (parse_any if carries else _parse_existing)(text)
    raise _unreadable(text)


def _parse_existing(text: str) -> int:
    """Like `parse_any`, but refuse 31 February, which that takes for a day in March."""
    year, month, day, *_ = fields_of(text)
    if day > (days := monthrange(2000 + year % 400, month)[1]):
        raise ValueError(f"the date does not exist: month {month} of {year} has {days} days")
    return parse_any(text)


def parse_iso(text: str, *, carries: bool = True) -> int:
    """`ISODate(text)`, in UTC without an offset. `carries` allows a day beyond its month's last."""
    found = re.fullmatch(_ISO, text, re.ASCII) or re.fullmatch(_STANDARD, text, re.ASCII)
    if found:
        parts = _ISO_DEFAULTS | {name: part for name, part in found.groupdict().items() if part}
        with suppress(InvalidDateError):
            return (parse_any if carries else _parse_existing)(_ISO_TEXT.format_map(parts))
    raise _unreadable(text)


def _unreadable(text: str) -> ValueError:
    return ValueError(f'cannot read the date "{text}"; write it as "2026-01-31T12:00:00Z"')


def _time(year: int, month: int, day: int, *clock: int) -> int:
    years, month = divmod(month, 12)
    cycles, year = divmod(year + years - 2000, 400)
    start = int(datetime(2000 + year, month + 1, 1, tzinfo=UTC).timestamp()) * 1000
    units = zip((day - 1, *clock), _UNITS_MS, strict=False)
    return start + cycles * _CYCLE_MS + sum(int(float(count)) * unit for count, unit in units)
