"""First phase of an import: detect the format, check the whole input and spool it as BSON."""

from __future__ import annotations

import io
import re
from collections.abc import Callable, Iterable, Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass, field, fields, replace
from itertools import islice
from pathlib import Path
from typing import Any, BinaryIO, Final

from pymongo import ReadPreference
from pymongo.collection import Collection
from pymongo.errors import OperationFailure

from psdb.transfer import importing, parquet
from psdb.transfer.cells.forms import format_cell, worksheet_cell
from psdb.transfer.errors import Problem, TransferError, UsageError, listing
from psdb.transfer.extended_json.reader import JsonReader
from psdb.transfer.options import ReadOptions
from psdb.transfer.raw_documents import read_raw
from psdb.transfer.sources import TEXT_FORMATS, Source, first_bytes, open_source, read_text
from psdb.transfer.spool import Spool, in_blocks
from psdb.transfer.tables.columns import Column
from psdb.transfer.tables.delimited_reader import open_delimited
from psdb.transfer.tables.reader import TableReader
from psdb.transfer.tables.table import Row, Table
from psdb.transfer.workbooks.reader import is_workbook, open_workbook
from psdb_base.documents.values import MISSING, Document
from psdb_base.encoding import bson_codec
from psdb_base.errors import Code, MongoError
from psdb_base.limits import DOCUMENT_BYTES_MAX, NESTING_STORED_MAX
from psdb_base.text_files import detect_encoding, encoding_label

_SAMPLE_BYTES: Final = 4096
_SAMPLE_DOCUMENTS: Final = 1000
_SAMPLE_DOCUMENT_BYTES: Final = 8 * 1024 * 1024
_CLEARLY_JSON: Final = re.compile(r'(?:\[\s*)?\{\s*"[^"\n]*"\s*:')
_PROBABLY_JSON: Final = re.compile(r"$|\{|\[\s*(?:$|[\]\[{])|//|/\*|```json")


@dataclass
class CheckedInput:
    """An input that has been read completely.

    Attributes:
        spool: The line number and the BSON of each document.
        errors: The documents that are damaged or too large. The others can still be loaded.
        damaged_lines: Those of the errors whose documents are not in the spool.
        cells: The cells of a table's rows, if `ReadOptions.keep_cells` is set. The warnings about
            inferred types are then left to the merge, which may not use those types. It is empty
            for Parquet, whose cells are the values of the documents.
        sample: For a table, the first documents of the collection.
        exported_cell: Returns the cell that an export in the table's format has for a value.
    """

    options: ReadOptions
    _collection: Collection[Any] | None
    _on_progress: Callable[[int, int], None]
    spool: Spool[tuple[int, bytes]]
    cells: Spool[Any] | None
    description: list[str] = field(default_factory=list)
    columns: list[Column] = field(default_factory=list)
    warnings: list[Problem] = field(default_factory=list)
    errors: list[Problem] = field(default_factory=list)
    damaged_lines: list[Problem] = field(default_factory=list)
    sample: list[Document] = field(default_factory=list)
    export_record: tuple[str, list[str]] | None = None
    exported_cell: Callable[[Any], Any] = format_cell

    @property
    def count(self) -> int:
        return self.spool.count

    @property
    def column_types(self) -> dict[str, str]:
        """The name of each column's type. The elements of an array are one column, `a[]`."""
        return {one.profile.name: one.type.name for one in self.columns if not one.shape}

    @property
    def summary(self) -> str:
        """One line that states everything that was detected."""
        by_type: dict[str, list[str]] = {}
        for name, type_name in self.column_types.items():
            by_type.setdefault(type_name, []).append(name)
        phrases = [f"{type_name}: {listing(names)}" for type_name, names in by_type.items()]
        if nested := {
            one.profile.name: 0 for one in self.columns if one.path[1:] and not one.shape
        }:
            phrases.append(f"nested: {listing([*nested])} (--literalNames keeps the names)")
        if stored := {one.profile.name: 0 for one in self.columns if one.like is not MISSING}:
            phrases.append(f"types of the collection: {listing([*stored])}")
        return "; ".join([", ".join([*self.description, f"{self.count:,} document(s)"]), *phrases])

    def preview(self, count: int) -> list[Document]:
        return [bson_codec.decode(raw) for _, raw in islice(self.spool, count)]

    def read(self, path: Path | None, source: Source | None) -> None:
        """Read an opened file, or else the directory at `path`."""
        if source is None:
            self._read_parquet(path, None)
        else:
            self._source = source
            self._read_file(path)
        if not self.columns:
            self.cells = None
        if not self.count:
            self.warnings.append(Problem(None, "the input contains no documents"))
        self.warnings.sort(key=lambda warning: (warning.line or 0, warning.message))

    def _read_file(self, path: Path | None) -> None:
        file = self._source.file
        self._size = file.seek(0, io.SEEK_END)
        if self.options.format == "psdb":
            self._check_options("a data file")
            self._append(importing.data_files.read_data_file(file, self.damaged_lines))
            self.errors += self.damaged_lines
            self.description = ["PSDB data file"]
        elif is_workbook(file):
            self._check_options("a workbook")
            self.options = replace(self.options, unescape_formulas=False)
            self.exported_cell = worksheet_cell
            with open_workbook(file, self.options) as table:
                self._read_table(table)
        elif parquet.is_parquet(file):
            self._read_parquet(path, file)
        else:
            self._read_text()
        if self._source.compression:
            self.description.insert(1, self._source.compression)

    def _read_parquet(self, path: Path | None, file: BinaryIO | None) -> None:
        self._check_options("Parquet")
        self._read_sample()
        options = replace(self.options, keep_cells=self.cells is not None)
        reader = parquet.reader.ParquetReader(path, file, options, self.sample)
        self._append(reader.rows(self._on_progress))
        self.description, self.columns = reader.description(), reader.columns()
        self.warnings += reader.warnings()

    def _read_text(self) -> None:
        file, options = self._source.file, self.options
        start = first_bytes(file, _SAMPLE_BYTES)
        encoding = options.encoding or detect_encoding(start)
        text = start.decode(encoding, "ignore").lstrip("\ufeff \t\r\n")
        text_format = options.format or self._format_of(text)
        if text_format == "json":
            self._check_options("JSON")
            self._read_json(encoding)
            return
        self._check_options("CSV or TSV")
        default = "\t" if text_format == "tsv" else ","
        self._read_table(open_delimited(file, encoding, default, options))
        # Any text is a valid table of one column, including the error output of another program.
        is_table = len(self.columns) > 1 and self.count
        if text_format is None and not is_table:
            raise TransferError(
                "the format of the input is not recognized; give --type json, or --type csv "
                "--headerline"
            )

    def _format_of(self, start: str) -> str | None:
        """Return the format that the content, name or options indicate; None to try a table."""
        options = self.options
        if _CLEARLY_JSON.match(start):
            return "json"
        if re.match(r"<(?:[!?]|html|table)", start, re.IGNORECASE):
            raise TransferError("the input is HTML or XML; save it as JSON, CSV or .xlsx")
        if self._source.suffix in TEXT_FORMATS:
            return TEXT_FORMATS[self._source.suffix]
        if options.header_line or options.fields or options.delimiter:
            return "csv"
        if not start and self._source.suffix in (".ods", ".parquet", ".xls", ".xlsx"):
            raise TransferError("the file is empty; check its source")
        is_json = options.json_array or options.legacy or _PROBABLY_JSON.match(start)
        return "json" if is_json else None

    def _check_options(self, kind: str) -> None:
        given, defaults = vars(self.options), vars(ReadOptions())
        for option in fields(ReadOptions):
            for flag, kinds in option.metadata.items():
                if kind not in kinds and given[option.name] != defaults[option.name]:
                    raise UsageError(f"cannot use {flag} when the input is {kind}; omit it")

    def _read_json(self, encoding: str) -> None:
        options = self.options
        with read_text(self._source.file, encoding, newline=None) as text:
            reader = JsonReader(text, legacy=options.legacy, has_decimals=not options.basic_types)
            if self.options.json_array and not reader.is_array:
                raise TransferError("the input does not begin with '['; omit --jsonArray")
            self._append(self._with_progress(reader))
        kind = "JSON array" if reader.is_array else "JSON"
        self.description = [kind, encoding_label(encoding)]
        self.warnings = list(reader.losses.found.values())

    def _read_table(self, table: Table) -> None:
        """Reading and converting each count as half of the progress."""
        self._read_sample()
        table = table._replace(rows=self._with_progress(table.rows, 0.5))
        with Spool[Row]() as rows:
            reader = TableReader(table, self.options, rows, self.sample)
            for documents, cells in reader.blocks():
                self._append(documents)
                if self.cells:
                    self.cells.append(list(cells))
                self._on_progress(int(self._size * (1 + self.count / rows.count) / 2), self._size)
        self.description, self.columns = reader.description(), reader.columns
        self.export_record = table.export_record
        self.warnings += reader.warnings
        if not self.cells:
            self.warnings += {one for column in self.columns for one in column.profile.warnings}

    def _read_sample(self) -> None:
        if self._collection is None or (self.options.basic_types and not self.options.keep_cells):
            return
        primary, size = self._collection.with_options(read_preference=ReadPreference.PRIMARY), 0
        try:
            for raw in read_raw(primary, {}, _SAMPLE_DOCUMENTS):
                self.sample.append(bson_codec.decode(raw))
                if (size := size + len(raw)) > _SAMPLE_DOCUMENT_BYTES:
                    break
        except OperationFailure as error:
            if error.code != Code.UNAUTHORIZED:
                raise
            message = "without the privilege to read the collection, stored types are not kept"
            self.warnings.append(Problem(None, message))
            self.cells = None

    def _append(self, documents: Iterable[tuple[int, bytes]]) -> None:
        for block in in_blocks(documents, lambda document: len(document[1])):
            self.spool.append(block)
            for line, raw in block:
                try:
                    bson_codec.check_depth(raw, NESTING_STORED_MAX)
                except MongoError as error:
                    raise TransferError(f"{error.message}; flatten the document", line) from error
                if error_message := size_error(raw):
                    self.errors.append(Problem(line, error_message))

    def _with_progress[T](self, items: Iterable[T], share: float = 1) -> Iterator[T]:
        for count, item in enumerate(items, 1):
            if count % 1024 == 0:
                self._on_progress(int(self._source.file.tell() * share), self._size)
            yield item


@contextmanager
def read_input(
    source: BinaryIO | Path,
    options: ReadOptions,
    *,
    collection: Collection[Any] | None = None,
    name: str = "",
    size_limit: int | None = None,
    on_progress: Callable[[int, int], None] = lambda _done, _total: None,
) -> Iterator[CheckedInput]:
    """Read and check a whole input. The documents are available until the block ends.

    Args:
        collection: The destination, whose types take precedence in a table.
        name: The file name of a stream, whose extension is a hint at the format.
        size_limit: The maximum size of a stream or of decompressed data, in bytes.
        on_progress: Called with the bytes read and the total.

    Raises:
        TransferError: The input is malformed or ambiguous, or the options do not apply to it.
    """
    if options.header_line and options.fields:
        raise UsageError("incompatible options: --fields and --headerline; give only one")
    if options.literal_names and options.array_index_fields:
        raise UsageError("incompatible options: --literalNames and --useArrayIndexFields")
    with Spool[tuple[int, bytes]]() as spool, Spool[Any]() as cells:
        with ExitStack() as stack:
            path = source if isinstance(source, Path) else None
            opened = (
                None if path and path.is_dir() else open_source(stack, source, name, size_limit)
            )
            kept = cells if options.keep_cells else None
            checked = CheckedInput(options, collection, on_progress, spool, kept)
            checked.read(path, opened)
        yield checked


def size_error(raw: bytes) -> str | None:
    """Return an error message if a document is too large to store."""
    if len(raw) <= DOCUMENT_BYTES_MAX:
        return None
    return f"the document has {len(raw):,} bytes, and the limit is 16 MB; split it"
