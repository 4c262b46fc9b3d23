"""Declared column types in the syntax of `mongoimport --columnsHaveTypes`: `price.double()`."""

from __future__ import annotations

import base64
import re
from collections.abc import Callable, Collection
from datetime import datetime
from typing import Any, Final, NamedTuple

from bson import Decimal128, Int64

from psdb.transfer.cells import forms
from psdb.transfer.cells.dates import parse_date
from psdb.transfer.cells.stored_types import read_as
from psdb.transfer.errors import TransferError, excerpt
from psdb.transfer.extended_json.values import parse_value
from psdb.transfer.options import ReadOptions

_TYPED_HEADING: Final = re.compile(r"(.+?)\.(\w+\(.*\))", re.DOTALL)
_TYPE: Final = re.compile(r"(\w+)(?:\((.*)\))?", re.DOTALL)

_ELEMENTS: Final = {
    # A `strptime` directive, and its spellings in the layouts of Go, Microsoft and Oracle.
    "%Y": ("2006", "yyyy", "YYYY"),
    "%y": ("06", "yy", "YY"),
    "%B": ("January", "MMMM", "MONTH"),
    "%b": ("Jan", "MMM", "MON"),
    "%m": ("01 1", "MM M", "MM"),
    "%A": ("Monday", "dddd", "DAY"),
    "%a": ("Mon", "ddd", "DY"),
    "%j": ("002", "", ""),
    "%d": ("02 _2 2", "dd d", "DD"),
    "%H": ("15", "HH H", "HH24"),
    "%I": ("03 3", "hh h", "HH12 HH"),
    "%M": ("04 4", "mm m", "MI"),
    "%S": ("05 5", "ss s", "SS"),
    "%f": ("", "fff", ""),
    ".%f": (".000 .000000 .999 .999999", "", ""),
    "%p": ("PM pm", "tt", "AM PM"),
    "%z": ("Z07:00 Z0700 -07:00 -0700", "zzz", "TZH:TZM"),
    "UTC": ("MST", "", ""),
}
_LAYOUTS: Final = {
    name: {text: directive for directive, row in _ELEMENTS.items() for text in row[index].split()}
    for name, index in (("date", 0), ("date_go", 0), ("date_ms", 1), ("date_oracle", 2))
}


class ColumnType(NamedTuple):
    """A type's name, and a function that converts a cell or raises one of `PARSE_ERRORS`."""

    name: str
    convert: Callable[[Any], Any]
    decimal: str | None = None
    """The decimal separator of the column's numbers, if it is known."""
    nulls: Collection[str] = ()
    """The blank cells and placeholders that are null."""
    date_order: str = "dmy"


_PARSERS: Final[dict[str, Callable[[str], Any]]] = {
    "auto()": str,
    "binary(base32)": base64.b32decode,
    "binary(base64)": lambda cell: base64.b64decode(cell, validate=True),
    "binary(hex)": bytes.fromhex,
    "boolean()": forms.parse_boolean,
    "date()": parse_date,
    "decimal()": Decimal128,
    "double()": float,
    "int32()": lambda cell: forms.parse_integer(cell, 32),
    "int64()": lambda cell: Int64(forms.parse_integer(cell, 64)),
    "json()": parse_value,
    "number()": lambda cell: read_as(cell, 0, None, None),
    "objectId()": forms.parse_object_id,
    "string()": str,
    "uuid()": forms.parse_uuid,
}


def split_heading(heading: str, options: ReadOptions) -> tuple[str, str | None]:
    """Split `price.double()` into the name and the type, if the options allow for one."""
    if match := _TYPED_HEADING.fullmatch(heading.strip()):
        text = match[2].lower()
        # In a seed file, `avg.weight(kg)` is only a name.
        is_known = text in map(str.lower, _PARSERS) or text.partition("(")[0] in _LAYOUTS
        if options.columns_have_types or (options.is_seed and is_known):
            return match[1], match[2]
    elif options.columns_have_types and (name := heading.strip()):
        raise TransferError(
            f"the column {excerpt(name)} has no type; with --columnsHaveTypes, write it as "
            f"{excerpt(f'{name}.string()')} or with another type"
        )
    return heading, None


def declared_type(text: str) -> ColumnType:
    """Parse a type such as `date(2006-01-02)`. Empty parentheses are optional."""
    match = _TYPE.fullmatch(text)
    name, argument = match.groups("") if match else ("", "")
    name = name.lower().replace("objectid", "objectId")
    if name in _LAYOUTS and argument:
        layout = argument.upper() if name == "date_oracle" else argument
        return ColumnType("date", _date_parser(layout, _LAYOUTS[name]))
    if f"{name}({argument})" not in _PARSERS:
        raise TransferError(
            f"unknown column type {excerpt(text)}; use auto, binary(base32|base64|hex), boolean, "
            "date(LAYOUT), decimal, double, int32, int64, json, number, objectId, string or uuid"
        )
    return ColumnType(name, _PARSERS[f"{name}({argument})"])


def _date_parser(layout: str, directives: dict[str, str]) -> Callable[[str], datetime]:
    longest_first = "|".join(map(re.escape, sorted(directives, key=len, reverse=True)))
    pattern = re.sub(longest_first, lambda part: directives[part[0]], layout.replace("%", "%%"))
    used = re.findall("%[^%]", pattern)
    if not used or len(set(used)) < len(used):
        raise TransferError(
            f"{excerpt(layout)} is not a date layout; write how January 2, 2006 at 15:04:05 would "
            "appear, as in date(02.01.2006)"
        )
    return lambda cell: datetime.strptime(cell, pattern)  # noqa: DTZ007 -- BSON assumes UTC
