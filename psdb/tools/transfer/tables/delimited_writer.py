"""Writer of CSV and TSV."""

from __future__ import annotations

import re
from collections.abc import Iterable, Sequence
from typing import Any, BinaryIO

from psdb.tools.transfer.cells.forms import escape_formula, format_cell, is_formula
from psdb.tools.transfer.errors import excerpt
from psdb.tools.transfer.options import ExportOptions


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
        if is_formula(value, text):
            if self._escape_formulas:
                text = escape_formula(text)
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
