"""Date formatting with `%` specifiers. `format_parser` parses dates with the same formats.

`parse_format` validates and tokenizes each format string once.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import lru_cache
from typing import Final

from psdb_base.errors import MongoError
from psdb_query.dates import calendar
from psdb_query.dates.calendar import MS_DAY
from psdb_query.dates.parse_state import MONTHS
from psdb_query.dates.timezones import Zone
from psdb_query.sizes import checked_text

ISO_UTC: Final = "%Y-%m-%dT%H:%M:%S.%LZ"
ISO_LOCAL: Final = "%Y-%m-%dT%H:%M:%S.%L"

Piece = tuple[str, str]
"""`("", literal text)` or `(specifier letter, "")`."""


@lru_cache(maxsize=512)
def parse_format(text: str, letters: str) -> tuple[Piece, ...]:
    """Split a format into literals and the specifiers allowed by `letters`.

    Raises Location18535 for a trailing `%` and Location18536 for an unknown specifier.
    """
    pieces: list[Piece] = []
    literal = ""
    index = 0
    while index < len(text):
        char = text[index]
        if char != "%":
            literal += char
            index += 1
            continue
        if index + 1 == len(text):
            raise MongoError(18535, "Unmatched '%' at end of format string")
        letter = text[index + 1]
        if letter == "%":
            literal += "%"
        elif letter in letters:
            if literal:
                pieces.append(("", literal))
                literal = ""
            pieces.append((letter, ""))
        else:
            raise MongoError(18536, f"Invalid format character '%{letter}' in format string")
        index += 2
    if literal:
        pieces.append(("", literal))
    return tuple(pieces)


# Rendering

TO_STRING_LETTERS: Final = "BGHLMSUVYZbdjmuwz"


def _padded(number: int, width: int) -> str:
    if not 0 <= number <= 9999:
        raise MongoError(
            18537,
            "Could not convert date to string: date component was outside the supported range "
            f"of 0-9999: {number}",
        )
    return str(number).zfill(width)


def _offset_text(offset_ms: int) -> str:
    hours, minutes = divmod(abs(offset_ms) // calendar.MS_MINUTE, 60)
    return f"{'-' if offset_ms < 0 else '+'}{hours:02}{minutes:02}"


def _minutes_text(offset_ms: int) -> str:
    minutes = abs(offset_ms) // calendar.MS_MINUTE
    return str(-minutes if offset_ms < 0 else minutes)


def _day_of_year(parts: calendar.Parts) -> int:
    return calendar.day_of_year(parts.year, parts.month, parts.day)


_RENDERERS: Final[dict[str, Callable[[calendar.Parts, int, int], str]]] = {
    "B": lambda parts, _days, _offset: MONTHS[parts.month - 1],
    "G": lambda _parts, days, _offset: _padded(calendar.iso_week(days)[0], 4),
    "H": lambda parts, _days, _offset: _padded(parts.hour, 2),
    "L": lambda parts, _days, _offset: _padded(parts.millisecond, 3),
    "M": lambda parts, _days, _offset: _padded(parts.minute, 2),
    "S": lambda parts, _days, _offset: _padded(parts.second, 2),
    "U": lambda _parts, days, _offset: _padded(calendar.week_of_year(days), 2),
    "V": lambda _parts, days, _offset: _padded(calendar.iso_week(days)[1], 2),
    "Y": lambda parts, _days, _offset: _padded(parts.year, 4),
    "Z": lambda _parts, _days, offset: _minutes_text(offset),
    "b": lambda parts, _days, _offset: MONTHS[parts.month - 1][:3],
    "d": lambda parts, _days, _offset: _padded(parts.day, 2),
    "j": lambda parts, _days, _offset: _padded(_day_of_year(parts), 3),
    "m": lambda parts, _days, _offset: _padded(parts.month, 2),
    "u": lambda _parts, days, _offset: str(calendar.iso_weekday(days)),
    "w": lambda _parts, days, _offset: str(calendar.weekday(days)),
    "z": lambda _parts, _days, offset: _offset_text(offset),
}


def format_date(ms: int, zone: Zone, text: str) -> str:
    """Format the instant `ms` in a time zone.

    Raises the errors of `parse_format`, and Location18537 for a year outside 0 to 9999.
    """
    pieces = parse_format(text, TO_STRING_LETTERS)
    offset = zone.offset_ms(ms)
    local = ms + offset
    parts = calendar.split(local)
    days = local // MS_DAY
    rendered = [
        _RENDERERS[letter](parts, days, offset) if letter else text for letter, text in pieces
    ]
    return checked_text("".join(rendered))
