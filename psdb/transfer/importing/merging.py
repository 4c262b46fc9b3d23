"""Applies the rows of a table to the stored documents that they were exported from.

A cell that equals the exported form of the stored value leaves that value alone. An edited cell is
read as the type of the stored value. If there is none, or that fails, the cell gets the value that
a plain import gives it. A cell that is known to be damaged, that is not of the type on which the
collection agrees, or whose field has changed since the export, raises TransferError.

The cells of a typed table follow the same rules; `cells.typed_values` defines their exported forms.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from contextlib import suppress
from decimal import Decimal
from functools import partial
from typing import Any, Final

from psdb.transfer.cells import forms, kinds
from psdb.transfer.cells.stored_types import read_as, shows_type
from psdb.transfer.cells.typed_values import (
    Comparison,
    Shape,
    has_lost_digits,
    is_null,
    is_same_scalar,
)
from psdb.transfer.errors import Problem, TransferError, excerpt
from psdb.transfer.importing.matching import NullStruct, TableRow
from psdb.transfer.importing.reader import CheckedInput
from psdb.transfer.options import WriteOptions
from psdb.transfer.tables.columns import Column
from psdb.transfer.tables.field_paths import FieldPath, dotted, set_path, value_at
from psdb.transfer.workbooks.export_record import ExportRecord, digest
from psdb_base.documents import order
from psdb_base.documents.values import MISSING, Document
from psdb_query.describe import type_name

_SCIENTIFIC: Final = re.compile(r"\d(?:[.,](\d+))?E\+(?:1[1-9]|[2-9]\d)")
"""A spreadsheet shows a number of twelve digits or more in this form."""
_DIGITS: Final = re.compile(r"\+?[0-9]+(?:\.[0-9]+)?")
_KEEP_TYPE: Final = "add --parseGrace autoCast to store it as it is"
_OVERWRITE: Final = "export again and repeat the edit, or add --overwrite to write every cell"


class SkippedRowError(Exception):
    """`--parseGrace skipRow` applies to a row of a typed table. Its document is unchanged."""


class _SkippedCellError(Exception):
    pass


class Merger:
    """Edits documents in memory. `record` has no rows unless the table is an exported workbook."""

    def __init__(self, checked: CheckedInput, record: ExportRecord, options: WriteOptions) -> None:
        self._columns, self._options, self._record = checked.columns, checked.options, record
        self._keys, self._is_whole = options.upsert_fields, options.mode == "upsert"
        self.warnings: dict[object, Problem] = {}
        """The first change of type in each column, and the doubts about inferred types in use."""
        self._paths: dict[str, FieldPath] = {}
        for column in self._columns:
            for path, value in map(column.find, checked.sample):
                if value is not MISSING and not any(type(key) is int for key in path):
                    self._paths[column.name] = path
                    break

    def was_deleted(self, row: TableRow) -> bool:
        """Return whether a row without a stored document was exported, and has not been edited."""
        exported = self._record.find(row.cells)
        pairs = zip(row.cells, self._record.headings, strict=True)
        if any(self._differs(cell, exported.get(heading)) for cell, heading in pairs):
            cause = "the row was edited, but its document has been deleted or has another key"
            raise TransferError(f"{cause}; {_OVERWRITE}", row.line)
        return bool(exported)

    def apply(self, row: TableRow, document: Document, *, is_new: bool) -> list[FieldPath]:
        """Change a document to agree with a row, and return the paths that have changed."""
        if self._columns[0].shape:
            edits = list(self._typed_edits(row, document, is_new=is_new))
            return [set_path(document, *edit, row.line, pad=True, force=True) for edit in edits]
        changed, cleared = [], []
        for index, (column, cell, value) in enumerate(zip(self._columns, *row[1:], strict=True)):
            path, stored = column.find(document)
            is_declared = column.has_declared_type
            if cell is MISSING or (type(cell) is str and cell == stored and not is_declared):
                continue
            if stored is MISSING:
                path = self._paths.get(column.name, path)
            if column.is_sparse and cell == "":
                if type(stored) not in (dict, list) and not forms.is_cell_of(cell, stored):
                    cleared += [path] * self._may_write(row, index, stored)
                continue
            if cell == "" and (value is MISSING or (not is_new and forms.is_cell_of(cell, stored))):
                continue
            if not is_declared and not order.identical(value, stored):
                value = self._read(column, cell, value, stored)
            if not order.identical(value, stored) and self._may_write(row, index, stored):
                self._check(row.line, column, cell, value, stored)
                changed.append(set_path(document, path, value, row.line, pad=True, force=True))
        return changed + [_remove(document, path) for path in reversed(cleared)]

    def check_key(self, row: TableRow, indexes: list[int]) -> None:
        """Stop unless the key of a row that matches no document could be a stored key."""
        cells = [cell if at in indexes else MISSING for at, cell in enumerate(row.cells)]
        self.apply(row._replace(cells=cells), {}, is_new=True)

    def _typed_edits(
        self, row: TableRow, document: Document, *, is_new: bool
    ) -> Iterator[tuple[FieldPath, Any]]:
        """Yield the path and the new value of each edited cell of a typed table."""
        check = partial(self._check_value, row.line)
        comparison = Comparison(is_whole=self._is_whole, check=check)
        for column, cell in zip(self._columns, row.cells, strict=True):
            (path, stored), value = column.find(document), cell
            if is_same_scalar(cell, stored) and not (column.declared or self._options.drop):
                continue
            assert column.shape
            if type(cell) is NullStruct:
                path, stored, value = cell.path, value_at(document, cell.path), None
            elif stored is MISSING:
                path = self._paths.get(column.name, path)
            if value is MISSING or (path == ("_id",) and (is_null(value) or value == "")):
                continue
            if is_null(value) and stored is MISSING and not is_new:
                continue
            if not (column.declared or self._options.drop):
                try:
                    value = comparison.merged(value, stored, column.shape)
                except _SkippedCellError:
                    continue
            if stored is MISSING or not order.identical(value, stored):
                yield path, value

    def _check_value(self, line: int, shape: Shape, cell: Any, value: Any, stored: Any) -> None:
        """Do for a value of a typed table what `_check` does for a cell."""
        like = stored if shows_type(stored) else shape.like
        is_damaged = has_lost_digits(cell, stored, like)
        if not is_damaged and (value is None or not _changes_type(value, like)):
            return
        subject = f"{excerpt(forms.format_cell(cell))} in column {excerpt(shape.name)}"
        if is_damaged:
            remedy = f"give the column the stored type, {type_name(like)}, before you edit it"
            raise TransferError(f"{subject} may have lost digits; {remedy}", line)
        cause, grace = _type_mismatch(subject, like), self._options.parse_grace
        if _changes_type(value, shape.like):
            if any(f"{shape.name}.".startswith(f"{key}.") for key in self._keys):
                raise TransferError(f"{cause}, so it matches no key; correct it", line)
            if grace == "stop" and not self._options.basic_types:
                raise TransferError(f"{cause}; correct it, or {_KEEP_TYPE}", line)
            if grace in ("skipField", "skipRow"):
                self.warnings.setdefault(shape.name, Problem(line, f"{cause}; {grace} applied"))
                raise SkippedRowError if grace == "skipRow" else _SkippedCellError
        message = f"{cause}, and becomes {type_name(value)}"
        self.warnings.setdefault(shape.name, Problem(line, message))

    def _read(self, column: Column, cell: Any, inferred: Any, stored: Any) -> Any:
        if stored is not MISSING and forms.is_cell_of(cell, stored):
            return stored
        if not shows_type(stored) or cell == "":
            return inferred
        with suppress(*forms.PARSE_ERRORS):
            was_escaped = type(stored) is str and forms.escape_formula(stored, True) != stored
            cell = forms.unescape_formula(cell, was_escaped or self._options.unescape_formulas)
            value = read_as(cell, stored, column.type.decimal, column.type.date_order)
            # A spreadsheet rewrites 19.90 as 19.9.
            return stored if type(value) is type(stored) and order.equal(value, stored) else value
        return inferred

    def _differs(self, cell: Any, old: str | None) -> bool:
        if not old or cell is MISSING:
            return False
        # In .ods, LibreOffice saves the booleans of an .xlsx file as 0 and 1.
        cells = [cell, bool(cell)] if type(cell) is int and cell in (0, 1) else [cell]
        return all(digest(one, self._record.uuid) != old for one in cells)

    def _may_write(self, row: TableRow, index: int, stored: Any) -> bool:
        """Return False for an unedited cell that differs because the database has changed."""
        column = self._columns[index]
        exported = self._record.find(row.cells).get(self._record.headings[index])
        if exported is None or self._differs(row.cells[index], exported):
            self._check_unchanged(row.line, column.name, stored, exported)
            return True
        return bool(column.declared) and not self._differs(forms.worksheet_cell(stored), exported)

    def _check_unchanged(self, line: int, name: str, stored: Any, exported: str | None) -> None:
        if exported and self._differs(forms.worksheet_cell(stored), exported):
            cause = f"column {excerpt(name)} was edited, but the database has changed it to "
            cause += f"{excerpt(forms.format_cell(stored))} since the export"
            raise TransferError(f"{cause}; {_OVERWRITE}", line)

    def _check(self, line: int, column: Column, cell: Any, value: Any, stored: Any) -> None:
        """Stop before a damaged cell is written, and report a change of type."""
        subject = f"{excerpt(cell)} in column {excerpt(column.name)}"
        old, like = forms.format_cell(stored), stored if shows_type(stored) else column.like
        if kinds.is_error(cell) and not (column.declared and value == cell):
            remedy = "correct it, or add --parseGrace skipField to omit such cells"
            raise TransferError(f"{subject} is an error of the spreadsheet; {remedy}", line)
        if column.declared:
            return
        if _has_lost_digits(forms.cell_text(cell), old, like):
            flag = column.profile.flag("string" if type(like) is str else "auto")
            raise TransferError(
                f"{subject} has lost digits{f' of {excerpt(old)}' if old else ''}, as when a "
                f"spreadsheet opens a CSV file; edit an .xlsx export, or {flag} to write it",
                line,
            )
        if like is MISSING:
            self.warnings |= {one: one for one in column.profile.warnings}
        elif value is not None and (cell != "" or like is stored) and _changes_type(value, like):
            cause = _type_mismatch(subject, like)
            remedy = "correct it, or choose a type with --columnType"
            is_strict = self._options.parse_grace == "stop" and not self._options.basic_types
            if is_strict and _changes_type(value, column.like):
                raise TransferError(f"{cause}; {remedy} or a --parseGrace", line)
            message = f"{cause}, and becomes {type_name(value)}; {remedy}"
            self.warnings.setdefault(column.name, Problem(line, message))

    def prune(self, row: TableRow, document: Document) -> bool:
        """Remove the fields that have no column, as a replacement does; return whether any had."""
        if self._record.uuid and self._record.has_all_columns:
            return False
        paths = {column.find(document)[0] for column in self._columns} | {("_id",)}
        parents = {path[:length] for path in paths for length in range(len(path))}
        exported, removed = self._record.find(row.cells), []

        def is_unwanted(path: FieldPath, value: Any) -> bool:
            if path in paths:
                return False
            if old := exported.get(digest(dotted(path), self._record.uuid)):
                self._check_unchanged(row.line, dotted(path), value, old)
            # A workbook removes only the fields whose columns were deleted.
            if path not in parents and (old or not self._record.uuid):
                return True
            if type(value) not in (dict, list) or not value:
                return False
            for key in reversed(list(value) if type(value) is dict else range(len(value))):
                is_removable = type(key) is str or key == len(value) - 1
                if is_unwanted((*path, key), value[key]) and is_removable:
                    removed.append(value.pop(key))
            return not value and path not in parents

        is_unwanted((), document)
        return bool(removed)


def _type_mismatch(subject: str, like: Any) -> str:
    return f"{subject} is not of the stored type, {type_name(like)}"


def _changes_type(value: Any, like: Any) -> bool:
    types = {type(value), type(like)}
    return like is not MISSING and len(types) > 1 and not types <= forms.NUMBER_TYPES


def _has_lost_digits(new: str, old: str, like: Any) -> bool:
    """Return whether a cell is what a spreadsheet makes of a code or of a long number."""
    scientific = _SCIENTIFIC.fullmatch(new)
    if scientific and (type(like) is str or isinstance(like, int)):
        return True
    new = new.replace(",", ".")
    if not (_DIGITS.fullmatch(old) and (scientific or _DIGITS.fullmatch(new))):
        return False
    if Decimal(new) == Decimal(old):
        return type(like) is str and len(new) < len(old)
    # Excel cuts a number after 15 digits, and other programs round it.
    digits = len(scientific[1] or "") + 1 if scientific else 15
    unit = Decimal(10) ** (Decimal(old).adjusted() + 1 - digits)
    return (
        abs(Decimal(new) - Decimal(old)) < unit
        and not Decimal(new) % unit
        and (bool(scientific) or type(like) is not float)
    )


def _remove(document: Document, path: FieldPath) -> FieldPath:
    """Remove an array element or its field, and return the path of the changed container."""
    parent, key = value_at(document, path[:-1]), path[-1]
    if len(path) == 1 or (type(key) is int and key < len(parent) - 1):
        parent[key] = None
        return path
    del parent[key]
    is_empty_element = not parent and type(path[-2]) is int
    return _remove(document, path[:-1]) if is_empty_element else path[:-1]
