"""Converts a table to documents in two passes: one infers the column types, one converts rows."""

from __future__ import annotations

import re
from collections.abc import Iterator
from datetime import datetime
from itertools import islice, zip_longest
from typing import Any, Final

from bson.datetime_ms import DatetimeMS

from psdb.tools.transfer.cells.declared_types import DeclaredType
from psdb.tools.transfer.cells.forms import PARSE_ERRORS, cell_text, unescape_formula
from psdb.tools.transfer.cells.inference import TypeInference
from psdb.tools.transfer.errors import Problem, TransferError, excerpt, listing
from psdb.tools.transfer.options import ReadOptions
from psdb.tools.transfer.tables.columns import Column, check_columns, make_columns
from psdb.tools.transfer.tables.field_paths import set_path
from psdb.tools.transfer.tables.header import SAMPLE_ROWS, doubt_about_header, find_header
from psdb.tools.transfer.tables.table import Row, Table, is_blank
from psdb_base.encoding import bson_codec
from psdb_base.errors import MongoError

_NOT_DATA: Final = re.compile(r"(?i:(?:grand |sub)?totals?|sum):?|```.*")
_SKIP_FIELD: Final = object()
_SKIP_ROW: Final = object()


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
        self._columns = make_columns(headings, options, have_types=options.columns_have_types)
        self._profile_columns()
        check_columns(self._columns, options, self._header_line)
        self._inference = TypeInference(
            (column.profile for column in self.columns), table.delimiter, options.decimal
        )
        types = {}
        for column in self.columns:
            if message := column.name_warning():
                self._warnings.append(Problem(self._header_line, message))
            if column.declared is None:
                if column.profile.name not in types:
                    types[column.profile.name] = self._inference.infer(column.profile)
                column.inferred = types[column.profile.name]
            column.decimal = (
                options.decimal
                or column.inferred.decimal
                or self._inference.declared_separator(column.profile)
            )

    @property
    def columns(self) -> list[Column]:
        return [column for column in self._columns if column is not None]

    def description(self) -> list[str]:
        phrases = list(self._table.description)
        if self._inference.uses_decimal_comma:
            phrases.append("decimal comma")
        if self._header_line is not None:
            phrases.append(f"header on line {self._header_line}{self._header_remark()}")
        return phrases

    def _header_remark(self) -> str:
        if self._title_rows:
            return f" ({self._title_rows} title row(s) skipped; --skipLines 0 keeps them)"
        # Above a column of another type, a name is recognizable as one.
        is_all_text = all(one.inferred.name == "text" and not one.declared for one in self.columns)
        if is_all_text and not self._options.header_line:
            return " (if there is none, give --fields)"
        return ""

    def nesting(self) -> list[str]:
        """Return the phrase of the summary that names the columns of embedded fields."""
        names = list(dict.fromkeys(one.profile.name for one in self.columns if one.path[1:]))
        return [f"nested: {listing(names)} (--literalNames keeps the names)"] if names else []

    def type_warnings(self) -> dict[str, list[Problem]]:
        """Return the doubts about inferred types, by column."""
        return self._inference.warnings

    def warnings(self) -> list[Problem]:
        """Return the other warnings of both passes."""
        warnings = list(self._warnings)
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
        if self._options.skip_lines is None:
            rows = sample[self._title_rows :]
            if doubt := doubt_about_header(rows, is_required=self._options.header_line):
                self._warnings.append(Problem(self._header_line, doubt))
        return list(map(cell_text, cells))

    def _data_rows(self) -> Iterator[Row]:
        skipped = 0 if self._header_line is None else self._title_rows + 1
        rows: Iterator[Row] = islice(self._table.rows(), skipped, None)
        if self._options.unescape_formulas:
            rows = ((line, list(map(unescape_formula, cells))) for line, cells in rows)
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

    def _unnamed_column(self, index: int, line: int, cell: Any) -> Column:
        """Name a column as mongoimport does, unless its value suggests a misread table."""
        if self._header_line is not None and index > 0:
            raise TransferError(
                f"column {index + 1} has the value {excerpt(cell)} but no name in the header on "
                f"line {self._header_line}; name the column, quote cells that contain the "
                "delimiter, or locate the header with --skipLines",
                line,
            )
        name = f"field{index}"
        message = f"column {index + 1} has no name and becomes {name}; name it, or give --fields"
        self._warnings.append(Problem(line, message))
        (column,) = filter(None, make_columns([name], self._options, have_types=False))
        return column

    # Second pass

    def __iter__(self) -> Iterator[tuple[int, bytes]]:
        return ((line, raw) for line, raw, _ in self._convert(keep_cells=False))

    def with_cells(self) -> Iterator[tuple[int, bytes, list[Any]]]:
        """Also yield the cell of each column, or None if it is absent or to be ignored."""
        return self._convert(keep_cells=True)

    def _convert(self, *, keep_cells: bool) -> Iterator[tuple[int, bytes, list[Any]]]:
        for line, cells in self._data_rows():
            document = self._document(line, cells)
            if document is None:
                continue
            try:
                raw = bson_codec.encode(document)
            except MongoError as error:
                raise TransferError(f"{error.message}; correct the header", line) from error
            if keep_cells:
                cells = [cell for column, cell in zip_longest(self._columns, cells) if column]
            yield line, raw, cells

    def _document(self, line: int, cells: list[Any]) -> dict[str, Any] | None:
        """Convert a row, and replace the cells that are to be ignored with None."""
        document: dict[str, Any] = {}
        ignore_blanks = self._options.ignore_blanks
        for index, (column, cell) in enumerate(zip(self._columns, cells, strict=False)):
            if column is None:
                continue
            # A row that was added to an export has no `_id` yet.
            if cell == "" and (ignore_blanks or column.is_sparse or column.path[0] == "_id"):
                cells[index] = None if ignore_blanks else cell
                continue
            if column.declared is None:
                value = column.inferred.convert(cell)
            else:
                value = self._parse_declared(column, column.declared, line, cell)
                if value is _SKIP_ROW:
                    return None
                if value is _SKIP_FIELD:
                    cells[index] = None
                    continue
            if type(value) is datetime:
                value = DatetimeMS(value)
            if len(column.path) == 1 and not column.is_sparse:
                document[column.name] = value
            else:
                set_path(document, column.path, value, line, pad=column.is_sparse)
        return document

    def _parse_declared(self, column: Column, declared: DeclaredType, line: int, cell: Any) -> Any:
        if declared.parse is None:
            return self._inference.per_cell(line, cell)
        if type(cell) is datetime and declared.name == "date":
            return cell
        text = cell_text(cell)
        if type(cell) is str and declared.name in ("decimal", "double", "int32", "int64"):
            text = column.number_text(text)
        try:
            return declared.parse(text)
        except PARSE_ERRORS:
            message = f"{excerpt(cell)} in column {excerpt(column.name)} is not a valid"
            message += f" {declared.name}"
        if not text.strip() and self._options.columns_may_have_types:
            return _SKIP_FIELD  # a seed has no --ignoreBlanks
        grace = self._options.parse_grace
        if grace == "stop":
            remedy = "add --ignoreBlanks" if cell == "" else "correct it, or choose a --parseGrace"
            raise TransferError(f"{message}; {remedy}", line)
        column.mismatches += 1
        column.first_mismatch = column.first_mismatch or Problem(line, message)
        if grace == "autoCast":
            return self._inference.per_cell(line, cell)
        return _SKIP_ROW if grace == "skipRow" else _SKIP_FIELD
