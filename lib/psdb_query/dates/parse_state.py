"""What a reader of date strings has found so far, and the date that it makes in the end.

Faults are gathered, and all told together; warnings come after errors. Positions count bytes:
readers work on a text with one character for each byte of its UTF-8 (`bytes_of`).
"""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import Final

from psdb_base.errors import Code, MongoError
from psdb_query.dates import calendar
from psdb_query.dates.timezones import Zone
from psdb_query.dates.zone_names import ZoneWord
from psdb_query.expressions.date_values import within_range

Fault = tuple[int, str, str]
"""Position, message, and the character there."""

MONTHS: Final = (
    "January", "February", "March", "April", "May", "June", "July", "August", "September",
    "October", "November", "December",
)  # fmt: skip

_ROMAN: Final = ("i", "ii", "iii", "iv", "v", "vi", "vii", "viii", "ix", "x", "xi", "xii")
_MONTH_NUMBERS: Final = (
    {name.lower(): n for n, name in enumerate(MONTHS, 1)}
    | {name[:3].lower(): n for n, name in enumerate(MONTHS, 1)}
    | {name: n for n, name in enumerate(_ROMAN, 1)}
    | {"sept": 9}
)


def month_number(word: str) -> int | None:
    """Return 1 to 12 for a month's name, its abbreviation or a Roman number."""
    return _MONTH_NUMBERS.get(word.lower())


def bytes_of(text: str) -> str:
    """Return a text that has a character for each byte."""
    return text if text.isascii() else text.encode("utf-8", "surrogatepass").decode("latin-1")


def conversion_failure(message: str) -> MongoError:
    """Return the error that `onError` catches."""
    return MongoError(Code.CONVERSION_FAILURE, message)


@dataclass(slots=True)
class Reading:
    """Parts of a date: None where they were not given.

    Attributes:
        text: The whole string, for messages.
        millisecond: Below 0 where MongoDB's reader leaves it unset.
        zone: An offset or abbreviation within the string.
        errors: Faults.
        warnings: Faults told after the others.

    """

    text: str
    year: int | None = None
    month: int | None = None
    day: int | None = None
    hour: int | None = None
    minute: int | None = None
    second: int | None = None
    millisecond: int | None = None
    zone: ZoneWord | None = None
    errors: list[Fault] = field(default_factory=list)
    warnings: list[Fault] = field(default_factory=list)

    def set_date(self, year: int | None, month: int | None, day: int | None) -> None:
        """Set year, month and day."""
        self.year, self.month, self.day = year, month, day

    def set_time(self, hour: int, minute: int = 0, second: int = 0, millisecond: int = 0) -> None:
        """Set the time of the day."""
        self.hour, self.minute, self.second, self.millisecond = hour, minute, second, millisecond

    def check(self, position: int, char: str = "\0", *, dated: bool) -> None:
        """Refuse what is faulty, or a date or time that does not exist, or parts that are missing.

        Args:
            position: Where the reader stands.
            char: What is there.
            dated: A date was given that has to exist.

        """
        if not _is_time(self.hour or 0, self.minute or 0, self.second or 0):
            self.warnings.append((position, "The parsed time was invalid", char))
        if dated and not _is_date(self.year, self.month, self.day):
            self.warnings.append((position, "The parsed date was invalid", char))
        faults = "".join(
            f"; {at}: {message} '{shown if shown.isascii() else chr(0xFFFD)}'"
            for at, message, shown in self.errors + self.warnings
        )
        if faults:
            raise conversion_failure(f"Error parsing date string '{self.text}'{faults}")
        if None in (self.year, self.month, self.day):
            raise conversion_failure(
                "an incomplete date/time string has been found, with elements missing: "
                f'"{self.text}"'
            )

    def instant(self, zone: Zone, moved: int | None = None) -> int:
        """Return milliseconds since 1970 of a checked reading.

        Args:
            zone: Of a string without a zone; with one it must be UTC.
            moved: The local time in milliseconds, where it is not simply that of the parts.

        """
        if self.zone is not None and not zone.is_utc:
            what = f"time zone information ('{self.zone.name}')" if self.zone.name else "GMT offset"
            raise conversion_failure(
                f"you cannot pass in a date/time string with {what} together with a timezone "
                "argument"
            )
        local = self.local() if moved is None else moved
        ms = zone.instant(local) if self.zone is None else local - (self.zone.seconds or 0) * 1000
        if not within_range(ms):
            raise MongoError(
                Code.DURATION_OVERFLOW,
                "Overflow casting from a lower-precision duration to a higher-precision duration",
            )
        return ms

    def local(self) -> int:
        """Return the parts as milliseconds on the clock that they were read from."""
        return calendar.join(
            self.year or 0, self.month or 0, self.day or 0,
            self.hour or 0, self.minute or 0, self.second or 0, self.millisecond or 0,
        )  # fmt: skip


def _is_time(hour: int, minute: int, second: int) -> bool:
    return 0 <= hour < 24 and 0 <= minute < 60 and 0 <= second < 60


def _is_date(year: int | None, month: int | None, day: int | None) -> bool:
    """Tell whether there is such a day, as far as one was given."""
    if month is None or day is None:
        return True
    return 1 <= month <= 12 and 1 <= day <= calendar.days_in_month(year or 0, month)
