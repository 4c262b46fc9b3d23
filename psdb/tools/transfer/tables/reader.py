"""Converts a table to documents in two passes: one infers the column types, one converts rows."""

from __future__ import annotations

import re
from collections.abc import Iterator
from dataclasses import dataclass
from datetime import datetime
from itertools import islice
from typing import Any, Final

from bson.datetime_ms import DatetimeMS

from psdb.tools.transfer.cells import kinds
from psdb.tools.transfer.cells.column_profile import ColumnProfile
from psdb.tools.transfer.cells.declared_types import (
    PARSE_ERRORS,
    DeclaredType,
    declared_type,
    split_heading,
)
from psdb.tools.transfer.cells.inference import ColumnType, TypeInference, cell_text
from psdb.tools.transfer.errors import Problem, TransferError, UsageError, excerpt
from psdb.tools.transfer.options import ReadOptions
from psdb.tools.transfer.tables.field_paths import FieldPath, check_paths, field_path, set_path
from psdb.tools.transfer.tables.header import SAMPLE_ROWS, find_header
from psdb.tools.transfer.tables.table import Row, Table, is_blank
from psdb_base import bson_codec
from psdb_base.errors import MongoError

_NOT_DATA: Final = re.compile(r"(?i:(?:grand |sub)?totals?|sum):?|```.*")
_SKIP_FIELD: Final = object()
_SKIP_ROW: Final = object()


@dataclass
class _Column:
    name: str
    path: FieldPath
    profile: ColumnProfile
    declared: DeclaredType | None
    inferred: ColumnType = ColumnType("text", str)  # noqa: RUF009 -- a tuple is immutable
    mismatches: int = 0
    first_mismatch: Problem | None = None


class TableReader:
    """Yields each row's line number and BSON. The constructor runs the first pass."""

    def __init__(self, table: Table, options: ReadOptions) -> None:
        self._table = table
        self._options = options
        self._warnings = list(table.warnings)
        self._header_line: int | None = None
        self._title_rows = 0
        self._is_fenced = False  # copied from Markdown together with its code fence
        headings = list(options.fields) or self._read_header()
        self._columns = [self._column(heading) if heading else None for heading in headings]
        self._profile_columns()
        self._check_names()
        self._inference = TypeInference(
            (column.profile for column in self.columns), table.delimiter, options.decimal
        )
        for column in self.columns:
            if column.declared is None:
                column.inferred = self._inference.infer(column.profile)

    @property
    def columns(self) -> list[_Column]:
        return [column for column in self._columns if column is not None]

    def column_types(self) -> dict[str, str]:
        return {column.name: (column.declared or column.inferred).name for column in self.columns}

    def description(self) -> list[str]:
        phrases = list(self._table.description)
        if self._inference.uses_decimal_comma:
            phrases.append("decimal comma")
        if self._header_line is not None:
            skipped = f" ({self._title_rows} title row(s) skipped)" if self._title_rows else ""
            phrases.append(f"header on line {self._header_line}{skipped}")
        return phrases

    def warnings(self) -> list[Problem]:
        """Return the warnings of both passes."""
        warnings = self._warnings + self._inference.warnings
        for column in self.columns:
            if column.first_mismatch is not None:
                line, message = column.first_mismatch
                action = f"{self._options.parse_grace} applied to {column.mismatches} value(s)"
                warnings.append(Problem(line, f"{message}; {action}"))
        return warnings

    # First pass

    def _read_header(self) -> list[str]:
        sample = list(islice(self._table.rows(), SAMPLE_ROWS))
        if not sample:
            raise TransferError("the input is empty: it has no header line; check its source")
        if self._options.skip_lines is None:
            self._title_rows = find_header(sample)
        self._is_fenced = self._title_rows > 0 and str(sample[0][1][0]).startswith("```")
        self._header_line, cells = sample[self._title_rows]
        headings = [" ".join(cell_text(cell).split()) for cell in cells]
        if self._options.skip_lines is None:
            self._warn_if_not_header(self._header_line, list(filter(None, headings)))
        return headings

    def _warn_if_not_header(self, line: int, names: list[str]) -> None:
        # A title above a single column cannot be distinguished from its header.
        if names[0].startswith(("# ", "```")) or (len(names) == 1 and " " in names[0]):
            suspect, remedy = names[0], f"if it is a title, add --skipLines {line}"
        else:
            # Whole numbers beside other names are usually years.
            numbers = [name for name in names if kinds.classify(name) in kinds.ANY_NUMBER]
            if self._options.header_line or (numbers != names and all(map(str.isdigit, numbers))):
                return
            suspect, remedy = numbers[0], "if the table has no header, give --fields"
        message = f"{excerpt(suspect)} is taken for a column name; {remedy}"
        self._warnings.append(Problem(line, message))

    def _column(self, heading: str, *, is_generated: bool = False) -> _Column:
        options = self._options
        name, type_text = heading, options.column_types.get("*")
        if options.columns_have_types and not is_generated:
            name, type_text = split_heading(heading)
        type_text = options.column_types.get(name, type_text)
        path = field_path(name, array_indexes=options.array_index_fields)
        if "." in name and len(path) == 1:
            message = f"the column name {excerpt(name)} keeps its dot, so queries need $getField"
            self._warnings.append(Problem(self._header_line, f"{message}; consider renaming it"))
        declared = None if type_text is None else declared_type(type_text)
        return _Column(name, path, ColumnProfile(name), declared)

    def _data_rows(self) -> Iterator[Row]:
        skipped = 0 if self._header_line is None else self._title_rows + 1
        rows = islice(self._table.rows(), skipped, None)
        return (row for row in rows if row[1] != ["```"]) if self._is_fenced else rows

    def _profile_columns(self) -> None:
        columns, has_warned = self._columns, False
        for line, cells in self._data_rows():
            if len(cells) > len(columns):
                columns += [None] * (len(cells) - len(columns))
            for index, cell in enumerate(cells):
                column = columns[index]
                if column is None:
                    if is_blank(cell):
                        continue
                    column = columns[index] = self._unnamed_column(index, line, cell)
                column.profile.add(line, cell)
            if not has_warned and type(cells[0]) is str and _NOT_DATA.fullmatch(cells[0]):
                has_warned = True
                message = f"the row {excerpt(cells[0])} is imported; delete it if it is not data"
                self._warnings.append(Problem(line, message))

    def _unnamed_column(self, index: int, line: int, cell: Any) -> _Column:
        """Name a column as mongoimport does, unless its value suggests a misread table."""
        if self._header_line is not None and index > 0:
            raise TransferError(
                f"column {index + 1} has the value {excerpt(cell)} but no name in the header on "
                f"line {self._header_line}; name the column, quote cells that contain the "
                "delimiter, or locate the header with --skipLines",
                line,
            )
        return self._column(f"field{index}", is_generated=True)

    def _check_names(self) -> None:
        positions: dict[str, int] = {}
        for position, column in enumerate(self._columns, 1):
            if column is not None and positions.setdefault(column.name, position) != position:
                raise TransferError(
                    f"columns {positions[column.name]} and {position} have the same name, "
                    f"{excerpt(column.name)}; rename one, or name all columns with --fields",
                    self._header_line,
                )
        for name in self._options.column_types.keys() - positions.keys() - {"*"}:
            raise UsageError(f"--columnType names {excerpt(name)}, which is not a column")
        check_paths(((column.name, column.path) for column in self.columns), self._header_line)

    # Second pass

    def __iter__(self) -> Iterator[tuple[int, bytes]]:
        for line, cells in self._data_rows():
            document = self._document(line, cells)
            if document is not None:
                try:
                    yield line, bson_codec.encode(document)
                except MongoError as error:
                    raise TransferError(f"{error.message}; correct the header", line) from error

    def _document(self, line: int, cells: list[Any]) -> dict[str, Any] | None:
        document: dict[str, Any] = {}
        ignore_blanks = self._options.ignore_blanks
        for column, cell in zip(self._columns, cells, strict=False):
            if column is None or (ignore_blanks and cell == ""):
                continue
            if column.declared is None:
                value = column.inferred.convert(cell)
            else:
                value = self._parse_declared(column, column.declared, line, cell)
                if value is _SKIP_ROW:
                    return None
                if value is _SKIP_FIELD:
                    continue
            if type(value) is datetime:
                value = DatetimeMS(value)
            if len(column.path) == 1:
                document[column.name] = value
            else:
                set_path(document, column.path, value, line)
        return document

    def _parse_declared(self, column: _Column, declared: DeclaredType, line: int, cell: Any) -> Any:
        if declared.parse is None:
            return self._inference.per_cell(line, cell)
        if type(cell) is datetime and declared.name == "date":
            return cell
        text = cell_text(cell)
        if type(cell) is str and declared.name in ("decimal", "double", "int32", "int64"):
            text = self._normalize_number(column, text)
        try:
            return declared.parse(text)
        except PARSE_ERRORS:
            message = f"{excerpt(cell)} in column {excerpt(column.name)} is not a valid"
            message += f" {declared.name}"
        grace = self._options.parse_grace
        if grace == "stop":
            remedy = "add --ignoreBlanks" if cell == "" else "correct it, or choose a --parseGrace"
            raise TransferError(f"{message}; {remedy}", line)
        column.mismatches += 1
        column.first_mismatch = column.first_mismatch or Problem(line, message)
        if grace == "autoCast":
            return self._inference.per_cell(line, cell)
        return _SKIP_ROW if grace == "skipRow" else _SKIP_FIELD

    def _normalize_number(self, column: _Column, text: str) -> str:
        decimal = self._options.decimal or self._inference.declared_separator(column.profile)
        if decimal is None or kinds.classify(text) not in kinds.NUMBERS[decimal]:
            return text
        return kinds.normalize_number(text, decimal)
