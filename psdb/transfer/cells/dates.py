"""Dates in text: ISO 8601, and the usual spellings that have a year of four digits."""

from __future__ import annotations

import re
from datetime import datetime
from typing import Final

_MONTHS: Final = "jan feb mar apr may jun jul aug sep oct nov dec"
_MONTH: Final = (
    "(?i:jan(?:uary)?|feb(?:ruary)?|mar(?:ch)?|apr(?:il)?|may|june?|july?|aug(?:ust)?"
    r"|sep(?:t|tember)?|oct(?:ober)?|(?:nov|dec)(?:ember)?)\.?"
)
_YEAR: Final = r"(?:1[5-9]\d\d|2[01]\d\d|0001|9999)"
"""With another number in its place, `4711-01-02` is more likely a part number."""
_DAY: Final = (
    rf"{_YEAR}(?:-\d\d-\d\d|/\d\d?/\d\d?)|\d{{4}}-\d\d-\d\d(?=T)"
    rf"|\d\d?(?:\.\d\d?\.|/\d\d?/|-\d\d?-|\.?[- ]{_MONTH},?[- ]){_YEAR}|{_MONTH} \d\d?,? {_YEAR}"
)
DATE: Final = (
    rf"(?a:({_DAY})(?:(?:T|,? +)(\d\d?)(:\d\d(?::\d\d(?:[.,]\d+)?)?)"
    r" ?([AaPp][Mm])? ?(?:UTC|GMT|(Z|[-+]\d\d(?::?\d\d)?))?)?)"
)
_DATE: Final = re.compile(DATE)
_PART: Final = re.compile(r"\w+")
OPEN_ORDER: Final = re.compile(r"\s*\d\d?[-/]\d")
"""The start of a date in which either the day or the month may be first."""
DOTTED: Final = re.compile(r"\s*\d\d?\.\d")
"""The start of a date that has the day first, unless `--dateOrder` says otherwise."""
INFERRED_MDY: Final = "m/d/y"
"""The order that a date such as 1/31/2024 settles. It does not apply to dotted dates."""


def parse_date(cell: str, order: str | None = None) -> datetime:
    """Raises ValueError. A time without offset is in UTC.

    `order` is "dmy", "mdy", `INFERRED_MDY`, or None if it is unknown.
    """
    try:
        return datetime.fromisoformat(cell)
    except ValueError:
        match = _DATE.fullmatch(cell.strip())
    if match is None or (order is None and OPEN_ORDER.match(cell)):
        raise ValueError(cell)
    text, hour, rest, noon, offset = match.groups("")
    if text[4] != "-" or not text[:4].isdigit():
        day, month, year = _PART.findall(text)
        if len(day) == 4 and day.isdigit():
            day, year = year, day
        elif day.isalpha() or _has_month_first(text, order):
            day, month = month, day
        number = _MONTHS.split().index(month[:3].lower()) + 1 if month.isalpha() else month
        text = f"{year}-{number:0>2}-{day:0>2}"
    if noon and int(hour) <= 12:
        hour = str(int(hour) % 12 + 12 * (noon[0] in "Pp"))
    return datetime.fromisoformat(f"{text}T{hour:0>2}{rest}{offset}")


def _has_month_first(text: str, order: str | None) -> bool:
    if OPEN_ORDER.match(text):
        return order in ("mdy", INFERRED_MDY)
    return order == "mdy" and DOTTED.match(text) is not None
