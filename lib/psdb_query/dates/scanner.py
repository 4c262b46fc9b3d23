"""Parsing of free-form date strings: ISO 8601, common written forms and relative times.

The scanner works from left to right and takes the longest match at each position; ties go to the
earliest pattern in the table. The date, the time and the zone may each occur once.
"""

from __future__ import annotations

import re
from collections.abc import Callable
from functools import cache, lru_cache
from typing import Final

from psdb_query.dates import calendar
from psdb_query.dates.parse_state import MONTHS, ParsedDate, byte_string, iso_instant, month_number
from psdb_query.dates.relative import AMOUNTS, DAYS, UNITS, Relative, day_of_week
from psdb_query.dates.timezones import Zone
from psdb_query.dates.zone_names import read_zone

_PARTS: Final = {
    "SPACE": r"[ \t]+",
    "SEPS": r"[ \t.-]*",
    "HOUR": "(?:2[0-4]|[01]?[0-9])",
    "HOURLZ": "(?:2[0-4]|[01][0-9])",
    "HOUR12": "(?:1[0-2]|0?[1-9])",
    "MINUTE": "(?:[0-5]?[0-9])",
    "MINUTELZ": "(?:[0-5][0-9])",
    "SECOND": "(?:60|[0-5]?[0-9])",
    "SECONDLZ": "(?:60|[0-5][0-9])",
    "HALF": r"(?:[ap]\.?m\.?[\0\t ])",
    "MONTH": "(?:1[0-2]|0?[0-9])",
    "MONTHLZ": "(?:1[0-2]|0[0-9])",
    "DAY": "(?:3[01]|[0-2]?[0-9])",
    "DAYLZ": "(?:3[01]|[0-2][0-9])",
    "YEAR4": "(?:[0-9]{4})",
    "YEAR": "(?:[0-9]{1,4})",
    "SUFFIX": "(?:st|nd|rd|th)?",
    "ABBR": "(?:" + "|".join(["sept", *(name[:3] for name in MONTHS)]) + ")",
    "NAME": "(?:"
    + "|".join([*MONTHS, "sept", *(name[:3] for name in MONTHS)])
    + "|(?-i:VIII|XII|III|VII|IX|IV|VI|XI|II|X|V|I))",
    "OFFSET": "(?:(?:GMT)?[+-](?:HOURLZ:MINUTELZ:SECONDLZ|HOURLZMINUTELZSECONDLZ"
    "|HOUR(?::?MINUTE)?))",
    "ZONE": r"(?:(?-i:[A-Z][a-z]+(?:[_/][A-Za-z]+)+)|\(?[a-z]{1,6}\)?)",
    "AMOUNT": "(?:" + "|".join(sorted(AMOUNTS, key=len, reverse=True)) + ")",
    "UNIT": "(?:" + "|".join(UNITS) + ")",
    "WEEKDAY": "(?:" + "|".join([*(f"{day}s?" for day in DAYS), *(day[:3] for day in DAYS)]) + ")",
}
_PART: Final = re.compile("|".join(sorted(_PARTS, key=len, reverse=True)))


_DIGIT_SYNTAX: Final = re.compile(r"(\\.|\{[0-9,]+\})|\[[0-9][0-9-]*\]|[0-9]")
_TO_ZEROS: Final = str.maketrans("123456789", "000000000")
_SHAPE_LENGTH_MAX: Final = 80


@cache
def _patterns(text: str) -> tuple[re.Pattern[str], re.Pattern[str]]:
    """Compile a form, and a pattern that matches the shape of any text that the form matches."""
    while _PART.search(text):
        text = _PART.sub(lambda match: _PARTS[match[0]], text)
    shape = _DIGIT_SYNTAX.sub(lambda match: match[1] or "0", text)
    return re.compile(text, re.IGNORECASE), re.compile(shape, re.IGNORECASE)


@lru_cache(maxsize=4096)
def _candidates(shape: str) -> list[tuple[re.Pattern[str], _Action]]:
    """Return the forms that a text can begin with, given its shape: all its digits are zeros."""
    forms = ((*_patterns(text), action) for text, action in _FORMS)
    return [(exact, action) for exact, rough, action in forms if not shape or rough.match(shape)]


_NO_BREAK_SPACE: Final = "\xc2\xa0"
"""The UTF-8 bytes of a non-breaking space."""


class _Scanner:
    """The state of one pass over a date string."""

    def __init__(self, text: str) -> None:
        self.text = byte_string(text).replace(_NO_BREAK_SPACE, "  ") + "\0\0"
        self.parsed = ParsedDate(text)
        self.relative: Relative | None = None
        self.offset = 0
        self.dates = self.times = self.zones = 0

    def run(self, *, by_shape: bool) -> None:
        """Scan the whole input."""
        text = self.text
        shape = text.translate(_TO_ZEROS) if by_shape and len(text) <= _SHAPE_LENGTH_MAX else ""
        while (char := text[offset := self.offset]) != "\0" and char != "\n":
            end, chosen = offset, None
            for pattern, action in _candidates(shape[offset:]):
                if (match := pattern.match(text, offset)) and match.end() > end:
                    end, chosen = match.end(), action
            if chosen is not None:
                chosen(self, text[offset:end])
            elif char not in " .,\t":
                self.add_error("Unexpected character")
            self.offset = max(end, offset + 1)
        self.parsed.check(offset + 1, has_date=self.dates > 0)

    def add_error(self, message: str, *, warning: bool = False) -> None:
        """Record an error or a warning at the current token."""
        messages = self.parsed.warnings if warning else self.parsed.errors
        messages.append((self.offset, message, self.text[self.offset]))

    def begin_date(self) -> bool:
        """Count a date token. Return False and record an error if it is not the first."""
        self.dates += 1
        if self.dates > 1:
            self.add_error("Double date specification")
        return self.dates == 1

    def begin_time(self) -> bool:
        """Count a time token. Return False and record an error if it is not the first."""
        self.times += 1
        if self.times > 1:
            self.add_error("Double time specification")
        return self.times == 1

    def reset_time(self) -> None:
        """Reset the time to midnight and allow another time token."""
        self.times = 0
        self.parsed.set_time(0)

    def begin_zone(self) -> bool:
        """Count a zone token. Return False and record an error if it is not the first."""
        self.zones += 1
        if self.zones > 1:
            self.add_error("Double timezone specification", warning=self.zones == 2)
        return self.zones == 1

    def relative_terms(self) -> Relative:
        """Return the relative terms, creating them on first use."""
        if self.relative is None:
            self.relative = Relative()
        return self.relative

    def set_zone(self, text: str) -> None:
        """Parse a token as the time zone."""
        zone = read_zone(text, 0)
        if zone.seconds is None:
            self.add_error("passing a time zone identifier as part of the string is not allowed")
        self.parsed.zone = zone


_Action = Callable[[_Scanner, str], None]
_numbers: Final = re.compile("[0-9]+").findall
_HALF: Final = re.compile(r"([ap])\.?m", re.IGNORECASE)
_LETTERS: Final = re.compile("(?:(?<=[0-9])(?:st|nd|rd|th))?([a-z]+)", re.IGNORECASE)


def _no_op(_scan: _Scanner, _text: str) -> None:
    pass


def _year(text: str) -> int:
    year = int(text)
    return year if len(text) >= 4 or year >= 100 else year + (2000 if year < 70 else 1900)


def _month_of(text: str) -> int:
    """Return the number of the first month named in a token."""
    return next(filter(None, map(month_number, _LETTERS.findall(text))))


def _date(order: str) -> _Action:
    """Build a date action. `order` lists the numeric `y`, `m` and `d`; `M` is a month name."""
    year_at, month_at, day_at = map(order.replace("M", "").find, "ymd")

    def read(scan: _Scanner, text: str) -> None:
        if not scan.begin_date():
            return
        numbers = [*_numbers(text), "", ""]  # for the parts that the order or the text lacks
        month = _month_of(text) if month_at < 0 else int(numbers[month_at] or 0)
        year, day = numbers[year_at], numbers[day_at]
        scan.parsed.set_date(_year(year) if year else None, month, int(day or 1))

    return read


def _packed_date(scan: _Scanner, text: str) -> None:
    if scan.begin_date():
        scan.parsed.set_date(int(text[:4]), int(text[4:6]), int(text[6:8]))


def _signed_date(scan: _Scanner, text: str) -> None:
    if scan.begin_date():
        year, month, day = map(int, _numbers(text))
        scan.parsed.set_date(-year if text[0] == "-" else year, month, day)


def _day_of_year(scan: _Scanner, text: str) -> None:
    # The day does not carry over into later months, so only days in January are valid.
    if scan.begin_date():
        scan.parsed.set_date(int(text[:4]), 1, int(text[-3:]))


def _iso_week(scan: _Scanner, text: str) -> None:
    if scan.begin_date():
        digits = "".join(_numbers(text))
        year, week, day = int(digits[:4]), int(digits[4:6]), int(digits[6:] or 1)
        scan.parsed.set_date(year, 1, 1)
        days = calendar.first_iso_monday(year) + (week - 1) * 7 + day - 1
        scan.relative_terms().days += days - calendar.days_from_civil(year, 1, 1)


def _millisecond(digits: str) -> int:
    return int(digits[:3].ljust(3, "0"))


def _to_24_hour(text: str, hour: int) -> int:
    """Convert an hour to the 24-hour clock if the token contains `am` or `pm`."""
    match = _HALF.search(text)
    if match is None:
        return hour
    return hour % 12 + (12 if match[1].lower() == "p" else 0)


def _time(scan: _Scanner, text: str) -> None:
    if scan.begin_time():
        hour, minute, second, fraction = (_numbers(text) + ["0"] * 3)[:4]
        scan.parsed.set_time(_to_24_hour(text, int(hour)), int(minute), int(second))
        scan.parsed.set_fraction(fraction)


def _packed_time(scan: _Scanner, text: str) -> None:
    digits = text.lstrip("tT")
    if len(digits) == 6:
        if scan.begin_time():
            scan.parsed.set_time(int(digits[:2]), int(digits[2:4]), int(digits[4:]))
    elif not scan.times:
        # MongoDB's parser leaves the fraction unset, which makes the time ten seconds earlier.
        scan.times += 1
        fraction = scan.parsed.millisecond
        scan.parsed.set_time(
            int(digits[:2]), int(digits[2:]), 0, _UNSET_MS if fraction is None else fraction
        )
    elif scan.times == 1:
        scan.times += 1
        scan.parsed.year = int(digits)
    else:
        scan.add_error("Double time specification")


_UNSET_MS: Final = -10_000


def _date_and_time(scan: _Scanner, text: str) -> None:
    """Parse a full date and time, with an optional fraction and zone."""
    if scan.begin_time() and scan.begin_date():
        text = text.upper()
        digits = "".join(_numbers(text)) if "-" not in text and ":" not in text[:5] else ""
        parts = _numbers(text)
        if digits and "T" in text:
            clock = text[9:].replace(":", "")
            parts = [text[:4], text[4:6], text[6:8], clock[:2], clock[2:4], clock[4:6]]
        year, month, day, hour, minute, second = map(int, parts[:6])
        scan.parsed.set_date(year, month, day)
        scan.parsed.set_time(hour, minute, second)
        scan.parsed.set_fraction(parts[6] if "." in text else "0")
        if "." in text and (zone := re.search(r"\.[0-9]+([^0-9].*)", text)):
            scan.set_zone(zone[1])


def _common_log(scan: _Scanner, text: str) -> None:
    if scan.begin_time() and scan.begin_date():
        day, year, hour, minute, second = map(int, _numbers(text)[:5])
        scan.parsed.set_date(year, month_number(text.split("/")[1]), day)
        scan.parsed.set_time(hour, minute, second)
        scan.set_zone(text.rpartition(" ")[2])


def _day_and_time(scan: _Scanner, text: str) -> None:
    if scan.begin_date():
        day, *time = _numbers(text)
        scan.parsed.set_date(None, _month_of(text), int(day))
        _time(scan, text[text.index(day) + len(day) :] if time else "0")


def _lone_year(scan: _Scanner, text: str) -> None:
    scan.parsed.year = int(text)


def _lone_month(scan: _Scanner, text: str) -> None:
    if scan.begin_date():
        scan.parsed.set_date(scan.parsed.year, _month_of(text), scan.parsed.day or 0)


def _zone(scan: _Scanner, text: str) -> None:
    if scan.begin_zone():
        scan.set_zone(text)


def _epoch(scan: _Scanner, text: str) -> None:
    seconds, _, fraction = text[1:].partition(".")
    scan.dates = scan.times = 0
    if scan.begin_zone():
        scan.parsed.set_date(1970, 1, 1)
        scan.parsed.set_time(0)
        scan.parsed.zone = read_zone("+0", 0)
        sign = -1 if seconds[0] == "-" else 1
        scan.relative_terms().ms += int(seconds) * 1000 + sign * _millisecond(fraction or "0")


def _today(days: int) -> _Action:
    def read(scan: _Scanner, _text: str) -> None:
        scan.reset_time()
        scan.relative_terms().days += days

    return read


def _noon(scan: _Scanner, _text: str) -> None:
    scan.reset_time()
    scan.times = 1
    scan.parsed.set_time(12)


def _edge_of_month(scan: _Scanner, text: str) -> None:
    scan.reset_time()
    scan.relative_terms().edge = -1 if text[0] in "lL" else 1


def _around_hour(scan: _Scanner, text: str) -> None:
    scan.reset_time()
    scan.times = 1
    hour = _to_24_hour(text, int(_numbers(text)[0]))
    if text[0] in "bB":
        scan.parsed.set_time(hour, 15)
    else:
        scan.parsed.set_time(hour - 1, 45)


def _nth_weekday(scan: _Scanner, text: str) -> None:
    amount, day, _ = text.lower().split()
    scan.reset_time()
    weekday = day_of_week(day)
    assert weekday is not None
    scan.relative_terms().nth = (AMOUNTS[amount], weekday)


def _weekday(scan: _Scanner, text: str) -> None:
    relative = scan.relative_terms()
    scan.reset_time()
    relative.weekday = day_of_week(text.lower())
    if relative.behavior != 2:
        relative.behavior = 1


def _relative_words(scan: _Scanner, text: str) -> None:
    amount, _, unit = text.lower().replace("\t", " ").partition(" ")
    relative = scan.relative_terms()
    if relative.add(AMOUNTS.get(amount, 0), unit, 0 if amount != "this" else 1):
        scan.reset_time()


def _relative_week(scan: _Scanner, text: str) -> None:
    relative = scan.relative_terms()
    relative.add(AMOUNTS[text.lower().split()[0]], "week")
    relative.behavior = 2
    if relative.weekday is None:
        relative.weekday = 1


_SIGNED: Final = re.compile(r"([+-]*)[ \t]*([0-9]+)[ \t]*(.*)", re.DOTALL)


def _relative(scan: _Scanner, text: str) -> None:
    match = _SIGNED.match(text)
    assert match is not None
    amount = int(match[2]) * (-1 if "-" in match[1] else 1)
    scan.relative_terms().add(amount, match[3])


def _ago(scan: _Scanner, _text: str) -> None:
    scan.relative_terms().invert()


_FORMS: Final[tuple[tuple[str, _Action], ...]] = (
    ("yesterday", _today(-1)),
    ("now", _no_op),
    ("noon", _noon),
    ("midnight|today", _today(0)),
    ("tomorrow", _today(1)),
    (r"@-?[0-9]+(?:\.[0-9]{0,6})?", _epoch),
    ("(?:first|last) day of", _edge_of_month),
    ("(?:back|front) of HOUR(?:(?:SPACE)?HALF)?", _around_hour),
    ("AMOUNTSPACEWEEKDAYSPACEof", _nth_weekday),
    ("HOUR12(?:[:.]MINUTELZ|[:.]MINUTE[:.]SECONDLZ)?(?:SPACE)?HALF", _time),
    (r"HOUR12:MINUTELZ:SECONDLZ[:.][0-9]+HALF", _time),
    (r"t?HOUR[:.]MINUTE(?:[:.]SECOND(?:\.[0-9]+)?)?|tHOUR", _time),
    ("t?HOURLZMINUTELZ(?:SECONDLZ)?", _packed_time),
    ("MONTH/DAY(?:/YEAR)?", _date("mdy")),
    ("[+-]?YEAR4-MONTHLZ-DAYLZ|[+-][0-9]{5,19}-MONTHLZ-DAYLZ", _signed_date),
    ("YEAR4/MONTHLZ/DAYLZ/?|YEAR4/MONTH/DAY", _date("ymd")),
    ("YEAR4-MONTH", _date("ym")),
    ("YEAR-MONTH-DAY", _date("ymd")),
    ("DAYSUFFIXSEPSNAMESEPSYEAR", _date("dMy")),
    (r"DAY[.\t-]MONTH[.-]YEAR4|DAY[.\t]MONTH\.[0-9]{2}", _date("dmy")),
    ("NAMESEPSYEAR4", _date("My")),
    ("YEAR4SEPSNAME", _date("yM")),
    (r"NAMESEPSDAY[,.stndrh\t ]+YEAR|NAMESEPSDAY(?:[,.stndrh\t ]+|\0)", _date("Mdy")),
    ("DAYSUFFIXSEPSNAME", _date("dM")),
    ("YEAR4MONTHLZDAYLZ", _packed_date),
    (r"YEAR4-MONTHLZ-DAYLZ(?-i:T)HOURLZ:MINUTELZ:SECONDLZ\.[0-9]+OFFSET?", _date_and_time),
    ("YEAR4MONTHLZDAYLZ(?-i:T)HOUR:MINUTELZ:SECONDLZ|YEAR4MONTHLZDAYLZtHOURMINUTELZSECONDLZ",
     _date_and_time),
    ("YEAR4-MONTH-DAY(?-i:T)HOUR:MINUTE:SECOND", _date_and_time),
    ("YEAR4:MONTHLZ:DAYLZ HOURLZ:MINUTELZ:SECONDLZ", _date_and_time),
    ("YEAR4[.-]?(?:36[0-6]|3[0-5][0-9]|[12][0-9]{2}|0[1-9][0-9]|00[1-9])", _day_of_year),
    ("YEAR4-?(?-i:W)(?:5[0-3]|[1-4][0-9]|0[1-9])(?:-?[0-7])?", _iso_week),
    ("ABBR-DAYLZ-YEAR", _date("Mdy")),
    ("YEAR-ABBR-DAYLZ", _date("yMd")),
    ("DAY/ABBR/YEAR4:HOURLZ:MINUTELZ:SECONDLZSPACEOFFSET", _common_log),
    ("YEAR4", _lone_year),
    ("ago", _ago),
    ("WEEKDAY", _weekday),
    ("(?:next|last|previous|this)SPACEweek", _relative_week),
    ("(?:AMOUNT|UNIT)+SPACEUNIT", _relative_words),
    ("NAME", _lone_month),
    ("OFFSET|ZONE", _zone),
    (r"NAMESEPSDAY(?:[,.stndrh\t ]+|\0)t?HOUR[:.]MINUTE(?:[:.]SECOND)?(?:(?:SPACE)?HALF)?",
     _day_and_time),
    (r"[+-]*[ \t]*[0-9]{1,13}(?:SPACE)?(?:UNIT|week)", _relative),
)  # fmt: skip

_ISO_8601: Final = re.compile(
    r"[0-9]{4}-[0-9]{2}-[0-9]{2}"
    r"(?:[T ][0-9]{2}:[0-9]{2}(?::[0-9]{2}(?:\.[0-9]+)?)?(?:Z|[+-][01][0-9]:?[0-5][0-9])?)?"
)
"""The common ISO 8601 form, which a fast path parses without the longest-match search."""
_STRIPPED: Final = " \t\n\r\v\f\0\xa0"
"""Characters that are stripped from both ends of the input."""


def scan_date(text: str, zone: Zone, *, by_shape: bool = False) -> int:
    """Parse a free-form date string and return epoch milliseconds.

    `by_shape` is the switch `dateShapes`.
    Raises ConversionFailure (241) if the string is invalid.
    """
    if _ISO_8601.fullmatch(text) and (ms := iso_instant(text, zone)) is not None:
        return ms
    return _scan(text, zone, by_shape=by_shape)


def _scan(text: str, zone: Zone, *, by_shape: bool = False) -> int:
    scan = _Scanner(text)
    scan.text = scan.text.strip(_STRIPPED) + "\0\0\0"
    if scan.text[0] == "\0":
        scan.add_error("Empty string")
        scan.parsed.check(0, has_date=False)
    scan.run(by_shape=by_shape)
    adjusted = None if scan.relative is None else scan.relative.apply(scan.parsed.local())
    return scan.parsed.instant(zone, adjusted)
