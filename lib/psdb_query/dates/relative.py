"""Relative times in date strings: `+2 days`, `first monday of`, `last day of`, `next week`."""

from __future__ import annotations

import re
from typing import Final

from msgspec import Struct

from psdb_query.dates import calendar
from psdb_query.dates.calendar import MS_DAY, MS_HOUR, MS_MINUTE, MS_SECOND

AMOUNTS: Final = {
    "eight": 8, "eighth": 8, "eleventh": 11, "fifth": 5, "first": 1, "fourth": 4, "last": -1,
    "next": 1, "ninth": 9, "previous": -1, "second": 2, "seventh": 7, "sixth": 6, "tenth": 10,
    "third": 3, "this": 0, "twelfth": 12,
}  # fmt: skip
DAYS: Final = {
    "sunday": 0, "monday": 1, "tuesday": 2, "wednesday": 3, "thursday": 4, "friday": 5,
    "saturday": 6,
}  # fmt: skip
_SPANS: Final = {
    "msec": 1, "millisecond": 1, "ms": 1, "sec": MS_SECOND, "second": MS_SECOND, "min": MS_MINUTE,
    "minute": MS_MINUTE, "hour": MS_HOUR,
}  # fmt: skip
_DAY_SPANS: Final = {"day": 1, "week": 7, "fortnight": 14, "forthnight": 14}
_MONTH_SPANS: Final = {"month": 1, "year": 12}
_IGNORED_UNITS: Final = frozenset(("microsecond", "usec"))
UNITS: Final = sorted(
    [
        *(f"{unit}s?" for unit in (*_SPANS, *_DAY_SPANS, *_MONTH_SPANS, *_IGNORED_UNITS, "weekday")
          if unit != "week"),
        "weeks", *(f"{day}s?" for day in DAYS), *(day[:3] for day in DAYS),
    ],
    key=len, reverse=True,
)  # fmt: skip
"""Patterns for unit words, longest first. Singular `week` is allowed only in some forms."""
_WORD: Final = re.compile(r"[^ \t,;:/.()-]+")
_SHORT_DAYS: Final = {name[:3]: number for name, number in DAYS.items()}


def day_of_week(word: str) -> int | None:
    """Return 0 for Sunday to 6 for Saturday. Only the first three letters are compared."""
    return _SHORT_DAYS.get(word[:3])


class Relative(Struct):
    """The relative terms of a date string, which are applied after parsing.

    Attributes:
        ms: The sum of hours and smaller units.
        days: The sum of days and weeks.
        months: The sum of months and years.
        weekday: The day of the week to move to, with Sunday as 0.
        behavior: How `weekday` is found: 0 for strictly after the date, 1 for on or after the date,
            and 2 for within the same week.
        edge: 1 for the first day of the month, -1 for the last.
        nth: The occurrence (-1 for the last) and the weekday, as in `first monday of`.
        workdays: A number of days that excludes Saturdays and Sundays.
    """

    ms: int = 0
    days: int = 0
    months: int = 0
    weekday: int | None = None
    behavior: int = 0
    edge: int = 0
    nth: tuple[int, int] | None = None
    workdays: int | None = None

    def add(self, amount: int, text: str, behavior: int = 1) -> bool:
        """Add an amount of the unit that `text` begins with. Return whether to reset the time."""
        match = _WORD.search(text)
        unit = match[0].lower() if match else ""
        singular = unit.removesuffix("s") if unit != "ms" else unit
        if singular in _SPANS:
            self.ms += amount * _SPANS[singular]
        elif singular in _DAY_SPANS:
            self.days += amount * _DAY_SPANS[singular]
        elif singular in _MONTH_SPANS:
            self.months += amount * _MONTH_SPANS[singular]
        elif singular == "weekday":
            self.workdays = (self.workdays or 0) + amount
            return True
        elif (weekday := day_of_week(unit)) is not None:
            self.days += (amount - 1 if amount > 0 else amount) * 7
            self.weekday, self.behavior = weekday, behavior
            return True
        return False

    def invert(self) -> None:
        """Negate all amounts, for `ago`."""
        self.ms, self.days, self.months = -self.ms, -self.days, -self.months
        self.workdays = None if self.workdays is None else -self.workdays
        if self.weekday is not None:
            self.weekday = -self.weekday or -7

    def apply(self, local: int) -> int:
        """Apply the relative terms to a local time in milliseconds."""
        if self.weekday is not None:
            local += self._to_weekday(local // MS_DAY) * MS_DAY
        if self.months or self.edge:
            days, time = divmod(local, MS_DAY)
            year, month, day = calendar.civil_from_days(days)
            month += self.months
            if self.edge:
                month, day = (month, 1) if self.edge > 0 else (month + 1, 0)
            local = calendar.join(year, month, day, 0, 0, 0, time)
        local += self.ms + (0 if self.edge else self.days * MS_DAY)
        if self.nth is not None:
            local = self._nth_weekday(local)
        if self.workdays is not None:
            local += _workdays(local // MS_DAY, self.workdays) * MS_DAY
        return local

    def _to_weekday(self, days: int) -> int:
        assert self.weekday is not None
        current = calendar.weekday(days) - 1
        if self.behavior == 2:
            target = self.weekday
            if current == 0 and target != 0:
                target -= 7
            elif target == 0 and current != 0:
                target = 7
            return target - current
        ahead = self.weekday - current
        if (self.days < 0 and ahead < 0) or (self.days >= 0 and ahead <= -self.behavior):
            ahead += 7
        return ahead if self.weekday >= 0 else -(7 - (abs(self.weekday) - current))

    def _nth_weekday(self, local: int) -> int:
        assert self.nth is not None
        number, weekday = self.nth
        days, time = divmod(local, MS_DAY)
        year, month, _ = calendar.civil_from_days(days)
        if number > 0:
            first = calendar.days_from_civil(year, month, 1)
            first += (weekday - (calendar.weekday(first) - 1)) % 7 + (number - 1) * 7
        else:
            carried, index = divmod(month, 12)
            first = calendar.days_from_civil(year + carried, index + 1, 1) - 1
            first -= (calendar.weekday(first) - 1 - weekday) % 7 + (-number - 1) * 7
        return first * MS_DAY + time


def _workdays(days: int, amount: int) -> int:
    """Convert workdays to calendar days. Zero workdays from a weekend moves to Monday."""
    step = 1 if amount >= 0 else -1
    weeks, rest = divmod(abs(amount), 5)
    offset = weeks * 7 * step
    while calendar.iso_weekday(days + offset) > 5:
        offset -= step if amount else -step
    while rest:
        offset += step
        rest -= calendar.iso_weekday(days + offset) <= 5
    return offset
