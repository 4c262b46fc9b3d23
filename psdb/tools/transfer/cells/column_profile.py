"""The statistics of a table column from which its type is inferred."""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Iterable
from typing import Any, Final, NamedTuple

from psdb.tools.transfer.cells.forms import unescape_formula
from psdb.tools.transfer.cells.kinds import ANY_NUMBER, NUMBERS, Kind, classify, normalize_number
from psdb.tools.transfer.doubles import is_rounded, may_be_rounded

_VERSION_COLUMN: Final = re.compile(
    r"(?<![a-z])(?i:version|ver|release|revision|rev|section|chapter|code)s?(?![a-z])|Version"
)
"""Only its column's name distinguishes the version 1.10 from the price 1.10."""
_PERIOD: Final = re.compile(r"(?:19|20)\d\d\.(?:[0-4]\d|5[0-3])|[0-5]?\d\.(?:19|20)\d\d")
"""A year with a month or a week, such as `2025.10` or `10.2020`."""
_IP_ADDRESS: Final = re.compile(r"(?:(?:25[0-5]|2[0-4]\d|1?\d?\d)(?:\.(?!$)|$)){4}")
_TYPED_TEXT: Final = re.compile(
    r"(?P<boolean>true|false)"
    r"|(?P<date>\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d\.\d{3}Z)"
    r'|(?P<json>\[(?:[-\d"\[{tfn].*)?\]|\{(?:".*)?\})'
)
"""The exported form of other types than strings and numbers, named by the column type."""


class Example(NamedTuple):
    line: int
    cell: Any


class ColumnProfile:
    """Statistics of one column, in constant space: a count and the first example of each kind."""

    def __init__(self, name: str) -> None:
        self.name = name
        self.counts: Counter[Kind] = Counter()
        self.examples: dict[Kind, Example] = {}
        self.padded: Example | None = None
        self.plus_sign = False
        self.minus_sign = False
        self.trailing_zero: Example | None = None
        self.fraction_lengths: set[int] = set()
        self.periods = 0
        self.numbers_as_text = 0
        self.first_number_as_text: Example | None = None
        self.addresses = 0
        self.several_points: Example | None = None
        self.long_number: Example | None = None
        """The first number that a double would round."""
        self.escaped_formula: Example | None = None
        self.exported_types: Counter[str] = Counter()

    def add(self, line: int, cell: Any) -> None:
        kind = classify(cell)
        if kind is Kind.BLANK:
            return
        if kind not in self.examples:
            self.examples[kind] = Example(line, cell)
        self.counts[kind] += 1
        if type(cell) is not str:
            return
        text = cell.strip()
        if kind in (Kind.POINT_GROUPS, Kind.FORMATTED) and text.count(".") > 1:
            self.addresses += bool(_IP_ADDRESS.fullmatch(text))
            if kind is Kind.POINT_GROUPS:
                self.several_points = self.several_points or Example(line, cell)
        if kind in ANY_NUMBER:
            self._add_number(line, cell, text, kind)
            return
        if self.padded is None and text != cell:
            self.padded = Example(line, cell)
        if typed := _TYPED_TEXT.fullmatch(text):
            self.exported_types[str(typed.lastgroup)] += 1
        elif text[0] == "'" and unescape_formula(cell) != cell:
            self.escaped_formula = self.escaped_formula or Example(line, cell)

    def _add_number(self, line: int, cell: str, text: str, kind: Kind) -> None:
        self.numbers_as_text += 1
        if self.long_number is None and may_be_rounded(text):
            number = normalize_number(text, "." if kind in NUMBERS["."] else ",")
            if number.count(".") < 2 and not number.lstrip("+-").isdigit() and is_rounded(number):
                self.long_number = Example(line, cell)
        self.first_number_as_text = self.first_number_as_text or Example(line, cell)
        if not text[0].isdigit():
            self.plus_sign |= text[0] == "+"
            self.minus_sign |= text[0] in "-\u2212"
        if kind is Kind.POINT and (fraction := text.partition(".")[2]).isdigit():
            self.fraction_lengths.add(len(fraction))
            self.periods += bool(_PERIOD.fullmatch(text))
            if self.trailing_zero is None and len(fraction) > 1 and fraction[-1] == "0":
                self.trailing_zero = Example(line, cell)

    def count(self, kinds: Iterable[Kind]) -> int:
        return sum(self.counts[kind] for kind in kinds)

    def first(self, kinds: Iterable[Kind]) -> Example:
        return min(self.examples[kind] for kind in kinds if kind in self.examples)

    def holds_codes(self) -> bool:
        """Return whether the column holds identifiers, some of which look like numbers.

        A plus sign marks a telephone number, unless negative numbers show that it is a sign.
        """
        return (
            Kind.CODE in self.examples
            or Kind.HEX_ID in self.examples
            or 0 < self.addresses == self.count([*ANY_NUMBER, Kind.FORMATTED])
            or (self.plus_sign and not self.minus_sign)
            or (self.trailing_zero is not None and bool(_VERSION_COLUMN.search(self.name)))
        )

    def decimal_separators(self) -> set[str]:
        """Return the decimal separators that some cell requires."""
        kinds = self.examples.keys() & ANY_NUMBER
        return {mark for mark, other in (".,", ",.") if kinds - NUMBERS[other]}
