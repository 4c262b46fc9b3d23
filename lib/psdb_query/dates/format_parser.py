"""Parsing of date strings with an explicit `%` format, for `$dateFromString`.

Numbers may have fewer digits than their field width. After a mismatch the parser records an error
and continues at the next digits, so that all errors are reported together.
"""

from __future__ import annotations

import re
from collections.abc import Callable
from functools import lru_cache
from typing import Final

from psdb_query.dates import calendar
from psdb_query.dates.format import Piece, parse_format
from psdb_query.dates.parse_state import ParsedDate, byte_string, iso_instant, month_number
from psdb_query.dates.timezones import Zone
from psdb_query.dates.zone_names import ParsedZone, read_zone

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
"""The maximum width of each numeric specifier, and the error message if it has no digits."""
_FULL_WIDTH: Final = frozenset("MS")


class _Reader:
    """The state of one pass over a date string."""

    def __init__(self, text: str) -> None:
        self.text = byte_string(text)
        self.offset = 0
        self.parsed = ParsedDate(text)
        self.iso: dict[str, int] = {}

    def add_error(self, message: str, offset: int | None = None) -> None:
        """Record an error at the given offset, by default the current one."""
        position = self.offset if offset is None else offset
        self.parsed.errors.append((position, message, self.text[position : position + 1] or "\0"))

    def number(self, letter: str) -> str | None:
        """Consume the digits of a numeric specifier. Return None if they are missing."""
        width, missing = _NUMBERS[letter]
        start = self.offset
        if letter != "u" and self.text[start] not in _DIGITS:
            self.add_error("Unexpected data found.")
        while self.offset < len(self.text) and self.text[self.offset] not in _DIGITS:
            self.offset += 1
        begin = self.offset
        limit = min(len(self.text), begin + width)
        while self.offset < limit and self.text[self.offset] in _DIGITS:
            self.offset += 1
        digits = self.text[begin : self.offset]
        if not digits or (letter in _FULL_WIDTH and len(digits) < width):
            self.add_error(missing, start)
            return None
        return digits

    def read(self, letter: str) -> None:
        """Consume the input for one specifier."""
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
            setattr(self.parsed, _FIELDS[letter], int(digits))


def _day_of_year(reader: _Reader) -> None:
    if reader.parsed.year is None:
        reader.add_error("A 'day of year' can only come after a year has been found")
    digits = reader.number("j")
    if digits is not None and reader.parsed.year is not None:
        # `%j` counts from 0 when parsing, although it counts from 1 when formatting.
        days = calendar.days_from_civil(reader.parsed.year, 1, 1) + int(digits)
        reader.parsed.set_date(*calendar.civil_from_days(days))


def _millisecond(reader: _Reader) -> None:
    digits = reader.number("L")
    if digits is not None:
        reader.parsed.millisecond = int(digits.ljust(3, "0"))


def _bounded(letter: str, label: str, limit: int) -> Callable[[_Reader], None]:
    def read(reader: _Reader) -> None:
        start = reader.offset
        digits = reader.number(letter)
        if digits is not None:
            if not 1 <= int(digits) <= limit:
                reader.add_error(f"{label} must be between 1 and {limit}", start)
            reader.iso[letter] = int(digits)

    return read


def _month_name(reader: _Reader) -> None:
    end = reader.offset
    while end < len(reader.text) and reader.text[end].isascii() and reader.text[end].isalpha():
        end += 1
    number = month_number(reader.text[reader.offset : end])
    if number is None:
        reader.add_error("A textual month could not be found")
    reader.parsed.month, reader.offset = number, end


def _zone(reader: _Reader) -> None:
    zone = read_zone(reader.text, reader.offset)
    if zone.seconds is None:
        reader.add_error("passing a time zone identifier as part of the string is not allowed")
    reader.parsed.zone = zone
    reader.offset = zone.end


def _zone_minutes(reader: _Reader) -> None:
    sign = reader.text[reader.offset]
    if sign not in "+-":
        reader.add_error("Invalid timezone offset in minutes")
        return
    start = reader.offset = reader.offset + 1
    while reader.offset < len(reader.text) and reader.text[reader.offset] in _DIGITS:
        reader.offset += 1
    minutes = int(reader.text[start : reader.offset] or 0)
    reader.parsed.zone = ParsedZone(
        reader.offset, -minutes * 60 if sign == "-" else minutes * 60, ""
    )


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
    """Parse a date with a format and return epoch milliseconds.

    Raises the errors of `parse_format`, and ConversionFailure (241) for an invalid date string.
    """
    if (regular := _regular_form(format_text)) and (match := regular[0].fullmatch(text)):
        if (ms := iso_instant(regular[1].format(*match.groups()), zone)) is not None:
            return ms
    pieces = parse_format(format_text, LETTERS)
    reader = _Reader(text)
    _read_pieces(reader, pieces)
    if reader.iso:
        _take_iso(reader)
    char = reader.text[reader.offset : reader.offset + 1] or "\0"
    reader.parsed.check(reader.offset, char, has_date=reader.parsed.year is not None)
    return reader.parsed.instant(zone)


@lru_cache(maxsize=64)
def _regular_form(format_text: str) -> tuple[re.Pattern[str], str] | None:
    """Return a pattern for the texts whose numbers have their full widths, as most do.

    The second result is a template that arranges the pattern's groups as in ISO 8601.
    """
    pieces = parse_format(format_text, LETTERS)
    letters = [letter for letter, _ in pieces if letter]
    if len(set(letters)) < len(letters) or not set("Ymd") <= set(letters) <= set("YmdHMSL"):
        return None
    pattern = "".join(
        f"([0-9]{{{_NUMBERS[letter][0]}}})" if letter else re.escape(literal)
        for letter, literal in pieces
    )
    fields = dict.fromkeys("HMSL", "00") | {name: f"{{{at}}}" for at, name in enumerate(letters)}
    return re.compile(pattern), "{Y}-{m}-{d}T{H}:{M}:{S}.{L}".format_map(fields)


def _read_pieces(reader: _Reader, pieces: tuple[Piece, ...]) -> None:
    size = len(reader.text)
    for letter, literal in pieces:
        for char in byte_string(literal) or " ":
            if reader.offset >= size:
                reader.add_error("Not enough data available to satisfy format")
                return
            if letter:
                reader.read(letter)
                continue
            if reader.text[reader.offset] != char:
                reader.add_error("Format literal not found")
            reader.offset += 1
    if reader.offset < size:
        reader.add_error("Trailing data")


def _take_iso(reader: _Reader) -> None:
    parsed, year = reader.parsed, reader.iso.get("G")
    natural = (parsed.year, parsed.month, parsed.day) != (None, None, None)
    for _ in range((parsed.year is not None) + (natural and year is not None)):
        reader.add_error("Mixing of ISO dates with natural dates is not allowed")
    if year is None:
        warning = (
            reader.offset,
            "The parsed date was invalid",
            reader.text[reader.offset :][:1] or "\0",
        )
        parsed.warnings.append(warning)
        parsed.set_date(None, None, None)
        return
    if natural:
        return
    days = calendar.first_iso_monday(year)
    days += (reader.iso.get("V", 1) - 1) * 7 + reader.iso.get("u", 1) - 1
    reader.parsed.set_date(*calendar.civil_from_days(days))
