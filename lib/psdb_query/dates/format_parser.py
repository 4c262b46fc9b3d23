"""Dates read by a format.

Numbers may have fewer digits than their width. What does not fit is noted, and reading goes on
with the next digits, so that all faults are told together.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from psdb_query.dates import calendar
from psdb_query.dates.format import Piece, parse_format
from psdb_query.dates.parse_state import Reading, bytes_of, month_number
from psdb_query.dates.timezones import Zone
from psdb_query.dates.zone_names import ZoneWord, read_zone

LETTERS: Final = "BGHLMSVYZbdjmuz"

_DIGITS: Final = "0123456789"
_NUMBERS: Final[dict[str, tuple[int, str]]] = {
    "G": (4, "A four digit ISO year could not be found"),
    "H": (2, "A two digit hour could not be found"),
    "L": (3, "A three digit millisecond could not be found"),
    "M": (2, "A two digit minute could not be found"),
    "S": (2, "A two digit second could not be found"),
    "V": (2, "A two digit ISO week could not be found"),
    "Y": (4, "A four digit year could not be found"),
    "d": (2, "A two digit day could not be found"),
    "j": (3, "A three digit day-of-year could not be found"),
    "m": (2, "A two digit month could not be found"),
    "u": (1, "A single digit day of week could not be found"),
}
"""Most digits of a numeric specifier and what is said when there are none."""
_FULL_WIDTH: Final = frozenset("MS")


class _Reader:
    """One pass over a text."""

    def __init__(self, text: str) -> None:
        self.text = bytes_of(text)
        self.at = 0
        self.found = Reading(text)
        self.iso: dict[str, int] = {}

    def complain(self, message: str, at: int | None = None) -> None:
        """Note a fault at a place, or where the reader stands."""
        place = self.at if at is None else at
        self.found.errors.append((place, message, self.text[place : place + 1] or "\0"))

    def number(self, letter: str) -> str | None:
        """Return the next digits, None where there are none left."""
        width, missing = _NUMBERS[letter]
        start = self.at
        if letter != "u" and self.text[start] not in _DIGITS:
            self.complain("Unexpected data found.")
        while self.at < len(self.text) and self.text[self.at] not in _DIGITS:
            self.at += 1
        begin = self.at
        most = min(len(self.text), begin + width)
        while self.at < most and self.text[self.at] in _DIGITS:
            self.at += 1
        digits = self.text[begin : self.at]
        if not digits or (letter in _FULL_WIDTH and len(digits) < width):
            self.complain(missing, start)
            return None
        return digits

    def read(self, letter: str) -> None:
        """Read one specifier."""
        special = _SPECIAL.get(letter)
        if special is not None:
            special(self)
            return
        digits = self.number(letter)
        if digits is None:
            return
        if letter == "G":
            self.iso["G"] = int(digits)
        else:
            setattr(self.found, _FIELDS[letter], int(digits))


def _day_of_year(reader: _Reader) -> None:
    if reader.found.year is None:
        reader.complain("A 'day of year' can only come after a year has been found")
    digits = reader.number("j")
    if digits is not None and reader.found.year is not None:
        # The days of a year are counted from 0 here, and from 1 where dates are written.
        days = calendar.days_from_civil(reader.found.year, 1, 1) + int(digits)
        reader.found.set_date(*calendar.civil_from_days(days))


def _millisecond(reader: _Reader) -> None:
    digits = reader.number("L")
    if digits is not None:
        reader.found.millisecond = int(digits.ljust(3, "0"))


def _bounded(letter: str, what: str, most: int) -> Callable[[_Reader], None]:
    def read(reader: _Reader) -> None:
        start = reader.at
        digits = reader.number(letter)
        if digits is not None:
            if not 1 <= int(digits) <= most:
                reader.complain(f"{what} must be between 1 and {most}", start)
            reader.iso[letter] = int(digits)

    return read


def _month_name(reader: _Reader) -> None:
    end = reader.at
    while end < len(reader.text) and reader.text[end].isascii() and reader.text[end].isalpha():
        end += 1
    number = month_number(reader.text[reader.at : end])
    if number is None:
        reader.complain("A textual month could not be found")
    reader.found.month, reader.at = number, end


def _zone(reader: _Reader) -> None:
    zone = read_zone(reader.text, reader.at)
    if zone.seconds is None:
        reader.complain("passing a time zone identifier as part of the string is not allowed")
    reader.found.zone = zone
    reader.at = zone.end


def _zone_minutes(reader: _Reader) -> None:
    sign = reader.text[reader.at]
    if sign not in "+-":
        reader.complain("Invalid timezone offset in minutes")
        return
    start = reader.at = reader.at + 1
    while reader.at < len(reader.text) and reader.text[reader.at] in _DIGITS:
        reader.at += 1
    minutes = int(reader.text[start : reader.at] or 0)
    reader.found.zone = ZoneWord(reader.at, -minutes * 60 if sign == "-" else minutes * 60, "")


_FIELDS: Final = {
    "H": "hour", "M": "minute", "S": "second", "Y": "year", "d": "day", "m": "month",
}  # fmt: skip
_SPECIAL: Final[dict[str, Callable[[_Reader], None]]] = {
    "B": _month_name,
    "L": _millisecond,
    "V": _bounded("V", "ISO Week", 53),
    "Z": _zone_minutes,
    "b": _month_name,
    "j": _day_of_year,
    "u": _bounded("u", "Day of week", 7),
    "z": _zone,
}


def read_date(text: str, zone: Zone, format_text: str) -> int:
    """Read a date by a format; milliseconds since 1970.

    Raises MongoError 18535, 18536 (the format) and 241 ConversionFailure (the text).
    """
    pieces = parse_format(format_text, LETTERS)
    reader = _Reader(text)
    _read_pieces(reader, pieces)
    if reader.iso:
        _take_iso(reader)
    char = reader.text[reader.at : reader.at + 1] or "\0"
    reader.found.check(reader.at, char, dated=reader.found.year is not None)
    return reader.found.instant(zone)


def _read_pieces(reader: _Reader, pieces: tuple[Piece, ...]) -> None:
    size = len(reader.text)
    for letter, literal in pieces:
        for char in bytes_of(literal) or " ":
            if reader.at >= size:
                reader.complain("Not enough data available to satisfy format")
                return
            if letter:
                reader.read(letter)
                continue
            if reader.text[reader.at] != char:
                reader.complain("Format literal not found")
            reader.at += 1
    if reader.at < size:
        reader.complain("Trailing data")


def _take_iso(reader: _Reader) -> None:
    found, year = reader.found, reader.iso.get("G")
    natural = (found.year, found.month, found.day) != (None, None, None)
    for _ in range((found.year is not None) + (natural and year is not None)):
        reader.complain("Mixing of ISO dates with natural dates is not allowed")
    if year is None:
        place = (reader.at, "The parsed date was invalid", reader.text[reader.at :][:1] or "\0")
        found.warnings.append(place)
        found.set_date(None, None, None)
        return
    if natural:
        return
    days = calendar.first_iso_monday(year)
    days += (reader.iso.get("V", 1) - 1) * 7 + reader.iso.get("u", 1) - 1
    reader.found.set_date(*calendar.civil_from_days(days))
