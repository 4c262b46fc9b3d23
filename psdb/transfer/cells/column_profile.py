"""The statistics of a table column from which its type is inferred."""

from __future__ import annotations

import re
from collections import Counter, defaultdict
from collections.abc import Callable, Iterable, Sequence
from datetime import UTC, datetime
from typing import Any, Final, NamedTuple

from psdb.transfer.cells.dates import DOTTED, OPEN_ORDER, parse_date
from psdb.transfer.cells.kinds import ANY_NUMBER, NUMBERS, Kind, classify, normalize_number
from psdb.transfer.errors import Problem, excerpt, flag_text
from psdb.transfer.extended_json.values import is_rounded

TOTAL: Final = r"(?:\w++ )?(?i:(?:sub)?total[es]?|sum|summe|gesamt\w*)\b.{0,30}$"
_VERSION_COLUMN: Final = re.compile(
    r"(?<![a-z])(?i:version|ver|release|revision|rev|section|chapter|code|fw|bios)s?(?![a-z])"
    r"|Version|(?i:firmware)"
)
"""Only its column's name distinguishes the version 1.10 from the price 1.10."""
_CODE_COLUMN: Final = re.compile(r"(?<![a-z])(?i:version|code|sku)s?$|(?:Version|Code)$")
_BUILD_COLUMN: Final = re.compile(r"(?i)(?:^|\b|_)(?:build|patch|software|driver|os|kernel)$")
DATE_COLUMN: Final = re.compile(r"(?<![a-z])(?i:date|day)(?![a-z])|Date")
_IP_ADDRESS: Final = r"(?:(?:25[0-5]|2[0-4]\d|1?\d?\d)(?:\.(?!$)|$)){4}$"
_LONG: Final = re.compile(".{17}|.*[eE]")  # a double holds any other number
_SIGNS: Final = {"plus": r"\s*\+", "minus": r"\s*[-\u2212]"}
_PADDED: Final = {"padded": r"\s|(?s:.*+)(?<=\s)"}
_TRAITS: Final[dict[Kind, dict[str, str]]] = dict.fromkeys(ANY_NUMBER, _SIGNS) | {
    Kind.POINT: {
        **_SIGNS,
        "trailing zero": r"[^.]*+\.\d\d++(?<=0)\s*$",
        # A year with a month or a week, such as `2025.10` or `10.2020`.
        "period": r"(?:19|20)\d\d\.(?:[0-4]\d|5[0-3])$|[0-5]?\d\.(?:19|20)\d\d$",
    },
    Kind.POINT_GROUPS: _SIGNS | {"several points": r".*\..*\.", "address": _IP_ADDRESS},
    Kind.FORMATTED: _PADDED | {"address": _IP_ADDRESS},
    Kind.TEXT: {
        **_PADDED,
        "total": TOTAL,
        "not data": r"(?i:(?:grand |sub)?totals?|sum):?$|```",
        "apostrophe": "'",
        # The exported forms of other types, named by the column type.
        "boolean": r"(?:true|false)\Z",
        "json": r'(?:\[(?:[-\d"\[{tfn].*)?\]|\{(?:".*)?\})\Z',
    },
    Kind.SHORT_DATE: {
        **_PADDED,
        "short, not dmy": r"\d+[./](?:1[3-9]|[2-9]\d)",
        "short, not mdy": r"1[3-9]|[2-9]\d",
    },
    Kind.TEXT_DATE: {
        "dotted": r"\d+\.\d+\.\d+$",
        "microseconds": r"[^:]*+:\d\d:\d\d[.,]\d{3}0*[1-9]",
    },
}


class Example(NamedTuple):
    line: int
    cell: Any


class ColumnProfile:
    """Statistics of one column, in constant space: a count and the first example of each kind.

    Attributes:
        traits: The first cell with each of `_TRAITS`. The other keys are "number as text",
            "rounded", "invalid date", "not dmy" and "not mdy" for a date that has only the other
            order, the same after "dotted, ", and "either order" for one that the order changes.
        placeholders: The different cells that stand for no value.
        warnings: The doubts about the inferred type.
    """

    def __init__(self, name: str) -> None:
        self.name = name
        self.counts: Counter[Kind] = Counter()
        self.examples: dict[Kind, Example] = {}
        self.trait_counts: Counter[str] = Counter()
        self.traits: dict[str, Example] = {}
        self.placeholders: set[str] = set()
        self.fraction_lengths: set[int] = set()
        self.warnings: set[Problem] = set()

    def add(self, lines: Sequence[int], cells: Sequence[Any]) -> None:
        """Add a block of the column, in which None is an absent cell. Equal cells are read once."""
        counts = Counter(cells)
        counts.pop(None, 0)
        by_kind = _grouped(counts, classify)

        def note(totals: Counter[Any], examples: dict[Any, Example], groups: Any) -> None:
            for key, group in groups.items():
                if key and group:
                    totals[key] += sum(map(counts.__getitem__, group))
                    examples.setdefault(key, Example(lines[cells.index(group[0])], group[0]))

        self.placeholders.update(by_kind.pop(Kind.BLANK, ()), by_kind.get(Kind.MISSING, ()))
        note(self.counts, self.examples, by_kind)
        for kind, group in by_kind.items():
            texts = [cell for cell in group if type(cell) is str]
            patterns = _TRAITS.get(kind, _PADDED)
            marked = list(filter(re.compile("|".join(patterns.values())).match, texts))  # few are
            traits = {k: list(filter(re.compile(p).match, marked)) for k, p in patterns.items()}
            if kind in ANY_NUMBER:
                traits["rounded"] = [t for t in filter(_LONG.match, texts) if _is_rounded(t, kind)]
                traits["number as text"] = texts
            if kind is Kind.TEXT_DATE:
                traits |= _grouped(texts, _date_trait)
            if kind is Kind.POINT:
                fractions = (text.strip().partition(".")[2] for text in texts)
                self.fraction_lengths.update(map(len, filter(str.isdigit, fractions)))
            note(self.trait_counts, self.traits, traits)

    def warn(self, about: Example | str, message: str) -> None:
        """Warn about a cell, or about the first with a trait if there is one."""
        if example := self.traits.get(about) if isinstance(about, str) else about:
            subject = f"{excerpt(example.cell)} in column {excerpt(self.name)}"
            self.warnings.add(Problem(example.line, f"{subject} {message}"))

    def flag(self, type_name: str) -> str:
        return "add " + flag_text("--columnType", f"{self.name}={type_name}")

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
            or 0 < self.trait_counts["address"] == self.count([*ANY_NUMBER, Kind.FORMATTED])
            or ("plus" in self.traits and "minus" not in self.traits)
            or ("trailing zero" in self.traits and is_version)
            or ("dotted" in self.traits and is_version and not DATE_COLUMN.search(self.name))
            or ("dotted" in self.traits and bool(_BUILD_COLUMN.search(self.name)))
            or (Kind.TEXT_DATE in self.examples and bool(_CODE_COLUMN.search(self.name)))
        )

    def decimal_separators(self) -> set[str]:
        """Return the decimal separators that some cell requires."""
        kinds = self.examples.keys() & ANY_NUMBER
        return {mark for mark, other in (".,", ",.") if kinds - NUMBERS[other]}


def _grouped(cells: Iterable[Any], key: Callable[[Any], Any]) -> dict[Any, list[Any]]:
    groups = defaultdict(list)
    for cell in cells:
        groups[key(cell)].append(cell)
    return groups


def _is_rounded(text: str, kind: Kind) -> bool:
    number = normalize_number(text, "." if kind in NUMBERS["."] else ",")
    return not number.lstrip("+-").isdigit() and number.count(".") < 2 and is_rounded(number)


def _date_trait(text: str) -> str | None:
    day_first = _date(text, "dmy")
    if DOTTED.match(text) and bool(day_first) != bool(_date(text, "mdy")):
        return "dotted, not mdy" if day_first else "dotted, not dmy"
    if not OPEN_ORDER.match(text):
        return None if day_first else "invalid date"
    if not (month_first := _date(text, "mdy")):
        return "not mdy" if day_first else "invalid date"
    return "not dmy" if not day_first else "either order" if day_first != month_first else None


def _date(text: str, order: str) -> datetime | None:
    try:
        date = parse_date(text, order)
        return date.astimezone(UTC) if date.tzinfo else date
    except OverflowError, ValueError:  # an offset can lead beyond the years 1 to 9999
        return None
