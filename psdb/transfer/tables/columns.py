"""The columns of a table that is being imported: their names, field paths and types."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any

from psdb.transfer.cells.column_profile import ColumnProfile
from psdb.transfer.cells.declared_types import ColumnType, declared_type, split_heading
from psdb.transfer.cells.forms import unescape_formula
from psdb.transfer.cells.typed_values import Shape
from psdb.transfer.errors import TransferError, UsageError, excerpt
from psdb.transfer.options import ReadOptions
from psdb.transfer.tables.field_paths import (
    FieldPath,
    array_name,
    check_paths,
    element_columns,
    field_path,
    find_field,
    value_at,
)
from psdb_base.documents.values import MISSING, Document


@dataclass
class Column:
    """A column.

    Attributes:
        position: The index of its cell in a row.
        heading: The name as the file has it.
        is_sparse: It holds an array or its elements, so a blank cell means that there is no value.
        profile: Shared by the columns of one array, so that its elements get one type.
        is_literal: `--literalNames` applies.
        like: A value of the type that the field has in the collection, or `MISSING`.
        shape: Set in a typed table, whose cells are BSON values.
    """

    position: int
    heading: str
    name: str
    path: FieldPath
    profile: ColumnProfile
    declared: ColumnType | None
    is_sparse: bool
    is_literal: bool
    like: Any = MISSING
    type: ColumnType = ColumnType("text", str)  # noqa: RUF009 -- a tuple is immutable
    shape: Shape | None = None

    @property
    def has_declared_type(self) -> bool:
        return self.declared is not None and self.declared.name != "auto"

    def find(self, document: Document) -> tuple[FieldPath, Any]:
        """Return the column's path in a stored document, and its value or `MISSING`."""
        value = value_at(document, self.path)
        if value is MISSING and not self.is_literal:
            for name in (self.heading, unescape_formula(self.heading), self.name):
                path, value = find_field(document, name)
                if path:
                    return path, value
        return self.path, value

    def name_warning(self) -> str | None:
        if self.is_literal:
            return None
        if self.name != self.heading:
            return (
                f"the column {excerpt(self.heading)} becomes the field {excerpt(self.name)}; to "
                "keep its spaces, add --literalNames"
            )
        if any("." in str(part) for part in self.path):
            return (
                f"the column name {excerpt(self.name)} keeps its dot, so queries need $getField; "
                "consider renaming it"
            )
        return None


def make_columns(headings: Sequence[str], options: ReadOptions) -> list[Column]:
    """Return a column for each heading that is not blank."""
    rule = options.unescape_formulas
    typed = [split_heading(unescape_formula(heading, rule), options) for heading in headings]
    names = [name if options.literal_names else " ".join(name.split()) for name, _ in typed]
    elements = set() if options.literal_names else element_columns(names)
    arrays = {name[:end] for name in elements for end, mark in enumerate(name) if mark in ".["}
    profiles: dict[str, ColumnProfile] = {}
    columns = []
    for at, (name, (heading, type_text)) in enumerate(zip(names, typed, strict=True)):
        if not name.strip():
            continue
        group = array_name(name) if name in elements else name
        given = options.column_types
        type_text = given.get(name) or given.get(group) or type_text or given.get("*")
        path: FieldPath = (name,)
        if not options.literal_names:
            path = field_path(
                name, array_indexes=options.array_index_fields, brackets=name in elements
            )
        profile = profiles.setdefault(group, ColumnProfile(group))
        declared = None if type_text is None else declared_type(type_text)
        is_sparse, is_literal = name in elements or name in arrays, options.literal_names
        columns.append(Column(at, heading, name, path, profile, declared, is_sparse, is_literal))
    return columns


def check_columns(columns: Sequence[Column], options: ReadOptions, line: int | None) -> None:
    """Raise TransferError if names collide, or `--columnType` names an unknown column."""
    positions: dict[str, int] = {}
    for column in columns:
        position = column.position + 1
        if positions.setdefault(column.name, position) != position:
            flags = f"--skipLines {line} --fields" if line else "--fields"
            raise TransferError(
                f"columns {positions[column.name]} and {position} have the same name, "
                f"{excerpt(column.name)}; rename one, or name all columns with {flags}",
                line,
            )
    known = {"*", *positions, *(column.profile.name for column in columns)}
    for name in options.column_types.keys() - known:
        raise UsageError(f"--columnType names {excerpt(name)}, which is not a column")
    check_paths(((column.name, column.path) for column in columns if not column.is_sparse), line)
