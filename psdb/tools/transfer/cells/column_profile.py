"""The statistics of a table column from which its type is inferred."""

from __future__ import annotations

import re
from collections import Counter, defaultdict
from collections.abc import Iterable, Sequence
from datetime import UTC, datetime
from typing import Any, Final, NamedTuple

from psdb.tools.transfer.cells.dates import OPEN_ORDER, parse_date
from psdb.tools.transfer.cells.kinds import ANY_NUMBER, NUMBERS, Kind, classify, normalize_number
from psdb.tools.transfer.doubles import is_rounded, may_be_rounded

TOTAL: Final = re.compile(r"(?i)(?:\w++ )?(?:(?:sub)?total[es]?|sum|summe|gesamt\w*)\b.{0,30}$")
_NOT_DATA: Final = re.compile(r"(?i:(?:grand |sub)?totals?|sum):?$|```")
_VERSION_COLUMN: Final = re.compile(
    r"(?<![a-z])(?i:version|ver|release|revision|rev|section|chapter|code)s?(?![a-z])|Version"
)
"""Only its column's name distinguishes the version 1.10 from the price 1.10."""
_CODE_COLUMN: Final = re.compile(r"(?<![a-z])(?i:version|code|sku)s?$|(?:Version|Code)$")
DATE_COLUMN: Final = re.compile(r"(?<![a-z])(?i:date|day)(?![a-z])|Date")
_PERIOD: Final = re.compile(r"(?:19|20)\d\d\.(?:[0-4]\d|5[0-3])$|[0-5]?\d\.(?:19|20)\d\d$")
"""A year with a month or a week, such as `2025.10` or `10.2020`."""
_IP_ADDRESS: Final = re.compile(r"(?:(?:25[0-5]|2[0-4]\d|1?\d?\d)(?:\.(?!$)|$)){4}$")
_TYPED_TEXT: Final = re.compile(
    r'(?P<boolean>true|false)|(?P<json>\[(?:[-\d"\[{tfn].*)?\]|\{(?:".*)?\})'
)
"""The exported form of other types than strings, numbers and dates, named by the column type."""
_SIGNS: Final = {"plus": re.compile(r"\s*\+"), "minus": re.compile(r"\s*[-\u2212]")}
_TRAITS: Final[dict[Kind, dict[str, re.Pattern[str]]]] = dict.fromkeys(ANY_NUMBER, _SIGNS) | {
    Kind.POINT: _SIGNS | {"trailing zero": re.compile(r"[^.]*+\.\d\d++(?<=0)\s*$")},
    Kind.POINT_GROUPS: _SIGNS | {"several points": re.compile(r".*\..*\.")},
    Kind.TEXT: {"total": TOTAL, "apostrophe": re.compile("'"), "not data": _NOT_DATA},
    Kind.TEXT_DATE: {
        "dotted": re.compile(r"\d+\.\d+\.\d+$"),
        "microseconds": re.compile(r"[^:]*+:\d\d:\d\d[.,]\d{3}0*[1-9]"),
    },
}


class Example(NamedTuple):
    line: int
    cell: Any


class ColumnProfile:
    """Statistics of one column, in constant space: a count and the first example of each kind.

    Attributes:
        traits: The first cell with each of `_TRAITS`. The other keys are "padded", "number as
            text", "rounded", "invalid date", "not dmy" and "not mdy" for a date that has only the
            other order, and "either order" for one that the order changes.
        placeholders: The different cells that stand for no value.
    """

    def __init__(self, name: str) -> None:
        self.name = name
        self.counts: Counter[Kind] = Counter()
        self.examples: dict[Kind, Example] = {}
        self.traits: dict[str, Example] = {}
        self.placeholders: set[str] = set()
        self.fraction_lengths: set[int] = set()
        self.periods = self.numbers_as_text = self.addresses = 0
        self.exported_types: Counter[str] = Counter()

    def add(self, lines: Sequence[int], cells: Sequence[Any]) -> None:
        """Add a block of the column, in which None is an absent cell. Equal cells are read once."""
        counts = Counter(cells)
        counts.pop(None, 0)
        by_kind = defaultdict(list)
        for cell in counts:
            by_kind[classify(cell)].append(cell)

        def note(examples: dict[Any, Example], key: str, found: Iterable[Any]) -> None:
            if key not in examples and (cell := next(iter(found), None)) is not None:
                examples[key] = Example(lines[cells.index(cell)], cell)

        def total(found: Iterable[Any]) -> int:
            return sum(map(counts.__getitem__, found))

        self.placeholders.update(by_kind.pop(Kind.BLANK, ()), by_kind.get(Kind.MISSING, ()))
        for kind, group in by_kind.items():
            note(self.examples, kind, group)
            self.counts[kind] += total(group)
            texts = [cell for cell in group if type(cell) is str]
            for trait, pattern in _TRAITS.get(kind, {}).items():
                note(self.traits, trait, filter(pattern.match, texts))
            if kind in (Kind.POINT_GROUPS, Kind.FORMATTED):
                self.addresses += total(filter(_IP_ADDRESS.match, texts))
            if kind is Kind.POINT:
                self.periods += total(filter(_PERIOD.match, texts))
                fractions = (text.strip().partition(".")[2] for text in texts)
                self.fraction_lengths.update(map(len, filter(str.isdigit, fractions)))
            if kind in ANY_NUMBER:
                self.numbers_as_text += total(texts)
                note(self.traits, "number as text", texts)
                long = filter(may_be_rounded, texts)
                note(self.traits, "rounded", (text for text in long if _is_rounded(text, kind)))
            elif kind is Kind.TEXT_DATE:
                for text in texts:
                    if doubt := _date_trait(text):
                        note(self.traits, doubt, [text])
            else:
                note(self.traits, "padded", (text for text in texts if text != text.strip()))
                for typed in filter(None, map(_TYPED_TEXT.fullmatch, texts)):
                    self.exported_types[str(typed.lastgroup)] += counts[typed[0]]

    def count(self, kinds: Iterable[Kind]) -> int:
        return sum(self.counts[kind] for kind in kinds)

    def first(self, kinds: Iterable[Kind]) -> Example:
        return min(self.examples[kind] for kind in kinds if kind in self.examples)

    def holds_codes(self) -> bool:
        """Return whether the column holds identifiers, some of which look like numbers or dates.

        A plus sign marks a telephone number, unless negative numbers show that it is a sign.
        """
        is_version = bool(_VERSION_COLUMN.search(self.name))
        return (
            Kind.CODE in self.examples
            or Kind.HEX_ID in self.examples
            or 0 < self.addresses == self.count([*ANY_NUMBER, Kind.FORMATTED])
            or ("plus" in self.traits and "minus" not in self.traits)
            or ("trailing zero" in self.traits and is_version)
            or ("dotted" in self.traits and is_version and not DATE_COLUMN.search(self.name))
            or (Kind.TEXT_DATE in self.examples and bool(_CODE_COLUMN.search(self.name)))
        )

    def decimal_separators(self) -> set[str]:
        """Return the decimal separators that some cell requires."""
        kinds = self.examples.keys() & ANY_NUMBER
        return {mark for mark, other in (".,", ",.") if kinds - NUMBERS[other]}


def _is_rounded(text: str, kind: Kind) -> bool:
    number = normalize_number(text, "." if kind in NUMBERS["."] else ",")
    return number.count(".") < 2 and not number.lstrip("+-").isdigit() and is_rounded(number)


def _date_trait(text: str) -> str | None:
    day_first = _date(text, "dmy")
    if not OPEN_ORDER.match(text):
        return None if day_first else "invalid date"
    if not (month_first := _date(text, "mdy")):
        return "not mdy" if day_first else "invalid date"
    return "not dmy" if not day_first else "either order" if day_first != month_first else None


def _date(text: str, order: str) -> datetime | None:
    try:
        date = parse_date(text, order)
        return date.astimezone(UTC) if date.tzinfo else date
    except (OverflowError, ValueError):  # an offset can lead beyond the years 1 to 9999
        return None
