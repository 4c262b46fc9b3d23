"""The intermediate result of the date string parsers, and its conversion to a date.

Errors are collected and reported together, followed by warnings. Positions are byte offsets, so the
parsers work on a string with one character per UTF-8 byte (`byte_string`).
"""

from __future__ import annotations

from datetime import UTC, datetime, timedelta
from typing import Final

from msgspec import Struct, field

from psdb_base.errors import Code, MongoError
from psdb_query.dates import calendar
from psdb_query.dates.timezones import Zone
from psdb_query.dates.zone_names import ParsedZone
from psdb_query.expressions.dates.date_values import within_range

ParseError = tuple[int, str, str]
"""The position, the message, and the character at that position."""

MONTHS: Final = (
    "January", "February", "March", "April", "May", "June", "July", "August", "September",
    "October", "November", "December",
)  # fmt: skip

_UTC_EPOCH: Final = datetime.fromtimestamp(0, UTC)
_EPOCH: Final = _UTC_EPOCH.replace(tzinfo=None)
_MILLISECOND: Final = timedelta(milliseconds=1)
_ROMAN: Final = ("i", "ii", "iii", "iv", "v", "vi", "vii", "viii", "ix", "x", "xi", "xii")
_MONTH_NUMBERS: Final = (
    {name.lower(): n for n, name in enumerate(MONTHS, 1)}
    | {name[:3].lower(): n for n, name in enumerate(MONTHS, 1)}
    | {name: n for n, name in enumerate(_ROMAN, 1)}
    | {"sept": 9}
)


def month_number(word: str) -> int | None:
    """Return 1 to 12 for a month's name, abbreviation or Roman numeral, otherwise None."""
    return _MONTH_NUMBERS.get(word.lower())


def byte_string(text: str) -> str:
    """Return a string with one character for each UTF-8 byte of `text`."""
    return text if text.isascii() else text.encode("utf-8", "surrogatepass").decode("latin-1")


def conversion_failure(message: str) -> MongoError:
    """Return the error that `onError` catches."""
    return MongoError(Code.CONVERSION_FAILURE, message)


def iso_instant(text: str, zone: Zone) -> int | None:
    """Convert a text in the form of ISO 8601. Return None if only a parser can decide its error."""
    try:
        time = datetime.fromisoformat(text)
    except ValueError:
        return None
    if text[11:13] == "24":  # which Python accepts
        return None
    if time.tzinfo is None:
        ms = zone.instant((time - _EPOCH) // _MILLISECOND)
    elif zone.is_utc:
        ms = (time - _UTC_EPOCH) // _MILLISECOND
    else:
        return None
    return _truncated(ms, time.microsecond % 1000)


def _truncated(ms: int, microseconds: int) -> int:
    """Drop the microseconds after an instant. MongoDB rounds toward 1970, so up before it."""
    return ms + 1 if ms < 0 and microseconds else ms


class ParsedDate(Struct):
    """The date fields parsed so far. Absent fields are None.

    Attributes:
        text: The whole input, for error messages.
        millisecond: Negative where MongoDB's parser leaves it unset.
        microsecond: The part of the fraction below `millisecond`.
        zone: The UTC offset or zone abbreviation in the string.
        errors: The parse errors.
        warnings: Further errors, which are reported after `errors`.
    """

    text: str
    year: int | None = None
    month: int | None = None
    day: int | None = None
    hour: int | None = None
    minute: int | None = None
    second: int | None = None
    millisecond: int | None = None
    microsecond: int = 0
    zone: ParsedZone | None = None
    errors: list[ParseError] = field(default_factory=list)
    warnings: list[ParseError] = field(default_factory=list)

    def set_date(self, year: int | None, month: int | None, day: int | None) -> None:
        self.year, self.month, self.day = year, month, day

    def set_time(self, hour: int, minute: int = 0, second: int = 0, millisecond: int = 0) -> None:
        self.hour, self.minute, self.second, self.millisecond = hour, minute, second, millisecond
        self.microsecond = 0

    def set_fraction(self, digits: str) -> None:
        """Set the fraction of the second, of which MongoDB reads six digits."""
        self.millisecond, self.microsecond = divmod(int(digits[:6].ljust(6, "0")), 1000)

    def check(self, position: int, char: str = "\0", *, has_date: bool) -> None:
        """Raise ConversionFailure (241) for parse errors and invalid or incomplete dates.

        Args:
            position: The parser's current offset.
            char: The character at that offset.
            has_date: Whether the input contained a date, which must then be valid.
        """
        if not _is_time(self.hour or 0, self.minute or 0, self.second or 0):
            self.warnings.append((position, "The parsed time was invalid", char))
        if has_date and not _is_date(self.year, self.month, self.day):
            self.warnings.append((position, "The parsed date was invalid", char))
        if self.errors or self.warnings:
            details = "".join(
                f"; {offset}: {message} '{character if character.isascii() else chr(0xFFFD)}'"
                for offset, message, character in self.errors + self.warnings
            )
            raise conversion_failure(f"Error parsing date string '{self.text}'{details}")
        if None in (self.year, self.month, self.day):
            raise conversion_failure(
                "an incomplete date/time string has been found, with elements missing: "
                f'"{self.text}"'
            )

    def instant(self, zone: Zone, adjusted: int | None = None) -> int:
        """Return the epoch milliseconds of a date that has passed `check`.

        Args:
            zone: The default time zone. It must be UTC if the string has its own zone.
            adjusted: The local time in milliseconds, if relative terms changed it.
        """
        if self.zone is not None and not zone.is_utc:
            zone_kind = (
                f"time zone information ('{self.zone.name}')" if self.zone.name else "GMT offset"
            )
            raise conversion_failure(
                f"you cannot pass in a date/time string with {zone_kind} together with a timezone "
                "argument"
            )
        local = self.local() if adjusted is None else adjusted
        ms = zone.instant(local) if self.zone is None else local - (self.zone.seconds or 0) * 1000
        if not within_range(ms):
            raise MongoError(
                Code.DURATION_OVERFLOW,
                "Overflow casting from a lower-precision duration to a higher-precision duration",
            )
        return _truncated(ms, self.microsecond)

    def local(self) -> int:
        """Return the parsed fields as a local time in milliseconds."""
        return calendar.join(
            self.year or 0, self.month or 0, self.day or 0,
            self.hour or 0, self.minute or 0, self.second or 0, self.millisecond or 0,
        )  # fmt: skip


def _is_time(hour: int, minute: int, second: int) -> bool:
    return 0 <= hour < 24 and 0 <= minute < 60 and 0 <= second < 60


def _is_date(year: int | None, month: int | None, day: int | None) -> bool:
    """Return whether the date exists. A date without a month or a day passes."""
    if month is None or day is None:
        return True
    return 1 <= month <= 12 and 1 <= day <= calendar.days_in_month(year or 0, month)
