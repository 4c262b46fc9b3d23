"""Converts a Parquet file, or a directory of them, to documents, a column at a time.

The columns of a table are those of its files, pandas' index, and the partition columns.
"""

from __future__ import annotations

import json
import re
from collections.abc import Callable, Iterator, Sequence
from contextlib import nullcontext
from io import SEEK_END
from itertools import islice, repeat
from pathlib import Path
from typing import Any, BinaryIO, Final

from bson import Int64
from pyarrow import types

from psdb.transfer.cells.column_profile import ColumnProfile
from psdb.transfer.cells.typed_values import Shape
from psdb.transfer.errors import Problem, TransferError, UsageError, excerpt, flag_text, listing
from psdb.transfer.options import ReadOptions
from psdb.transfer.parquet import batches, is_parquet
from psdb.transfer.parquet.column_types import (
    Converter,
    Converters,
    UnknownTypeError,
    leaf_count,
    nested_fields,
)
from psdb.transfer.parquet.parts import Partition, find_parts, partition_cells
from psdb.transfer.tables.columns import Column
from psdb.transfer.tables.field_paths import FieldPath, dotted, find_field
from psdb_base.documents.values import MISSING, Document
from psdb_base.encoding import bson_codec
from psdb_base.errors import MongoError
from psdb_base.limits import DOCUMENT_BYTES_MAX

_GENERATED_NAME: Final = re.compile(r"__index_level_\d+__")
_TOP_LEVEL: Final = re.compile(r"\n  (?=(?:optional|repeated|required) \S+ field_id=)")
_ANNOTATED_GROUP: Final = re.compile(r"(?m) group field_id=\S+ (.* \((\w+)(?:\(.*\))?\)) \{$")


class ParquetReader:
    """Reads one table. `columns`, `description` and `warnings` are complete after `rows`.

    Args:
        path: The directory, or the file that `file` was opened from, or None for a stream.
        sample: Stored documents, which show the types that other programs have dropped.
    """

    def __init__(
        self, path: Path | None, file: BinaryIO | None, options: ReadOptions, sample: list[Document]
    ) -> None:
        self._path, self._file, self._options, self._sample = path, file, options, sample
        self._parts = find_parts(path) if path and file is None else [path or Path()]
        self._cells = [partition_cells(part, path) if path else {} for part in self._parts]
        # A merge converts each value to the type that its own document has.
        self._converters = Converters(restores=options.drop or not options.keep_cells)
        self._shapes: dict[str, Shape] = {}
        self._partitions: dict[str, Partition] = {}
        self._seen: set[str] = set()
        """The names of all columns, including the omitted ones."""
        self._first_names: set[str] | None = None
        self._notes: dict[str, None] = {}
        self._warnings: set[Problem] = set()

    def rows(self, on_progress: Callable[[int, int], None]) -> Iterator[tuple[int, bytes]]:
        """Yield the number and the BSON of each row. `on_progress` receives bytes."""
        sizes = (
            [self._file.seek(0, SEEK_END)]
            if self._file
            else [one.stat().st_size for one in self._parts]
        )
        number, done, total = 0, 0, sum(sizes)
        for part, cells, size in zip(self._parts, self._cells, sizes, strict=True):
            with nullcontext(self._file) if self._file else part.open("rb") as file:
                try:
                    for share, documents in self._read_part(file, cells):
                        yield from enumerate(map(_encode, documents), number + 1)
                        number += len(documents)
                        on_progress(done + int(size * share), total)
                except TransferError as error:
                    if self._file or type(error) is UsageError:
                        raise
                    raise TransferError(f"{part}: {error}") from error
            done += size
        for name in set(self._options.omitted_columns) - self._seen:
            raise UsageError(f"--omitColumn names {excerpt(name)}, which is not a column")

    def description(self) -> list[str]:
        phrases = ["Parquet"] + [f"{len(self._parts):,} file(s)"] * (self._file is None)
        if typed := [f"{name} ({one.type.name})" for name, one in self._partitions.items()]:
            phrases.append(f"partitioned by {listing(typed, separator=' and ')}")
        return [*phrases, *self._notes]

    def warnings(self) -> list[Problem]:
        cut = "is cut to milliseconds, as BSON stores a date"
        return [
            *self._warnings,
            *(Problem(None, f"the column {excerpt(n)} {cut}") for n in self._converters.truncated),
            *(warning for one in self._partitions.values() for warning in one.profile.warnings),
        ]

    def columns(self) -> list[Column]:
        """Return a column for each leaf of the structs, as a CSV export of the documents has."""
        columns: list[Column] = []

        def add(path: FieldPath, shape: Shape) -> None:
            for name, field in shape.fields.items():
                add((*path, name), field)
            if not shape.fields:
                name, partition = dotted(path), self._partitions.get(str(path[0]))
                # A flattened frame names the embedded field `b` of `a` as `a.b`.
                is_literal = len(path) > 1 or name.partition(".")[0] in self._shapes
                declared, profile = partition.declared if partition else None, ColumnProfile(name)
                column = Column(
                    len(columns), name, name, path, profile, declared, False, is_literal
                )
                column.shape = shape
                columns.append(column)

        for name, shape in self._shapes.items():
            add((name,), shape)
        return columns

    def _shape(self, name: str) -> Shape:
        if name not in self._shapes:
            self._shapes[name] = Shape(name, [find_field(one, name)[1] for one in self._sample])
        return self._shapes[name]

    def _read_part(
        self, file: BinaryIO, cells: dict[str, str | None]
    ) -> Iterator[tuple[float, list[Document]]]:
        """Yield the share of the file that has been read, and the documents of each batch."""
        if not is_parquet(file):
            raise TransferError("the file is not Parquet; move it out of the directory")
        with batches.explaining_errors():
            source = batches.open_file(file)
            total = sum(source.metadata.row_group(n).num_rows for n in range(source.num_row_groups))
            ranges, redundant = self._pandas_index(file, source, total, cells)
            converters = self._make_converters(source, redundant)
            constants = self._partition_values(cells, source.schema_arrow.names)
            self._check_names({*ranges, *converters, *constants})
            if self._options.parse_grace == "skipRow" and MISSING in constants.values():
                return
            constants = {name: value for name, value in constants.items() if value is not MISSING}
            names, done = [*ranges, *converters, *constants], 0
            if total and not names:
                raise TransferError("the table has no columns; check its source")
            for count, arrays in batches.read_batches(file, source, list(converters)):
                columns: list[Any] = [
                    map(Int64, one[done : done + count]) for one in ranges.values()
                ]
                columns += (_values(name, one, arrays[name]) for name, one in converters.items())
                columns += (repeat(value, count) for value in constants.values())
                done += count
                rows = zip(*columns, strict=True)
                yield done / max(total, done), [dict(zip(names, row)) for row in rows]  # noqa: B905

    def _is_wanted(self, name: str) -> bool:
        self._seen.add(name)
        return name not in self._options.omitted_columns

    def _pandas_index(
        self, file: BinaryIO, source: Any, rows: int, partitions: dict[str, Any]
    ) -> tuple[dict[str, range], set[str]]:
        """Return the index that only the metadata has, and the index columns that are not data."""
        schema = source.schema_arrow
        try:
            ranges, levels, row_numbers = _index_metadata(schema)
        except (AttributeError, LookupError, TypeError, ValueError) as error:
            raise TransferError("pandas' metadata is damaged; write the file again") from error
        for name in ranges.keys() & schema.names:
            index = ranges.pop(name)
            if len(index) == rows and not _is_copy(file, source, name, index):
                raise TransferError(
                    f"pandas' index {excerpt(name)} has the name of a column with other values; "
                    "rename one of them"
                )
        ranges = {n: one for n, one in ranges.items() if n not in partitions and self._is_wanted(n)}
        for name, values in ranges.items():
            if len(values) != rows:
                raise TransferError(
                    f"pandas' index {excerpt(name)} has {len(values):,} values for {rows:,} rows; "
                    f"write the frame with index=True, or {_omitting([name])}"
                )
            self._shape(name)
        redundant = set()
        for field in (one for one in schema if one.name in levels):
            name = levels[field.name]
            if name in partitions or (
                name in schema.names and _is_copy(file, source, name, field.name)
            ):
                redundant.add(field.name)
            elif field.name == row_numbers and types.is_integer(field.type):
                redundant.add(field.name)
                self._notes["pandas' row numbers omitted"] = None
            elif self._is_wanted(field.name):
                message = f"pandas' index has no name of its own and becomes {field.name}; "
                message += "name it, or "
                self._warnings.add(Problem(None, message + _omitting([field.name])))
        return ranges, redundant

    def _make_converters(self, source: Any, redundant: set[str]) -> dict[str, Converter]:
        converters, unknown = {}, {}
        leaves = iter(source.schema)
        # Only the text of a schema has the logical types of its groups, such as Variant.
        texts = _TOP_LEVEL.split(str(source.schema))[1:]
        for field, text in zip(source.schema_arrow, texts, strict=True):
            name, own = field.name, list(islice(leaves, leaf_count(field)))
            if not self._is_wanted(name) or name in redundant:
                continue
            if name in converters:
                raise TransferError(f"several columns have the name {excerpt(name)}; rename one")
            try:
                _check_groups(field, text)
                converters[name] = self._converters.make(field, iter(own), self._shape(name))
            except UnknownTypeError as error:
                unknown[name] = f"{excerpt(name)} ({error})"
        if unknown:
            raise TransferError(
                f"PSDB cannot import the type of the column {', '.join(unknown.values())}; cast it "
                f"in the program that wrote the file, or {_omitting(list(unknown))}"
            )
        return converters

    def _partition_values(self, cells: dict[str, str | None], stored: list[str]) -> Document:
        """A column that the file has too keeps its type from there."""
        values = {}
        for name, cell in cells.items():
            if name not in stored and self._is_wanted(name):
                if name not in self._partitions:
                    column, like = [one.get(name) for one in self._cells], self._shape(name).like
                    self._partitions[name] = Partition(name, column, like, self._options)
                values[name] = self._partitions[name].values[cell]
        return values

    def _check_names(self, names: set[str]) -> None:
        """Files with other columns are more likely other tables than parts of this one."""
        if self._first_names is None:
            self._first_names, options = names, self._options
            for name in options.column_types.keys() - {"*"} - self._partitions.keys():
                raise UsageError(f"--columnType names {excerpt(name)}, which is not a partition")
            if not self._partitions and (
                options.column_types or options.date_order or options.decimal
            ):
                raise UsageError(
                    "cannot use --columnType, --dateOrder or --decimal when the input is Parquet "
                    "without partitions; omit it"
                )
        if different := sorted(names ^ self._first_names):
            raise TransferError(
                f"its columns differ from those of {self._parts[0].name}; import the files "
                f"separately, or {_omitting(different)}"
            )


def _index_metadata(schema: Any) -> tuple[dict[str, range], dict[str, Any], str | None]:
    """Describe pandas' index.

    Returns:
        Its named ranges, the names of the levels that pandas has renamed, and the level that may
        hold row numbers. One of several levels may instead hold the keys of `pandas.concat`.
    """
    metadata = json.loads((schema.metadata or {}).get(b"pandas", b"{}"))
    index = metadata.get("index_columns", [])
    names = {one.get("field_name"): one["name"] for one in metadata.get("columns", [])}
    ranges = {
        str(one["name"]): range(one["start"], one["stop"], one["step"])
        for one in index
        if type(one) is dict and one["name"] is not None
    }
    generated = [one for one in index if type(one) is str and _GENERATED_NAME.fullmatch(one)]
    levels = {one: None if names.get(one) == one else names.get(one) for one in generated}
    is_unnamed = len(index) == 1 and list(levels.values()) == [None]
    return ranges, levels, index[0] if is_unnamed else None


def _is_copy(file: BinaryIO, source: Any, name: str, index: range | str) -> bool:
    """Return whether a column equals an index, which is a range or another column."""
    done = 0
    names = [name, index] if isinstance(index, str) else [name]
    for count, arrays in batches.read_batches(file, source, names):
        if isinstance(index, str):
            is_equal = arrays[name].equals(arrays[index])
        else:
            is_equal = arrays[name].to_pylist() == list(index[done : done + count])
        if not is_equal:
            return False
        done += count
    return True


def _check_groups(field: Any, text: str) -> None:
    names = {one.name for one in nested_fields(field)}  # a name may end in parentheses too
    for whole, logical_type in _ANNOTATED_GROUP.findall(text):
        if logical_type not in ("List", "Map", "MAP_KEY_VALUE") and whole not in names:
            raise UnknownTypeError(logical_type)


def _omitting(names: Sequence[str]) -> str:
    return "add " + " ".join(flag_text("--omitColumn", name) for name in names)


def _values(name: str, convert: Converter, array: Any) -> list[Any]:
    try:
        return convert(array)
    except TransferError as error:
        raise TransferError(f"{error}; correct or cast it, or {_omitting([name])}") from error


def _encode(document: Document) -> bytes:
    if document.get("_id", 0) is None:
        del document["_id"]
    try:
        raw = bson_codec.encode(document)
    except MongoError as error:
        raise TransferError(f"{error.message}; correct the file") from error
    # A small file can repeat such a row until the spool fills the disk.
    if len(raw) > DOCUMENT_BYTES_MAX:
        raise TransferError(batches.TOO_LARGE)
    return raw
