"""Column type inference: one type for each column, decided from all of its cells."""

from __future__ import annotations

import re
import shlex
from collections import Counter
from collections.abc import Callable, Iterable
from typing import Any, Final, NamedTuple

from psdb.tools.transfer.cells.column_profile import ColumnProfile, Example
from psdb.tools.transfer.cells.forms import cell_text, parse_object_id
from psdb.tools.transfer.cells.kinds import ANY_NUMBER, NUMBERS, Kind, classify, parse_number
from psdb.tools.transfer.errors import Problem, TransferError, excerpt

_TEXT: Final = frozenset({Kind.FORMATTED, Kind.LOCAL_DATE, Kind.OBJECT_ID, Kind.TEXT})
_GROUPED: Final = frozenset({Kind.GROUPED_COMMA, Kind.GROUPED_POINT})
_WITH_COMMA: Final = frozenset({Kind.COMMA, Kind.COMMA_GROUPS})
_DATE_COLUMN: Final = re.compile(r"(?<![a-z])(?i:date|day)(?![a-z])|Date")
_SERIAL: Final = re.compile(r"[34]\d{4}")
"""A spreadsheet's day number for the years 1982 to 2036."""
_ISO_DATE: Final = re.compile(r"\d{4}-\d\d-\d\d(?:$|[T ]\d)")


class ColumnType(NamedTuple):
    """The name of a type for the summary, and the function that converts a non-empty cell."""

    name: str
    convert: Callable[[Any], Any]
    decimal: str | None = None
    """The decimal separator of a column of numbers."""


class TypeInference:
    """Decides the types of a table's columns, and collects warnings about doubtful ones.

    Args:
        delimiter: None for a worksheet, whose cells keep their own types.
        decimal: The decimal separator, if the user gave one.
    """

    def __init__(
        self, profiles: Iterable[ColumnProfile], delimiter: str | None, decimal: str | None
    ) -> None:
        self._delimiter = delimiter
        self._decimal = decimal
        # One column can settle the separator of another. Outside semicolon files, only a number
        # with both separators counts as evidence, because `1,2` may be a list.
        self._table_separators = {
            mark
            for profile in profiles
            if not profile.count(_TEXT) and not profile.holds_codes()
            if delimiter == ";" or profile.count(_GROUPED)
            for mark in profile.decimal_separators()
        }
        self.warnings: dict[str, list[Problem]] = {}
        """By the name of the column."""
        self.uses_decimal_comma = False

    def infer(self, profile: ColumnProfile) -> ColumnType:
        if profile.padded:
            self._warn(profile, profile.padded, "has leading or trailing spaces, which are kept")
        self._check_exported_forms(profile)
        if profile.holds_codes():
            return _text_type(profile, cell_text)
        self._check_dates(profile)
        if self._delimiter is None:
            return self._worksheet_type(profile)
        if not profile.count(ANY_NUMBER) or profile.count(_TEXT):
            self._explain_text(profile)
            return _text_type(profile, str)
        decimal = self._decimal_separator(profile)
        if decimal is None:
            return ColumnType("text", str)
        self.uses_decimal_comma |= decimal == ","
        self._check_digits(profile)
        if Kind.MISSING in profile.examples:
            remedy = f"to omit such values, {_flag(profile, 'double')} --parseGrace skipField"
            self._warn(
                profile, profile.first([Kind.MISSING]), f"stays text among numbers; {remedy}"
            )
        if profile.count([Kind.MISSING, Kind.NOT_FINITE]):
            return ColumnType("number", lambda cell: _number_or_placeholder(cell, decimal), decimal)
        return ColumnType("number", lambda cell: parse_number(cell, decimal), decimal)

    def per_cell(self, line: int, cell: Any) -> Any:
        """Convert a cell without regard to its column, for the declared type `auto`."""
        kind = classify(cell)
        if kind is Kind.OBJECT_ID:
            return parse_object_id(cell)
        if type(cell) is not str or kind not in ANY_NUMBER or cell.lstrip().startswith("+"):
            return cell
        profile = ColumnProfile("")
        profile.add(line, cell)
        if profile.addresses or profile.long_number:
            return cell
        decimal = self._decimal or self._detect_separator(profile)
        return parse_number(cell, decimal) if decimal and kind in NUMBERS[decimal] else cell

    def declared_separator(self, profile: ColumnProfile) -> str | None:
        """Return the decimal separator of a column that is declared to hold numbers."""
        required = profile.decimal_separators()
        if len(required) == 1:
            return required.pop()
        return "," if self._delimiter == ";" and profile.count(_WITH_COMMA) else None

    def _decimal_separator(self, profile: ColumnProfile) -> str | None:
        """Return the separator with which every number of the column can be read, if any."""
        decimal = self._decimal or self._detect_separator(profile)
        if decimal is None and not profile.decimal_separators() > {"."}:
            remedy = "if it is a number, give its decimal separator: --decimal , or --decimal ."
            self._warn(profile, profile.first(_WITH_COMMA), f"keeps the column text; {remedy}")
            return None
        misfits = profile.examples.keys() & ANY_NUMBER - NUMBERS[decimal or "."]
        misfit = profile.first(misfits) if misfits else decimal == "." and profile.several_points
        if misfit:
            cause = f"is not a number with the decimal separator {decimal or '.'!r}"
            self._warn(profile, misfit, f"{cause}, so the column stays text")
            return None
        return decimal

    def _detect_separator(self, profile: ColumnProfile) -> str | None:
        required = profile.decimal_separators()
        if len(required) > 1:
            return None
        if profile.count(_GROUPED):
            return required.pop()
        if not profile.count([*_WITH_COMMA, Kind.POINT_GROUPS]):
            return "."
        if len(self._table_separators) == 1 and required <= self._table_separators:
            return next(iter(self._table_separators))
        if self._delimiter != ";":
            return None if profile.count(_WITH_COMMA) else "."
        # Spreadsheets use semicolons in locales with a decimal comma.
        if required:
            return required.pop()
        if Kind.POINT_GROUPS in profile.examples:
            line, cell = profile.examples[Kind.POINT_GROUPS]
            raise TransferError(
                f"the point in {excerpt(cell)} may separate thousands or decimals; give the "
                "decimal separator: --decimal , or --decimal .",
                line,
            )
        return ","

    def _check_digits(self, profile: ColumnProfile) -> None:
        """Warn if the text of a number cannot be recovered from its value."""
        for_codes = f"for codes, {_flag(profile, 'string')}"
        are_periods = profile.periods == profile.numbers_as_text
        if profile.trailing_zero and (are_periods or len(profile.fraction_lengths) > 1):
            self._warn(profile, profile.trailing_zero, f"loses its last zero; {for_codes}")
        if profile.several_points and not (self._decimal or profile.decimal_separators()):
            self._warn(profile, profile.several_points, f"loses its points; {for_codes}")
        if profile.long_number:
            remedy = f"to keep 34 digits, {_flag(profile, 'decimal')}"
            self._warn(profile, profile.long_number, f"is rounded to a double; {remedy}")

    def _check_exported_forms(self, profile: ColumnProfile) -> None:
        """Warn about a column that an export has written for another type than string."""
        counts = profile.exported_types + Counter(objectId=profile.counts[Kind.HEX_ID])
        for type_name, count in counts.items():
            if count == profile.counts.total():
                remedy = f"to convert it, {_flag(profile, type_name)}"
                self._warn(profile, profile.first(profile.examples), f"stays text; {remedy}")
        if profile.escaped_formula and self._delimiter is not None:
            remedy = "if --escapeFormulas wrote it, add --unescapeFormulas"
            self._warn(profile, profile.escaped_formula, f"keeps its apostrophe; {remedy}")

    def _check_dates(self, profile: ColumnProfile) -> None:
        """Warn about dates that a spreadsheet has stored as serial numbers or as text."""
        if len(profile.examples) != 1 or profile.exported_types:
            return
        ((kind, example),) = profile.examples.items()
        text = str(example.cell)
        if kind is Kind.NUMBER and _DATE_COLUMN.search(profile.name) and _SERIAL.fullmatch(text):
            self._warn(profile, example, "stays a number; if it is a date, format it as one")
        elif kind is Kind.TEXT and self._delimiter is None and _ISO_DATE.match(text):
            self._warn(profile, example, f"is stored as text; for dates, {_flag(profile, 'date')}")

    def _explain_text(self, profile: ColumnProfile) -> None:
        """Warn if most cells of a text column look like numbers or dates."""
        numbers, half = profile.count(ANY_NUMBER), profile.counts.total() / 2
        if 2 * profile.counts[Kind.LOCAL_DATE] > profile.counts.total():
            remedy = f"for dates, {_flag(profile, 'date(LAYOUT)')} with a layout such as 02/01/2006"
            self._warn(profile, profile.first([Kind.LOCAL_DATE]), f"stays text; {remedy}")
        elif profile.count(_TEXT) and (
            numbers + profile.counts[Kind.FORMATTED] >= half
            or (numbers and Kind.OBJECT_ID in profile.examples)
        ):
            remedy = "remove units and symbols to import numbers"
            if numbers:
                remedy = f"correct it, or convert each cell separately: {_flag(profile, 'auto')}"
            cause = "is not a number, so the column stays text"
            self._warn(profile, profile.first(_TEXT), f"{cause}; {remedy}")

    def _worksheet_type(self, profile: ColumnProfile) -> ColumnType:
        counts = {
            "number": profile.count(ANY_NUMBER) - profile.numbers_as_text,
            "date": profile.counts[Kind.DATE],
            "boolean": profile.counts[Kind.BOOLEAN],
        }
        counts["text"] = profile.counts.total() - sum(counts.values())
        names = [name for name, count in counts.items() if count] or ["text"]
        words = {*_TEXT, Kind.MISSING, Kind.NOT_FINITE}
        if profile.first_number_as_text and not profile.count(_TEXT):
            remedy = f"for numbers, {_flag(profile, 'double')}"
            self._warn(profile, profile.first_number_as_text, f"is stored as text; {remedy}")
        elif len(names) > 1 and profile.count(words):
            self._warn(profile, profile.first(words), f"stays text among {names[0]}s")
        elif names == ["text"]:
            self._explain_text(profile)
        unconverted = _text_type(profile, lambda cell: cell)
        if names == ["text"]:
            return unconverted
        return ColumnType(names[0] if len(names) == 1 else "mixed", unconverted.convert)

    def _warn(self, profile: ColumnProfile, example: Example, message: str) -> None:
        subject = f"{excerpt(example.cell)} in column {excerpt(profile.name)}"
        problem = Problem(example.line, f"{subject} {message}")
        self.warnings.setdefault(profile.name, []).append(problem)


def _text_type(profile: ColumnProfile, convert: Callable[[Any], Any]) -> ColumnType:
    """Return the type of a column that is not converted, apart from its ObjectIds."""
    ids = profile.counts[Kind.OBJECT_ID]
    if not ids:
        return ColumnType("text", convert)
    return ColumnType(
        "objectId" if ids == profile.counts.total() else "mixed",
        lambda cell: parse_object_id(cell) if classify(cell) is Kind.OBJECT_ID else convert(cell),
    )


def _number_or_placeholder(cell: str, decimal: str) -> Any:
    kind = classify(cell)
    if kind is Kind.NOT_FINITE:
        return float(cell)
    return parse_number(cell, decimal) if kind in ANY_NUMBER else cell


def _flag(profile: ColumnProfile, type_name: str) -> str:
    return f"add --columnType {shlex.quote(f'{profile.name}={type_name}')}"
