"""The columns of a table that is being imported: their names, field paths and types."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass

from psdb.tools.transfer.cells.column_profile import ColumnProfile
from psdb.tools.transfer.cells.declared_types import (
    DeclaredType,
    declared_type,
    has_type,
    split_heading,
)
from psdb.tools.transfer.cells.forms import unescape_formula
from psdb.tools.transfer.cells.inference import ColumnType
from psdb.tools.transfer.cells.kinds import NUMBERS, classify, normalize_number
from psdb.tools.transfer.errors import Problem, TransferError, UsageError, excerpt
from psdb.tools.transfer.options import ReadOptions
from psdb.tools.transfer.tables.field_paths import (
    FieldPath,
    array_name,
    check_paths,
    element_columns,
    field_path,
)


@dataclass
class Column:
    """A column.

    Attributes:
        heading: The name as the file has it.
        is_sparse: It holds an array or its elements, so a blank cell means that there is no value.
        profile: Shared by the columns of one array, so that its elements get one type.
        is_literal: `--literalNames` applies.
        decimal: The decimal separator of its numbers, if it is known.
    """

    heading: str
    name: str
    path: FieldPath
    profile: ColumnProfile
    declared: DeclaredType | None
    is_sparse: bool
    is_literal: bool
    inferred: ColumnType = ColumnType("text", str)  # noqa: RUF009 -- a tuple is immutable
    decimal: str | None = None
    mismatches: int = 0
    first_mismatch: Problem | None = None

    def number_text(self, text: str) -> str:
        """Rewrite a number in Python's syntax, if it is one with this column's separator."""
        if self.decimal is None or classify(text) not in NUMBERS[self.decimal]:
            return text
        return normalize_number(text, self.decimal)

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


def make_columns(
    headings: Sequence[str], options: ReadOptions, *, have_types: bool
) -> list[Column | None]:
    """Return a column for each heading, or None for a blank one."""
    if options.unescape_formulas:
        headings = list(map(unescape_formula, headings))
    typed = [
        split_heading(text)
        if text and (have_types or (options.columns_may_have_types and has_type(text)))
        else (heading, None)
        for heading, text in zip(headings, map(str.strip, headings), strict=True)
    ]
    names = [name if options.literal_names else " ".join(name.split()) for name, _ in typed]
    elements = set() if options.literal_names else element_columns(names)
    arrays = {name[:end] for name in elements for end, mark in enumerate(name) if mark in ".["}
    profiles: dict[str, ColumnProfile] = {}
    columns: list[Column | None] = []
    for name, (heading, type_text) in zip(names, typed, strict=True):
        if not name.strip():
            columns.append(None)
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
        is_sparse = name in elements or name in arrays
        columns.append(
            Column(heading, name, path, profile, declared, is_sparse, options.literal_names)
        )
    return columns


def check_columns(columns: Sequence[Column | None], options: ReadOptions, line: int | None) -> None:
    """Raise TransferError if names collide, or `--columnType` names an unknown column."""
    positions: dict[str, int] = {}
    for position, column in enumerate(columns, 1):
        if column is not None and positions.setdefault(column.name, position) != position:
            raise TransferError(
                f"columns {positions[column.name]} and {position} have the same name, "
                f"{excerpt(column.name)}; rename one, or name all columns with --fields",
                line,
            )
    named = [column for column in columns if column is not None]
    known = {"*", *positions, *(column.profile.name for column in named)}
    for name in options.column_types.keys() - known:
        raise UsageError(f"--columnType names {excerpt(name)}, which is not a column")
    check_paths(((column.name, column.path) for column in named if not column.is_sparse), line)
