"""Converts a table to documents, in blocks of rows and a column at a time.

A column's type depends on all of its cells. The input is therefore read into a spool while its
columns are profiled, and the spool is converted afterwards.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from itertools import chain, compress, islice, zip_longest
from typing import Any, Final

from psdb.transfer.cells.column_profile import ColumnProfile
from psdb.transfer.cells.forms import PARSE_ERRORS, cell_text, unescape_formula
from psdb.transfer.cells.inference import TypeInference
from psdb.transfer.cells.kinds import is_error
from psdb.transfer.cells.stored_types import typical_value
from psdb.transfer.errors import Problem, TransferError, excerpt
from psdb.transfer.options import ReadOptions
from psdb.transfer.spool import Spool, in_blocks
from psdb.transfer.tables.columns import Column, check_columns, make_columns
from psdb.transfer.tables.field_paths import set_path
from psdb.transfer.tables.header import SAMPLE_ROWS, check_header, find_header
from psdb.transfer.tables.table import Row, Table, is_blank, row_size
from psdb.transfer.tables.totals import find_totals, is_unlabeled_total
from psdb_base.documents.values import MISSING, Document
from psdb_base.encoding import bson_codec
from psdb_base.errors import MongoError

_SKIP_ROW: Final = object()


class TableReader:
    """The constructor reads the table and decides its types; `blocks` converts it.

    Args:
        spool: Receives the rows.
        sample: Stored documents, whose types take precedence over inferred ones.
    """

    def __init__(
        self, table: Table, options: ReadOptions, spool: Spool[Row], sample: Sequence[Document]
    ) -> None:
        self._table, self._options, self._spool, self._sample = table, options, spool, sample
        self.warnings = list(table.warnings)
        self._header_line: int | None = None
        self._title_rows = 0
        self._totals: set[int] = set()
        self._last_row: Row | None = None
        self._mismatches: dict[str, tuple[Problem, int]] = {}
        """The first cell of each column that is not of its type, and the number of such cells."""
        headings, rows = (options.fields, table.rows) if options.fields else self._read_header()
        self.columns = make_columns(headings, options)
        for block in in_blocks(rows, row_size):
            spool.append(block)
            self._profile(block)
            self._last_row = block[-1]
        check_columns(self.columns, options, self._header_line)
        self.warnings += [
            Problem(self._header_line, text) for one in self.columns if (text := one.name_warning())
        ]
        self._decide_types()
        if options.totals != "keep" and self.columns:
            self._check_totals()

    def description(self) -> list[str]:
        phrases = list(self._table.description)
        if any(one.type.name == "number" and one.type.decimal == "," for one in self.columns):
            phrases.append("decimal comma")
        header = f"header on line {self._header_line}"
        if self._title_rows:
            header += f" ({self._title_rows} title row(s) skipped; --skipLines 0 keeps them)"
        # Above a column of another type, a name is recognizable as one.
        elif all(one.type.name == "text" for one in self.columns) and not self._options.header_line:
            header += " (if there is none, give --fields)"
        phrases += [header] * (self._header_line is not None)
        return phrases + [f"{len(self._totals)} row(s) of totals skipped"] * bool(self._totals)

    # Reading

    def _read_header(self) -> tuple[list[str], Iterator[Row]]:
        sample = list(islice(self._table.rows, SAMPLE_ROWS))
        if not sample:
            raise TransferError("the input is empty: it has no header line; check its source")
        if self._options.skip_lines is None:
            self._title_rows = find_header(sample)
        self._header_line, cells = sample[self._title_rows]
        self.warnings += check_header(sample[self._title_rows :], self._options)
        rows: Iterator[Row] = chain(sample[self._title_rows + 1 :], self._table.rows)
        if self._title_rows and str(sample[0][1][0]).startswith("```"):
            rows = (row for row in rows if row[1] != ["```"])  # copied from Markdown with its fence
        return list(map(cell_text, cells)), rows

    def _profile(self, block: list[Row]) -> None:
        lines, rows = zip(*block, strict=True)
        named = {column.position: column for column in self.columns}
        for position, cells in enumerate(zip_longest(*rows)):
            if position in named:
                named[position].profile.add(lines, cells)
            elif filled := [at for at, cell in enumerate(cells) if not is_blank(cell)]:
                self._add_column(position, lines[filled[0]], cells[filled[0]]).add(lines, cells)

    def _add_column(self, position: int, line: int, cell: Any) -> ColumnProfile:
        """Name a column as mongoimport does, unless its value suggests a misread table."""
        if self._header_line is not None and position > 0:
            raise TransferError(
                f"column {position + 1} has the value {excerpt(cell)} but no name in the header on "
                f"line {self._header_line}; name the column, quote cells that contain the "
                "delimiter, or locate the header with --skipLines",
                line,
            )
        name = f"field{position}"
        message = f"column {position + 1} has no name and becomes {name}; name it, or give --fields"
        self.warnings.append(Problem(line, message))
        heading = f"{name}.auto()" if self._options.columns_have_types else name
        (column,) = make_columns([""] * position + [heading], self._options)
        self.columns = sorted([*self.columns, column], key=lambda one: one.position)
        column.profile.placeholders.add("")  # the earlier blocks
        return column.profile

    def _decide_types(self) -> None:
        groups: dict[ColumnProfile, list[Column]] = {}
        for column in self.columns:
            groups.setdefault(column.profile, []).append(column)
        self._inference = TypeInference(groups, self._table.delimiter, self._options)
        for profile, group in groups.items():
            like = typical_value(one.find(stored)[1] for stored in self._sample for one in group)
            for one in group:
                one.like = MISSING if one.declared else like
                one.type = self._inference.decide(profile, one.declared, one.like)

    def _check_totals(self) -> None:
        has_label = any("total" in one.profile.traits for one in self.columns)
        decimal = "," if self._table.delimiter == ";" else "."
        labeled = find_totals(self._spool if has_label else (), self.columns, decimal)
        totals = {line: f"the row {excerpt(label)}" for line, label in labeled}
        others = (row for row in self._spool if row[0] not in totals)
        if (last := self._last_row) and is_unlabeled_total(others, last, self.columns, decimal):
            totals[last[0]] = "the last row"
        for line, subject in totals.items():
            if self._options.totals == "stop":
                raise TransferError(
                    f"{subject} holds the sums of other rows; delete it, or add --totals skip or "
                    "--totals keep",
                    line,
                )
            self._totals.add(line)
        if self._totals:  # their labels have made columns of numbers or dates look like text
            profiles = {one.profile: ColumnProfile(one.profile.name) for one in self.columns}
            for column in self.columns:
                column.profile = profiles[column.profile]
            for block in self._row_blocks():
                self._profile(block)
            self._decide_types()
        if other := self.columns[0].profile.traits.get("not data"):
            message = f"the row {excerpt(other.cell)} is imported; delete it if it is not data"
            self.warnings.append(Problem(other.line, message))

    def _row_blocks(self) -> Iterator[list[Row]]:
        blocks = self._spool.blocks()
        return filter(None, ([row for row in b if row[0] not in self._totals] for b in blocks))

    # Converting

    def blocks(self) -> Iterator[tuple[Iterable[tuple[int, bytes]], Iterable[Sequence[Any]]]]:
        """Yield lines with their BSON, and their cells; None is one that is absent or ignored."""
        names = [column.name for column in self.columns]
        for block in self._row_blocks():
            lines, rows = zip(*block, strict=True)
            table = dict(enumerate(zip_longest(*rows)))
            cells = [list(table.get(one.position, [None] * len(lines))) for one in self.columns]
            self._is_plain = all(len(one.path) == 1 and not one.is_sparse for one in self.columns)
            values = [self._values(c, lines, v) for c, v in zip(self.columns, cells, strict=True)]
            documents: list[Any]
            if self._is_plain:
                documents = [dict(zip(names, row)) for row in zip(*values)]  # noqa: B905 -- faster
            else:
                documents = list(map(self._document, lines, zip(*values, strict=True)))
            kept = [one is not None for one in documents]
            try:
                raws = bson_codec.encode_plain(list(compress(documents, kept)))
            except MongoError as error:
                raise TransferError(f"{error.message}; correct the header", lines[0]) from error
            numbered = zip(compress(lines, kept), raws, strict=True)
            yield numbered, compress(zip(*cells, strict=True), kept)
        for (line, message), count in self._mismatches.values():
            action = f"{self._options.parse_grace} applied to {count} value(s)"
            self.warnings.append(Problem(line, f"{message}; {action}"))

    def _document(self, line: int, values: Sequence[Any]) -> Document | None:
        document: Document = {}
        for column, value in zip(self.columns, values, strict=True):
            if value is _SKIP_ROW:
                return None
            if value is not MISSING and len(column.path) == 1 and not column.is_sparse:
                document[column.name] = value
            elif value is not MISSING:
                set_path(document, column.path, value, line, pad=column.is_sparse)
        return document

    def _values(self, column: Column, lines: Sequence[int], cells: list[Any]) -> list[Any]:
        """Convert a block of a column, and replace the cells that are to be ignored with None."""
        options, convert = self._options, column.type.convert
        special: dict[Any, Any] = {None: MISSING}
        for cell in column.type.nulls:
            special[cell] = cell if column.path[0] == "_id" else None
        # A row that was added to an export has no `_id` yet.
        if options.ignore_blanks or column.is_sparse or column.path[0] == "_id":
            special[""] = MISSING
        if options.keep_cells and options.parse_grace in ("skipField", "skipRow"):
            for cell in filter(is_error, column.profile.placeholders.intersection(cells)):
                special[cell] = self._mismatch(column, lines, cells, cell)
        rule = "apostrophe" in column.profile.traits and options.unescape_formulas

        def value_of(cell: Any) -> Any:
            try:
                return convert(cell if rule is False else unescape_formula(cell, rule))
            except TransferError as error:
                raise TransferError(str(error), lines[cells.index(cell)]) from None
            except PARSE_ERRORS:
                special[cell] = self._mismatch(column, lines, cells, cell)
                return special[cell]

        if self._table.delimiter is None:  # as keys, 1, 1.0 and True would be the same
            values = [special[cell] if cell in special else value_of(cell) for cell in cells]
        elif convert is str and rule is False:
            values = list(map(special.get, cells, cells))
        else:
            known = {cell: value_of(cell) for cell in dict.fromkeys(cells) if cell not in special}
            values = list(map((known | special).__getitem__, cells))
        omitted = {cell for cell, value in special.items() if value in (MISSING, _SKIP_ROW)}
        if not omitted.isdisjoint(cells):
            self._is_plain = False
            if (column.is_sparse or column.path[0] == "_id") and not options.ignore_blanks:
                omitted.discard("")
            cells[:] = [None if cell in omitted else cell for cell in cells]
        return values

    def _mismatch(self, column: Column, lines: Sequence[int], cells: list[Any], cell: Any) -> Any:
        """Return the value of a cell that is not of its column's declared or stored type."""
        options, line = self._options, lines[cells.index(cell)]
        if is_blank(cell) and column.declared and options.is_seed:
            return MISSING  # a seed has no --ignoreBlanks
        message = f"{excerpt(cell)} in column {excerpt(column.name)} is not "
        if column.declared:
            message += f"a valid {column.type.name}"
            remedy = "add --ignoreBlanks" if cell == "" else "correct it, or choose a --parseGrace"
        else:
            message += f"of the type that the field has in the collection, {column.type.name}"
            remedy = f"correct it, or {column.profile.flag('string')} or another type"
        if options.parse_grace != "stop":
            first, count = self._mismatches.get(column.name, (Problem(line, message), 0))
            self._mismatches[column.name] = first, count + cells.count(cell)
        elif column.declared or not options.keep_cells:  # a merge decides by the row's own document
            raise TransferError(f"{message}; {remedy}", line)
        if options.parse_grace in ("autoCast", "stop"):
            return self._inference.per_cell(cell)
        return _SKIP_ROW if options.parse_grace == "skipRow" else MISSING
