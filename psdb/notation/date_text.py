"""The fields that Node's `new Date(text)` finds in a text.

The language standardizes only a form of ISO 8601. Node reads that first, and then takes any further
numbers and words by rules of its own, so `"Room 12"` is a date and `"1700000000"` is none. The
libraries that parse dates have other rules. tests/e2e/shell/test_shell_dates.py compares with Node.
"""

from __future__ import annotations

import re
from typing import Final, NamedTuple

MONTHS: Final = (
    "jan", "feb", "mar", "apr", "may", "jun", "jul", "aug", "sep", "oct", "nov", "dec",
)  # fmt: skip
ZONE_HOURS: Final = {
    "gmt": 0, "ut": 0, "utc": 0, "z": 0,
    "edt": -4, "est": -5, "cdt": -5, "cst": -6, "mdt": -6, "mst": -7, "pdt": -7, "pst": -8,
}  # fmt: skip

_SPACE: Final = r"\t-\r \xa0\u1680\u2000-\u200a\u202f\u205f\u3000\ufeff"
_LETTER: Final = rf"[^\0-@{_SPACE}]"
_PIECE: Final = re.compile(rf"[0-9]+|{_LETTER}+|(?s:.)")
_STANDARD_DATE: Final = re.compile(
    r"(\d{4}|(?!-0{6})[-+]\d{6})(?!\d)"
    r"(?:-(?:(0[1-9]|1[0-2])(?!\d)(?:-(?:(0[1-9]|[12]\d|3[01])(?!\d))?)?)?)?",
    re.ASCII,
)
_STANDARD_TIME: Final = re.compile(
    r"[Tt](\d\d):(\d\d)(?::(\d\d)(?:\.(\d+))?)?(?:([Zz])|([-+])([01]\d|2[0-3]):?([0-5]\d))?",
    re.ASCII,
)
_DIGITS_MAX: Final = 9
"""Node ignores the further significant digits of a number."""


class DateFields(NamedTuple):
    """`month` counts from 1. `offset` is in seconds east of UTC, or None for local time."""

    year: int
    month: int
    day: int
    clock: tuple[int, ...]
    offset: int | None


class InvalidDateError(ValueError):
    """The text gives an invalid date in Node."""


def fields_of(text: str) -> DateFields:
    """Return the fields of a date, or raise InvalidDateError."""
    reader = _Reader()
    reader.read(text.partition("\0")[0])
    return DateFields(*reader.date(), reader.time_of_day(), reader.offset())


def _require(condition: object) -> None:
    if not condition:
        raise InvalidDateError


def _is_number(piece: str) -> bool:
    return "0" <= piece[:1] <= "9"


def _is_word(piece: str) -> bool:
    return bool(re.match(_LETTER, piece))


def _number(digits: str) -> int:
    return int(digits.lstrip("0")[:_DIGITS_MAX] or 0)


def _milliseconds(digits: str) -> int:
    return int(_number(digits) * 1000 // 10 ** min(len(digits), _DIGITS_MAX))


def _pieces(text: str) -> list[str]:
    """Split a text into numbers, words and characters. A comment in parentheses becomes `(`."""
    pieces, depth = [], 0
    for piece in _PIECE.findall(text):
        if not depth:
            pieces.append(piece.lower() if piece.isascii() else piece)
        depth += (piece == "(") - (depth > 0 and piece == ")")
    return pieces


class _Reader:
    def __init__(self) -> None:
        self._rest: list[str] = []  # the pieces, from last to first
        self._numbers: list[int] = []  # those of the date, whose order is decided at the end
        self._month: int | None = None  # if it has a name
        self._clock: list[int] = []
        self._half: str | None = None
        self._sign = 1
        self._zone_hours: int | None = None
        self._zone_minutes: int | None = None
        self._is_standard = self._has_number = False

    def read(self, text: str) -> None:
        if found := _STANDARD_DATE.match(text):
            self._numbers = [int(part) for part in found.groups() if part]
            self._has_number, text = True, text[found.end() :]
            if not found[0].endswith("-") and _pieces(text)[:1] in ([], ["t"]):
                self._read_standard_time(text)
                return
        elif found := re.match(r"-0{6}(?![0-9])", text):
            text = text[found.end() :]
        self._rest = _pieces(text)[::-1]
        while self._rest:
            piece = self._rest.pop()
            if _is_number(piece):
                self._read_number(_number(piece))
            elif _is_word(piece):
                self._read_word(piece)
            elif piece in "+-" and (self._clock or self._zone_hours == self._zone_minutes == 0):
                self._read_offset(piece)
            else:
                _require(piece not in "+-)" or not self._has_number)

    def _read_standard_time(self, text: str) -> None:
        self._is_standard = True
        if not text:
            self._zone_hours = 0
            return
        if not (found := _STANDARD_TIME.fullmatch(text)):
            raise InvalidDateError
        *clock, fraction, utc, sign, hours, minutes = found.groups("")
        self._clock = [*map(_number, clock), _milliseconds(fraction)]
        _require(self._clock[0] < 24 or not _number(fraction))
        if utc or sign:
            self._sign = -1 if sign == "-" else 1
            self._zone_hours, self._zone_minutes = _number(hours), _number(minutes)

    def _peek(self) -> str:
        return self._rest[-1] if self._rest else ""

    def _skip(self, piece: str) -> bool:
        return self._peek() == piece and bool(self._rest.pop())

    def _read_number(self, number: int) -> None:
        self._has_number = True
        continues_clock = number < {1: 60, 2: 60, 3: 1000}.get(len(self._clock), 0)
        if self._skip(":"):
            if self._skip(":"):
                _require(not self._clock)
                self._clock = [number, 0]
            else:
                _require(len(self._clock) < 4)
                self._clock.append(number)
                self._skip(".")
        elif self._skip(".") and continues_clock:
            _require(_is_number(self._peek()))
            self._end_clock(number, _milliseconds(self._rest.pop()))
        elif self._zone_hours is not None and self._zone_minutes is None and number < 60:
            self._zone_minutes = number
        elif continues_clock:
            self._end_clock(number)
            _require(re.fullmatch(f"[-+z{_SPACE}]?", self._peek()))
        else:
            _require(len(self._numbers) < 3)
            self._numbers.append(number)
            self._skip("-")

    def _end_clock(self, *numbers: int) -> None:
        self._clock = [*self._clock, *numbers, 0, 0][:4]

    def _read_word(self, word: str) -> None:
        if word in ("am", "pm") and self._clock:
            self._half = word
        elif word[:3].isascii() and word[:3].lower() in MONTHS:
            self._month = MONTHS.index(word[:3].lower()) + 1
            self._skip("-")
        elif word in ZONE_HOURS and self._has_number:
            hours = ZONE_HOURS[word]
            self._sign, self._zone_hours, self._zone_minutes = -1 if hours else 1, -hours, 0
        else:  # any other word, such as a weekday, must precede all numbers
            _require(not self._has_number and not _is_number(self._peek()))

    def _read_offset(self, sign: str) -> None:
        self._sign, self._has_number = -1 if sign == "-" else 1, True
        digits = self._rest.pop() if _is_number(self._peek()) else ""
        if self._peek() == ":":
            self._zone_hours, self._zone_minutes = _number(digits), None
        else:
            _require(1 <= len(digits) <= 4)
            self._zone_hours, self._zone_minutes = (
                divmod(int(digits), 100) if len(digits) > 2 else (int(digits), 0)
            )

    def date(self) -> tuple[int, int, int]:
        _require(self._numbers)
        first, second, third = [*self._numbers, 1, 1][:3]
        begins_with_year = self._is_standard or not 1 <= first <= 31
        if self._month:
            month = self._month
            year, day = (first, second) if begins_with_year else (second, first)
        else:
            year, month, day = (
                (first, second, third) if begins_with_year else (third, first, second)
            )
        if not self._is_standard and 0 <= year < 100:
            year += 2000 if year < 50 else 1900
        _require(1 <= month <= 12 and 1 <= day <= 31)
        return year, month, day

    def time_of_day(self) -> tuple[int, ...]:
        hour, minute, second, millisecond = [*self._clock, 0, 0, 0, 0][:4]
        if self._half:
            _require(hour <= 12)
            hour = hour % 12 + 12 * (self._half == "pm")
        clock = hour, minute, second, millisecond
        is_in_day = hour < 24 and minute < 60 and second < 60 and millisecond < 1000
        _require(is_in_day or clock == (24, 0, 0, 0))
        return clock

    def offset(self) -> int | None:
        if self._zone_hours is None:
            return None
        # Node accepts any number of hours, and computes with 32 bits.
        seconds = (3600 * self._zone_hours + 60 * (self._zone_minutes or 0)) % 2**32
        _require(seconds < 2**31)
        return self._sign * seconds
