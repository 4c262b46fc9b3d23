"""What the cells of an imported table become, and what a person should look at again."""

from __future__ import annotations

import argparse
import re
import sys
from collections.abc import Iterable
from functools import cache
from typing import Any, Final

from psdb.tools import table_types, tables

_LIKE_A_NUMBER: Final = re.compile(r"[-+\u2212($€£¥ ]*\d[\d,.'\s]*[-)%$€£¥]?")
_SUMS: Final = frozenset({"grand total", "sum", "total", "totals"})
_NO_NAME: Final = ("#", "```")


class Cells:
    """Reads rows. What is taken as it stands but looks meant otherwise is told, once a column."""

    def __init__(self, options: argparse.Namespace, separator: str) -> None:
        self._options = options
        # Who parts cells with semicolons has the comma for fractions, unless told otherwise.
        self._comma = options.decimal == "," or (options.decimal is None and separator == ";")
        self._column = cache(table_types.column)
        self._first: dict[str, tuple[int, Any]] = {}
        self._told: set[tuple[str, str]] = set()

    def look_at(self, header: tables.Header) -> None:
        """Tell what is taken for the name of a lone column: a title above it looks the same."""
        names = [name for name in header.names if name]
        if len(names) == 1 and " " in names[0]:
            self._tell(header.line, names[0], "name", f"{names[0]!r} is taken for a column's name")

    def read(self, line: int, cells: Iterable[tuple[str, str]]) -> list[tuple[str, Any]] | None:
        """Return a row's names and values; None for one that `--parseGrace` leaves out."""
        found, options = [], self._options
        for heading, cell in cells:
            if not cell and options.ignoreBlanks:
                continue
            name, kind, reader = (
                self._column(heading) if options.columnsHaveTypes else (heading, "auto", None)
            )
            if reader is None:
                found.append((name, self._guess(line, name, cell)))
                continue
            try:
                found.append((name, reader(self._with_point(cell, kind))))
            except (ArithmeticError, LookupError, ValueError):
                wrong = f"{name}: {cell!r} is no {kind}"
                if options.parseGrace == "stop":
                    raise tables.TableError(line, wrong) from None
                self._tell(line, name, "type", f"{wrong} ({options.parseGrace})")
                if options.parseGrace == "skipRow":
                    return None
                if options.parseGrace == "autoCast":
                    found.append((name, self._guess(line, name, cell)))
        return found

    def _with_point(self, cell: str, kind: str) -> str:
        if not self._comma or kind not in table_types.NUMBERS:
            return cell
        if "," in cell or self._options.decimal:
            return re.sub(r"\.(?=\d{3}\b)", "", cell).replace(",", ".")
        return cell

    def _guess(self, line: int, name: str, cell: str) -> Any:
        sure = bool(self._options.decimal)
        try:
            value = tables.value_of(cell, decimal_comma=self._comma, sure=sure)
        except ValueError as error:
            raise tables.TableError(line, f"{name}: {error}") from None
        if cell:
            self._doubt(line, name, value)
        return value

    def _doubt(self, line: int, name: str, value: Any) -> None:
        is_text = type(value) is str
        first_line, first = self._first.setdefault(name, (line, value))
        if is_text and (value.lower() in _SUMS or value.startswith("```")):
            self._tell(line, name, "row", f"{name}: the row with {value!r} is taken for data")
        elif is_text and _LIKE_A_NUMBER.fullmatch(value):
            self._tell(
                line,
                name,
                "text",
                f"{name}: {value!r} stays text (see --decimal and --columnsHaveTypes)",
            )
        elif is_text != (type(first) is str):
            self._tell(
                line,
                name,
                "text",
                f"{name} has text and numbers: {value!r} here, {first!r} in line {first_line}",
            )
        if line == first_line and name.startswith(_NO_NAME):
            self._tell(line, name, "name", f"{name!r} is taken for a column's name")

    def _tell(self, line: int, name: str, about: str, text: str) -> None:
        if (name, about) not in self._told and not self._options.quiet:
            self._told.add((name, about))
            sys.stderr.write(f"psdb import: warning: line {line}: {text}\n")
