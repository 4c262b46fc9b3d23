"""Applies the rows of a table to the stored documents that they were exported from.

A cell that equals the exported form of the stored value leaves that value alone. An edited cell is
read as the type of the stored value or, without one, as the type that the column has in the
collection. If that fails, the cell gets the type that a plain import gives it, with a warning.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from contextlib import suppress
from typing import Any, Final

from psdb.tools.transfer.cells import forms, kinds
from psdb.tools.transfer.errors import Problem, excerpt
from psdb.tools.transfer.importing.rows import TableRow, stored_field
from psdb.tools.transfer.tables.columns import Column
from psdb.tools.transfer.tables.field_paths import FieldPath, value_at
from psdb_base.documents import order
from psdb_base.documents.values import MISSING, Document
from psdb_query.describe import type_name

_PLACEHOLDERS: Final = (kinds.Kind.BLANK, kinds.Kind.MISSING)


class Merger:
    """Edits documents in memory.

    Args:
        sample: Stored documents, which show the type of each column.

    Attributes:
        warnings: The first change of type in each column.
        inferred: The columns in which an inferred type was used, whose warnings therefore apply.
    """

    def __init__(self, columns: Sequence[Column], sample: Iterable[Document]) -> None:
        self._columns = columns
        self.warnings: dict[str, Problem] = {}
        self.inferred: set[str] = set()
        examples: list[dict[type, Any]] = [{} for _ in columns]
        self._paths: dict[str, FieldPath] = {}
        for document in sample:
            for column, by_type in zip(columns, examples, strict=True):
                path, value = stored_field(document, column)
                if value is not MISSING and not any(type(key) is int for key in path):
                    self._paths.setdefault(column.name, path)
                if _shows_type(value):
                    by_type.setdefault(type(value), value)
        self._typical = [next(iter(one.values())) if len(one) == 1 else MISSING for one in examples]

    def apply(self, row: TableRow, document: Document, *, is_new: bool) -> list[FieldPath]:
        """Change a document to agree with a row, and return the paths that have changed."""
        changed, cleared = [], []
        for index, column in enumerate(self._columns):
            cell, value = row.cells[index], row.values[index]
            if cell is MISSING:
                continue
            path, stored = stored_field(document, column)
            if stored is MISSING:
                path = self._paths.get(column.name, path)
            if column.is_sparse and cell == "":
                if type(stored) not in (dict, list) and not forms.is_cell_of(cell, stored):
                    cleared.append(path)
                continue
            if cell == "" and (value is MISSING or (not is_new and forms.is_cell_of(cell, stored))):
                continue
            if column.declared is None or column.declared.parse is None:
                value = self._read(row, index, stored)
            if not order.identical(value, stored):
                changed.append(_assign(document, path, value))
        return changed + [_remove(document, path) for path in reversed(cleared)]

    def _read(self, row: TableRow, index: int, stored: Any) -> Any:
        column, cell, inferred = self._columns[index], row.cells[index], row.values[index]
        if stored is not MISSING and forms.is_cell_of(cell, stored):
            return stored
        like = stored if _shows_type(stored) else self._typical[index]
        if like is not MISSING and cell != "":
            with suppress(*forms.PARSE_ERRORS):
                value = _parse(column, cell, like)
                self._check_zeros(row, column, stored, value)
                # A spreadsheet rewrites 19.90 as 19.9.
                return (
                    stored if type(value) is type(stored) and order.equal(value, stored) else value
                )
        if like is MISSING:
            self.inferred.add(column.profile.name)
        elif type_name(inferred) != type_name(like) and (cell != "" or like is stored):
            self._warn(
                row,
                column,
                f"{excerpt(cell)} in column {excerpt(column.name)} is not of the stored type, "
                f"{type_name(like)}, and becomes {type_name(inferred)}; correct it, or choose a "
                "type with --columnType",
            )
        return inferred

    def _check_zeros(self, row: TableRow, column: Column, stored: Any, value: Any) -> None:
        """Warn if a spreadsheet has probably taken a stored string for a number."""
        if type(stored) is str and type(value) is str and kinds.classify(value) in kinds.ANY_NUMBER:
            with suppress(ValueError):
                if float(value) == float(stored) or "E+" in value:
                    self._warn(
                        row,
                        column,
                        f"{excerpt(value)} in column {excerpt(column.name)} replaces "
                        f"{excerpt(stored)}; a spreadsheet drops such digits in CSV, but not in "
                        ".xlsx",
                    )

    def _warn(self, row: TableRow, column: Column, message: str) -> None:
        self.warnings.setdefault(column.name, Problem(row.line, message))

    def prune(self, document: Document) -> bool:
        """Remove the fields that have no column, as a replacement does; return whether any had."""
        paths = {stored_field(document, column)[0] for column in self._columns} | {("_id",)}
        return _prune(document, paths)


def _shows_type(value: Any) -> bool:
    if type(value) is str:
        return len(value) > 8 or kinds.classify(value) not in _PLACEHOLDERS
    return value is not None and value is not MISSING


def _parse(column: Column, cell: Any, like: Any) -> Any:
    text = forms.cell_text(cell)
    if type(like) in forms.NUMBER_TYPES and type(cell) is str:
        if kinds.classify(text) not in (
            *kinds.NUMBERS[column.decimal or "."],
            kinds.Kind.NOT_FINITE,
            kinds.Kind.CODE,
        ):
            raise ValueError(text)
        text = column.number_text(text)
    elif forms.is_formula(like, forms.format_cell(like)) and type(cell) is str:
        text = forms.unescape_formula(text)
    return forms.parse_like(text, like)


def _assign(document: Document, path: FieldPath, value: Any) -> FieldPath:
    """Set a value, and return the shortest path whose value had to be replaced or created."""
    container: Any = document
    replaced = path
    for depth, key in enumerate(path, 1):
        if type(key) is int:
            container += [None] * (key + 1 - len(container))
        if depth == len(path):
            container[key] = value
            break
        kind = list if type(path[depth]) is int else dict
        if type(value_at(container, (key,))) is not kind:
            container[key] = kind()
            replaced = min(replaced, path[:depth], key=len)
        container = container[key]
    return replaced


def _remove(document: Document, path: FieldPath) -> FieldPath:
    """Remove an array element or its field, and return the path of the changed container."""
    parent, key = value_at(document, path[:-1]), path[-1]
    if len(path) == 1 or (type(key) is int and key < len(parent) - 1):
        parent[key] = None
        return path
    del parent[key]
    is_empty_element = not parent and type(path[-2]) is int
    return _remove(document, path[:-1]) if is_empty_element else path[:-1]


def _prune(container: Any, paths: set[FieldPath]) -> bool:
    if () in paths or type(container) not in (dict, list):
        return False
    below: dict[str | int, set[FieldPath]] = {}
    for path in paths:
        below.setdefault(path[0], set()).add(path[1:])
    size = len(container)
    if type(container) is list:
        del container[max((key for key in below if type(key) is int), default=-1) + 1 :]
    else:
        for name in container.keys() - below.keys():
            del container[name]
    inner = [_prune(value_at(container, (key,)), rest) for key, rest in below.items()]
    return len(container) < size or any(inner)
