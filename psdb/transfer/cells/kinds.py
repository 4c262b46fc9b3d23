"""Lexical classification of table cells, and number parsing with either decimal separator."""

from __future__ import annotations

import enum
import re
from datetime import datetime
from typing import Any, Final

from psdb.transfer.cells import dates, forms

_SIGN: Final = "[-+\u2212]?"
_SPACES: Final = "\u00a0\u202f'\u2019"
"""Thousands separators that have no other meaning in a number."""
_WHOLE: Final = rf"(?:0|[1-9][0-9]{{0,2}}(?:[{_SPACES}][0-9]{{3}})+|[1-9][0-9]*)"
_GROUP: Final = "[1-9][0-9]{0,2}"
_EXPONENT: Final = "(?:[eE][-+]?[0-9]{1,3})?"
_ERROR: Final = r"#(?:[A-Z/0]+[!?]|N/A)"


class Kind(enum.StrEnum):
    """What a cell looks like, regardless of its column. The first pattern that matches decides."""

    BLANK = ""
    OBJECT_ID = forms.OBJECT_ID
    HEX_ID = "[0-9a-fA-F]{24}"
    """An ObjectId as Compass writes it."""
    # Programs write exponents as 1e5, 1E+05 or 1.0E5, whereas 4E7 is a part number or an airport,
    # and 8812e45 is a hash.
    CODE = rf"{_SIGN}0[0-9]+(?:[.,][0-9]+)?|[0-9]+E[0-9]+|[0-9]{{2,}}e[0-9]+"
    """`007`, `0E8` or an integer beyond 64 bits: conversion to a number would destroy it."""
    NUMBER = rf"{_SIGN}{_WHOLE}{_EXPONENT}"
    """`12` or `1e5`: a number without a separator."""
    POINT_GROUPS = rf"{_SIGN}{_GROUP}(?:\.[0-9]{{3}})+"
    """`1.234`: the point may separate thousands."""
    COMMA_GROUPS = rf"{_SIGN}{_GROUP}(?:,[0-9]{{3}})+"
    """`1,234`: the comma may separate thousands."""
    POINT = rf"{_SIGN}(?:{_WHOLE}\.[0-9]*|\.[0-9]+){_EXPONENT}"
    """`1.5`: the point can only be a decimal separator."""
    COMMA = rf"{_SIGN}{_WHOLE}?,[0-9]+{_EXPONENT}"
    """`1,5`: the comma cannot be a thousands separator."""
    GROUPED_POINT = rf"{_SIGN}{_GROUP}(?:,[0-9]{{3}})+\.[0-9]+"
    """`1,234.5`."""
    GROUPED_COMMA = rf"{_SIGN}{_GROUP}(?:\.[0-9]{{3}})+,[0-9]+"
    """`1.234,5`."""
    INFINITE = r"(?ai:[-+]?inf(?:inity)?)"
    MISSING = rf"(?i:n/?a|nan|n\.a\.|null|none|[-–—?.]|--|\\N)|NaT|<NA>|{_ERROR}"
    """A placeholder such as `n/a` or `#DIV/0!`. Among numbers, `NaN` is a value."""
    TEXT_DATE = dates.DATE
    SHORT_DATE = r"\d\d?(?:/\d\d?/|\.\d\d?\.|-[A-Z][a-z]{2}-)\d\d(?: [\d:]+)?"
    """`1/31/24`, whose century is unknown."""
    FORMATTED = r"[-+\u2212($€£¥ ]*\d[\d,.\s]*(?:[-)%$€£¥]|(?<=\s)[A-Za-z]{1,3})?"
    """`$5`, `12 %`, `3 kg` or `(3.5)`: text that is probably meant as a number."""
    TEXT = "(?s:.+)"
    DATE = "a worksheet's date"
    BOOLEAN = "a worksheet's boolean"


_CLASSIFIER: Final = re.compile("|".join(f"(?P<{kind.name.lower()}>{kind})" for kind in Kind))
_COMMON: Final = re.compile(
    r"(?P<number>-?[1-9][0-9]{0,17})|(?P<point>-?[1-9][0-9]{0,17}\.(?:[0-9]{4,20}|[0-9]{1,2}))"
    r"|(?P<text_date>20[0-9]{2}-[0-9]{2}-[0-9]{2}(?:[T ][0-9]{2}:[0-9]{2}:[0-9]{2}Z?)?)"
    r"|(?P<text>(?![0-9a-fA-F]{24}|ObjectId|[A-Za-z]+\.? \d)[^\W\d].{8}\s*\S(?s:.*))"
)
"""The usual cells of some kinds, which this recognizes several times as fast as `_CLASSIFIER`."""
_KINDS: Final[dict[str | None, Kind]] = {kind.name.lower(): kind for kind in Kind}
_NATIVE_KINDS: Final = {bool: Kind.BOOLEAN, datetime: Kind.DATE}
_NUMBER_CHARACTERS_MAX: Final = 100
_TO_PYTHON: Final = {
    ".": str.maketrans("\u2212", "-", f",{_SPACES}"),
    ",": str.maketrans("\u2212,", "-.", f".{_SPACES}"),
}

_EITHER: Final = frozenset({Kind.NUMBER, Kind.POINT_GROUPS, Kind.COMMA_GROUPS})
NUMBERS: Final = {
    ".": _EITHER | {Kind.POINT, Kind.GROUPED_POINT},
    ",": _EITHER | {Kind.COMMA, Kind.GROUPED_COMMA},
}
"""The kinds that are numbers, by decimal separator."""
ANY_NUMBER: Final = NUMBERS["."] | NUMBERS[","]


def classify(cell: Any) -> Kind:
    if type(cell) is not str:
        return _NATIVE_KINDS.get(type(cell), Kind.NUMBER)
    if common := _COMMON.fullmatch(cell):
        return _KINDS[common.lastgroup]
    text = cell.strip()
    match = _CLASSIFIER.fullmatch(text) if len(text) <= _NUMBER_CHARACTERS_MAX else None
    kind = _KINDS[match.lastgroup] if match else Kind.TEXT
    if kind is Kind.NUMBER and len(text) > 4 and type(parse_number(text, ".")) is str:
        return Kind.CODE
    return kind


def is_error(cell: Any) -> bool:
    """Return whether a cell is a spreadsheet's error, such as `#DIV/0!`."""
    return type(cell) is str and cell[:1] == "#" and re.fullmatch(_ERROR, cell) is not None


def normalize_number(cell: str, decimal: str) -> str:
    """Rewrite a number in Python's syntax."""
    is_plain = decimal == "." and cell.replace(".", "").isdigit()  # `translate` is slow
    return cell if is_plain else cell.strip().translate(_TO_PYTHON[decimal])


def parse_number(cell: str, decimal: str) -> int | float | str:
    """Convert a cell of a column of numbers. It is returned as is if it does not fit."""
    text = cell if cell.isdigit() else normalize_number(cell, decimal)
    try:
        if text.lstrip("+-").isdigit():
            whole = int(text)
            return whole if -(2**63) <= whole < 2**63 else cell
        number = float(text)
    except ValueError:  # a placeholder, or `1.234.567` with a decimal point
        return cell
    return cell if abs(number) == float("inf") and text[-1].isdigit() else number
