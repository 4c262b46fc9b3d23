"""Columns that say their type, as `mongoimport --columnsHaveTypes` has them: `price.double()`."""

from __future__ import annotations

import base64
import re
from collections.abc import Callable
from datetime import datetime
from typing import Any, Final, TypeAlias

from bson import Decimal128, Int64

Reader: TypeAlias = Callable[[str], Any]
"""Raises ValueError, ArithmeticError or LookupError for a cell that is not of its type."""

_COLUMN: Final = re.compile(r"(.+?)\.(\w+)\((.*)\)", re.DOTALL)
_GO: Final = {
    "2006": "%Y",
    "06": "%y",
    "January": "%B",
    "Jan": "%b",
    "01": "%m",
    "1": "%m",
    "Monday": "%A",
    "Mon": "%a",
    "002": "%j",
    "02": "%d",
    "_2": "%d",
    "2": "%d",
    "15": "%H",
    "03": "%I",
    "3": "%I",
    "04": "%M",
    "4": "%M",
    "05": "%S",
    "5": "%S",
    "PM": "%p",
    "pm": "%p",
    "Z07:00": "%z",
    "Z0700": "%z",
    "-07:00": "%z",
    "-0700": "%z",
    "MST": "UTC",
    ".000": ".%f",
    ".000000": ".%f",
    ".999": ".%f",
    ".999999": ".%f",
}
_MICROSOFT: Final = {
    "yyyy": "%Y",
    "yy": "%y",
    "MMMM": "%B",
    "MMM": "%b",
    "MM": "%m",
    "M": "%m",
    "dddd": "%A",
    "ddd": "%a",
    "dd": "%d",
    "d": "%d",
    "HH": "%H",
    "H": "%H",
    "hh": "%I",
    "h": "%I",
    "mm": "%M",
    "m": "%M",
    "ss": "%S",
    "s": "%S",
    "fff": "%f",
    "tt": "%p",
    "zzz": "%z",
}
_ORACLE: Final = {
    "YYYY": "%Y",
    "YY": "%y",
    "MONTH": "%B",
    "MON": "%b",
    "MM": "%m",
    "DAY": "%A",
    "DY": "%a",
    "DD": "%d",
    "HH24": "%H",
    "HH12": "%I",
    "HH": "%I",
    "MI": "%M",
    "SS": "%S",
    "AM": "%p",
    "PM": "%p",
    "TZH:TZM": "%z",
}
_LAYOUTS: Final = {"date": _GO, "date_go": _GO, "date_ms": _MICROSOFT, "date_oracle": _ORACLE}
NUMBERS: Final = frozenset({"decimal", "double"})


def _whole(cell: str, bits: int) -> int:
    if not -(2 ** (bits - 1)) <= int(cell) < 2 ** (bits - 1):
        raise OverflowError
    return int(cell)


_READERS: Final[dict[str, Reader]] = {
    "binary(base32)": base64.b32decode,
    "binary(base64)": lambda cell: base64.b64decode(cell, validate=True),
    "binary(hex)": bytes.fromhex,
    "boolean()": lambda cell: {"0": False, "1": True, "false": False, "true": True}[cell.lower()],
    "decimal()": Decimal128,
    "double()": float,
    "int32()": lambda cell: _whole(cell, 32),
    "int64()": lambda cell: Int64(_whole(cell, 64)),
    "string()": str,
}


def column(heading: str) -> tuple[str, str, Reader | None]:
    """Return a column's name, its type, and what reads its cells: nothing for `auto()`."""
    found = _COLUMN.fullmatch(heading)
    if found is None:
        raise ValueError(f"the column {heading!r} has no type, such as {heading}.string()")
    name, kind, argument = found.groups()
    if kind in _LAYOUTS:
        layout = argument.upper() if kind == "date_oracle" else argument
        return name, kind, _dates(layout, _LAYOUTS[kind])
    written = f"{kind}({argument})"
    if written != "auto()" and written not in _READERS:
        raise ValueError(f"the column {name!r} has the unknown type {written}")
    return name, kind, _READERS.get(written)


def _dates(layout: str, parts: dict[str, str]) -> Reader:
    longest_first = "|".join(map(re.escape, sorted(parts, key=len, reverse=True)))
    form = re.sub(longest_first, lambda part: parts[part[0]], layout.replace("%", "%%"))
    named = re.findall("%[^%]", form)
    if not named or len(set(named)) < len(named):
        raise ValueError(f"{layout!r} is no layout of a date: it names no part, or one twice")
    return lambda cell: datetime.strptime(cell, form)  # noqa: DTZ007 -- BSON takes it for UTC
