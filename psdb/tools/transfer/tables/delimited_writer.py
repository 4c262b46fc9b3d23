"""Writer of CSV and TSV."""

from __future__ import annotations

import math
import re
from collections.abc import Callable, Iterable, Sequence
from typing import Any, BinaryIO, Final

from bson import Binary, Code, Decimal128, MaxKey, MinKey, ObjectId, Regex
from bson.datetime_ms import DatetimeMS

from psdb.tools.transfer.errors import excerpt
from psdb.tools.transfer.extended_json.writer import to_json
from psdb.tools.transfer.options import ExportOptions
from psdb_base.exact_codec import regex_options
from psdb_base.values import RawRegex, Symbol

_FORMULA: Final = re.compile(r"[\t\r]|\s*[=@]|\s*[-+](?![\d.]*\Z)")
"""What a spreadsheet evaluates, apart from a signed number or a lone dash, which are harmless."""
DATE_RANGE: Final = range(-62_135_596_800_000, 253_402_300_800_000)
"""The years 1 to 9999, in milliseconds since the epoch."""


def _format_date(value: DatetimeMS) -> str:
    if int(value) not in DATE_RANGE:
        return to_json(value)
    return value.as_datetime().replace(tzinfo=None).isoformat(timespec="milliseconds") + "Z"


def _format_double(value: float) -> str:
    if math.isfinite(value):
        return repr(value)
    return "NaN" if math.isnan(value) else "+Inf" if value > 0 else "-Inf"


_FORMATTERS: Final[dict[type, Callable[[Any], str]]] = {
    Binary: lambda value: value.hex().upper(),
    bytes: lambda value: value.hex().upper(),
    Code: str,
    DatetimeMS: _format_date,
    Decimal128: str,
    float: _format_double,
    int: str,
    MaxKey: lambda _: "$MaxKey",
    MinKey: lambda _: "$MinKey",
    type(None): lambda _: "",
    ObjectId: lambda value: f"ObjectId({value})",
    RawRegex: lambda value: "/{}/{}".format(*regex_options(value)),
    Regex: lambda value: "/{}/{}".format(*regex_options(value)),
    str: str,
    Symbol: lambda value: value.name,
}


def format_cell(value: Any) -> str:
    """Format a value as mongoexport does in CSV. Documents and arrays become relaxed JSON."""
    return _FORMATTERS.get(type(value), to_json)(value)


class DelimitedWriter:
    """Writes rows, and counts or escapes the cells that a spreadsheet would run as formulas."""

    def __init__(self, out: BinaryIO, options: ExportOptions) -> None:
        self._out = out
        self._delimiter = "\t" if options.format == "tsv" else ","
        # The csv module would not quote surrounding spaces, which importers trim.
        self._needs_quotes = re.compile(rf'["\r\n{self._delimiter}]|\A\s|\s\Z').search
        self._escape_formulas = options.escape_formulas
        self._formula_count = 0
        self._first_formula = ""

    def write(self, rows: Iterable[Sequence[Any]]) -> None:
        for row in rows:
            line = self._delimiter.join(map(self._cell, row)) or '""'
            self._out.write(line.encode() + b"\n")

    def _cell(self, value: Any) -> str:
        text = format_cell(value)
        if isinstance(value, str | Symbol) and _FORMULA.match(text):
            if self._escape_formulas:
                text = f"'{text}"
            else:
                self._formula_count += 1
                self._first_formula = self._first_formula or text
        return '"' + text.replace('"', '""') + '"' if self._needs_quotes(text) else text

    def warnings(self) -> list[str]:
        if not self._formula_count:
            return []
        message = (
            f"a spreadsheet would run {self._formula_count} cell(s) as formulas, such as "
            f"{excerpt(self._first_formula)}; add --escapeFormulas, or export to .xlsx"
        )
        return [message]
