"""One type for each column: the declared one, that of the collection, or an inferred one."""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress
from datetime import datetime
from functools import partial
from typing import Any, Final

from bson.datetime_ms import DatetimeMS

from psdb.transfer.cells.column_profile import DATE_COLUMN, ColumnProfile, Example
from psdb.transfer.cells.dates import INFERRED_MDY, parse_date
from psdb.transfer.cells.declared_types import ColumnType, declared_type
from psdb.transfer.cells.forms import (
    NUMBER_TYPES,
    PARSE_ERRORS,
    cell_text,
    parse_object_id,
    unescape_formula,
)
from psdb.transfer.cells.kinds import (
    ANY_NUMBER,
    NUMBERS,
    Kind,
    classify,
    normalize_number,
    parse_number,
)
from psdb.transfer.cells.stored_types import read_as
from psdb.transfer.errors import TransferError, excerpt
from psdb.transfer.options import ReadOptions
from psdb_base.documents.values import MISSING
from psdb_query.describe import type_name

_TEXT: Final = {Kind.FORMATTED, Kind.OBJECT_ID, Kind.SHORT_DATE, Kind.TEXT, Kind.TEXT_DATE}
_GROUPED: Final = frozenset({Kind.GROUPED_COMMA, Kind.GROUPED_POINT})
_WITH_COMMA: Final = frozenset({Kind.COMMA, Kind.COMMA_GROUPS})
_SERIAL: Final = re.compile(r"[34]\d{4}")
"""A spreadsheet's day number for the years 1982 to 2036."""


class TypeInference:
    """Decides the types of a table's columns, and warns about doubtful ones.

    Args:
        delimiter: None for a worksheet, whose cells keep their own types.
    """

    def __init__(
        self, profiles: Iterable[ColumnProfile], delimiter: str | None, options: ReadOptions
    ) -> None:
        self._delimiter, self._options = delimiter, options
        self._decimal = options.decimal
        # One column can settle the separator of another. Outside semicolon files, only a number
        # with both separators counts as evidence, because `1,2` may be a list.
        self._table_separators = {
            mark
            for profile in profiles
            if not profile.count(_TEXT) and not profile.holds_codes()
            if delimiter == ";" or profile.count(_GROUPED)
            for mark in profile.decimal_separators()
        }

    def decide(self, profile: ColumnProfile, declared: ColumnType | None, like: Any) -> ColumnType:
        """`like` is a value of the type that the field has in the collection, or `MISSING`."""
        if declared:
            return self._declared_type(profile, declared)
        if like is MISSING:
            decided = self._inferred_type(profile)
        else:
            if type(like) is str and self._options.drop:
                self._check_replaced_text(profile)
            decided = self._stored_type(profile, like)
        # A merge reads a cell as a date if its own document has one.
        return decided._replace(date_order=self._options.date_order or decided.date_order)

    def _check_replaced_text(self, profile: ColumnProfile) -> None:
        """The stored strings may be codes, or the result of the import that this one corrects."""
        try:
            name = self._inferred_type(profile).name
        except TransferError:  # only the order of a date or the separator of a number is in doubt
            name = "date" if Kind.TEXT_DATE in profile.examples else "number"
        profile.warnings.clear()
        if name in ("date", "number"):
            raise TransferError(
                f"the column {excerpt(profile.name)} holds {name}s, but the collection that --drop "
                f"replaces has strings there; for {name}s, {self._declaration(profile, name)}; "
                f"for strings, {profile.flag('string')}"
            )

    def _declaration(self, profile: ColumnProfile, name: str) -> str:
        """Return the advice that declares a type, with all else that the column then needs."""
        is_open = "either order" in profile.traits and len(self._date_orders(profile)) > 1
        needs_order = name == "date" and is_open
        return profile.flag(name) + " --dateOrder dmy (or mdy)" * needs_order

    def _inferred_type(self, profile: ColumnProfile) -> ColumnType:
        profile.warn("padded", "has leading or trailing spaces, which are kept")
        self._check_forms(profile)
        if profile.holds_codes():
            inferred = _text_type(profile, cell_text if self._delimiter is None else str)
        elif self._delimiter is None:
            inferred = self._worksheet_type(profile)
        else:
            inferred = self._date_type(profile) or self._number_type(profile)
        return inferred._replace(decimal=inferred.decimal or self._stated_separator(profile))

    def per_cell(self, cell: Any) -> Any:
        """Convert a cell without regard to its column, for the declared type `auto`."""
        kind = classify(cell)
        if kind is Kind.OBJECT_ID:
            return parse_object_id(cell)
        if type(cell) is not str or kind not in ANY_NUMBER or cell.lstrip().startswith("+"):
            return cell
        if cell.isdigit():
            return int(cell)
        profile = ColumnProfile("")
        profile.add([0], [cell])
        if "address" in profile.traits or "rounded" in profile.traits:
            return cell
        decimal = self._detect_separator(profile)
        return parse_number(cell, decimal) if decimal and kind in NUMBERS[decimal] else cell

    def _declared_type(self, profile: ColumnProfile, declared: ColumnType) -> ColumnType:
        name, options = declared.name, self._options
        if name == "auto":
            return ColumnType(name, self.per_cell, self._stated_separator(profile))
        is_number = name in ("decimal", "double", "int32", "int64", "number")
        decimal = self._stated_separator(profile) if is_number else None
        if name == "number":
            decimal = decimal or self._detect_separator(profile)
        parse = declared.convert
        if parse is parse_date:
            # A cell in the wrong order is a mismatch, to which --parseGrace applies.
            is_known = len(orders := self._date_orders(profile)) == 1
            is_asked = len(orders) > 1 and options.parse_grace == "stop"
            order = self._date_order(profile) if is_known or is_asked else options.date_order
            parse = partial(parse_date, order=order)

        def convert(cell: Any) -> Any:
            if decimal and type(cell) is str and classify(cell) in NUMBERS[decimal]:
                cell = normalize_number(cell, decimal)
            is_date = type(cell) is datetime and name == "date"
            return cell if is_date else parse(cell_text(cell))

        # With the other options, a blank cell has the effect that they specify.
        is_plain = options.parse_grace == "stop" and not options.columns_have_types
        is_nullable = (is_number or name == "date") and is_plain and not options.is_seed
        has_nan = name in ("decimal", "double", "number")
        nulls = self._nulls(profile, has_nan=has_nan) if is_nullable else ()
        return ColumnType(name, convert, decimal, nulls)

    def _nulls(self, profile: ColumnProfile, *, has_nan: bool = False) -> list[str]:
        cells = () if self._options.basic_types else profile.placeholders
        return [cell for cell in cells if not (has_nan and cell.strip().lower() == "nan")]

    def _stored_type(self, profile: ColumnProfile, like: Any) -> ColumnType:
        if type(like) is str:
            return ColumnType("text", cell_text if self._delimiter is None else str)
        is_number = type(like) in NUMBER_TYPES
        decimal = self._detect_separator(profile) if is_number else None
        is_date = type(like) is DatetimeMS
        order = (is_date and self._date_order(profile, may_stay_text=False)) or "dmy"
        if is_number and type_name(like) != "decimal":
            self._check_digits(profile)
        name = type_name(like) if type(like) is not int else "number"
        convert = partial(read_as, like=like, decimal=decimal, date_order=order)
        return ColumnType(name, convert, decimal, self._nulls(profile, has_nan=is_number), order)

    def _date_type(self, profile: ColumnProfile) -> ColumnType | None:
        kinds = profile.examples.keys() - {Kind.MISSING}
        if kinds != {Kind.TEXT_DATE} or self._options.basic_types:
            return None
        if invalid := self._invalid_date(profile):
            profile.warn(invalid, "is not a valid date, so the column stays text")
        if invalid or not (order := self._date_order(profile)):
            return ColumnType("text", str)
        profile.warn("microseconds", "is cut to milliseconds, as BSON stores a date")
        return ColumnType("date", lambda c: parse_date(c, order), None, self._nulls(profile), order)

    def _invalid_date(self, profile: ColumnProfile) -> Example | None:
        traits = profile.traits
        is_day_first = self._options.date_order != "mdy"
        return traits.get("invalid date") or (
            traits.get("dotted, not dmy") if is_day_first else None
        )

    def _date_orders(self, profile: ColumnProfile) -> list[str]:
        """Return the orders of day and month that the options and all dates allow."""
        given = self._options.date_order
        if given == "mdy" and "dotted, not mdy" in profile.traits:
            return []
        allowed = [given] if given else ["dmy", "mdy"]
        return [one for one in allowed if f"not {one}" not in profile.traits]

    def _date_order(self, profile: ColumnProfile, *, may_stay_text: bool = True) -> str | None:
        """Return the order of day and month, which one date such as 1/31/2024 settles."""
        traits, given, orders = profile.traits, self._options.date_order, self._date_orders(profile)
        if len(orders) == 1 or (orders and "either order" not in traits):
            return given or (INFERRED_MDY if orders[0] == "mdy" else "dmy")
        if orders:
            line, cell = traits["either order"]
            cause = "may have the day or the month first; add --dateOrder dmy or --dateOrder mdy"
        else:
            names = [f"not {given}", f"dotted, not {given}"] if given else ["not dmy", "not mdy"]
            line, cell = max(traits[name] for name in names if name in traits)
            cause = "has day and month in another order than "
            cause += f"{given or 'an earlier date'}; correct it, or {profile.flag('string')}"
        if self._options.is_seed and may_stay_text:
            return None
        raise TransferError(f"{excerpt(cell)} in column {excerpt(profile.name)} {cause}", line)

    def _number_type(self, profile: ColumnProfile) -> ColumnType:
        if not profile.count(ANY_NUMBER) or profile.count(_TEXT):
            self._explain_text(profile)
            return _text_type(profile, str)
        decimal = self._detect_separator(profile)
        misfits = profile.examples.keys() & ANY_NUMBER - NUMBERS[decimal or "."]
        if decimal is None and not profile.decimal_separators() > {"."}:
            remedy = "if it is a number, give its decimal separator: --decimal , or --decimal ."
            example = profile.first([*_WITH_COMMA, Kind.POINT_GROUPS])
            profile.warn(example, f"keeps the column text; {remedy}")
        elif misfits or decimal is None or (decimal == "." and "several points" in profile.traits):
            cause = f"is not a number with the decimal separator {decimal or '.'!r}"
            about = profile.first(misfits) if misfits else "several points"
            profile.warn(about, f"{cause}, so the column stays text")
        else:
            self._check_digits(profile)
            nulls = self._nulls(profile, has_nan=True)
            return ColumnType("number", lambda cell: parse_number(cell, decimal), decimal, nulls)
        return ColumnType("text", str)

    def _stated_separator(self, profile: ColumnProfile) -> str | None:
        """Return the decimal separator of a column that is known to hold numbers."""
        if len(required := profile.decimal_separators()) == 1 or self._decimal:
            return self._decimal or required.pop()
        return "," if self._delimiter == ";" and profile.count(_WITH_COMMA) else None

    def _detect_separator(self, profile: ColumnProfile) -> str | None:
        required = profile.decimal_separators()
        if self._decimal or len(required) > 1:
            return self._decimal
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
            if self._options.is_seed:
                return None
            line, cell = profile.examples[Kind.POINT_GROUPS]
            raise TransferError(
                f"the point in {excerpt(cell)} may separate thousands or decimals; give the "
                "decimal separator: --decimal , or --decimal .",
                line,
            )
        return ","

    def _check_digits(self, profile: ColumnProfile) -> None:
        """Warn if the text of a number cannot be recovered from its value."""
        for_codes = f"for codes, {profile.flag('string')}"
        are_periods = profile.trait_counts["period"] == profile.trait_counts["number as text"]
        if are_periods or len(profile.fraction_lengths) > 1:
            profile.warn("trailing zero", f"loses its last zero; {for_codes}")
        if not (self._decimal or profile.decimal_separators()):
            profile.warn("several points", f"loses its points; {for_codes}")
        remedy = f"to keep 34 digits, {profile.flag('decimal')}"
        profile.warn("rounded", f"is rounded to a double; {remedy}")

    def _check_forms(self, profile: ColumnProfile) -> None:
        """Warn about a column that an export or a spreadsheet has written for another type."""
        if not profile.examples:
            return
        first = profile.first(profile.examples)
        counts = {name: profile.trait_counts[name] for name in ("boolean", "json")}
        counts["objectId"] = profile.counts[Kind.HEX_ID]
        if (
            self._delimiter is None
            and self._date_orders(profile)
            and not self._invalid_date(profile)
        ):
            counts["date"] = profile.counts[Kind.TEXT_DATE]
        for name, count in counts.items():
            if count == profile.counts.total():
                profile.warn(
                    first, f"stays text; to convert it, {self._declaration(profile, name)}"
                )
        is_serial = len(profile.examples) == 1 and _SERIAL.fullmatch(str(first.cell))
        if is_serial and DATE_COLUMN.search(profile.name):
            profile.warn(first, "stays a number; if it is a date, format it as one")
        _, cell = profile.traits.get("apostrophe", (0, ""))
        if self._delimiter and self._options.unescape_formulas is None:
            if unescape_formula(cell) != unescape_formula(cell, None):
                remedy = "if --escapeFormulas wrote it, add --unescapeFormulas"
                profile.warn("apostrophe", f"keeps its apostrophe; {remedy}")

    def _explain_text(self, profile: ColumnProfile) -> None:
        """Warn if most cells of a text column look like numbers or dates."""
        numbers, half = profile.count(ANY_NUMBER), profile.counts.total() / 2
        others = profile.examples.keys() - {Kind.TEXT_DATE, Kind.MISSING}
        if profile.counts[Kind.SHORT_DATE] > half:
            example = profile.first([Kind.SHORT_DATE])
            if flags := [profile.flag(one) for one in self._short_layouts(profile, example.cell)]:
                profile.warn(example, f"has no century; for dates, {' or '.join(flags)}")
        elif profile.counts[Kind.TEXT_DATE] > half and others:
            profile.warn(profile.first(others), "is not a date, so the column stays text")
        elif profile.count(_TEXT) and (
            numbers + profile.counts[Kind.FORMATTED] >= half
            or (numbers and Kind.OBJECT_ID in profile.examples)
        ):
            remedy = "remove units and symbols to import numbers"
            if numbers:
                remedy = f"correct it, or convert each cell separately: {profile.flag('auto')}"
            cause = "is not a number, so the column stays text"
            profile.warn(profile.first(_TEXT), f"{cause}; {remedy}")

    def _short_layouts(self, profile: ColumnProfile, cell: str) -> Iterator[str]:
        """Yield the types that read a date such as 31.01.24, and do not contradict its column."""
        mark = "." if "." in cell else "/"
        days = {"dmy": f"2{mark}1{mark}06", "mdy": f"1{mark}2{mark}06", "": "2-Jan-06"}
        clock = ["", " 15:04", " 15:04:05"][min(cell.count(":"), 2)]
        for order, day in days.items():
            is_allowed = not order or self._options.date_order in (None, order)
            if is_allowed and f"short, not {order}" not in profile.traits:
                with suppress(*PARSE_ERRORS):
                    declared_type(text := f"date({day}{clock})").convert(cell)
                    yield text

    def _worksheet_type(self, profile: ColumnProfile) -> ColumnType:
        counts = {
            "number": profile.count(ANY_NUMBER) - profile.trait_counts["number as text"],
            "date": profile.counts[Kind.DATE],
            "boolean": profile.counts[Kind.BOOLEAN],
        }
        counts["text"] = profile.counts.total() - sum(counts.values())
        is_nullable = counts["text"] == profile.counts[Kind.MISSING]
        is_nullable &= bool(counts["number"] or counts["date"]) and not self._options.basic_types
        names = [name for name, n in counts.items() if n and not (is_nullable and name == "text")]
        words = {*_TEXT, Kind.MISSING, Kind.INFINITE}
        if profile.trait_counts["number as text"] and not profile.count(_TEXT):
            remedy = f"for numbers, {profile.flag('double')}"
            profile.warn("number as text", f"is stored as text; {remedy}")
        elif len(names) > 1 and profile.count(words) and not is_nullable:
            profile.warn(profile.first(words), f"stays text among {names[0]}s")
        elif names == ["text"]:
            self._explain_text(profile)
        name = names[0] if len(names) == 1 else "mixed"
        if is_nullable:  # the only text that is not null is NaN, as an export writes it
            nulls = self._nulls(profile, has_nan=name == "number")
            return ColumnType(name, lambda c: float(c) if type(c) is str else c, None, nulls)
        unconverted = _text_type(profile, lambda cell: cell)
        return unconverted if names in ([], ["text"]) else unconverted._replace(name=name)


def _text_type(profile: ColumnProfile, convert: Callable[[Any], Any]) -> ColumnType:
    """Return the type of a column that is not converted, apart from its ObjectIds."""
    ids = profile.counts[Kind.OBJECT_ID]
    if not ids:
        return ColumnType("text", convert)
    return ColumnType(
        "objectId" if ids == profile.counts.total() else "mixed",
        lambda cell: parse_object_id(cell) if classify(cell) is Kind.OBJECT_ID else convert(cell),
    )
