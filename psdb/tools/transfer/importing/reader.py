"""First phase of an import: detect the format, check the whole input and spool it as BSON."""

from __future__ import annotations

import io
import re
from collections.abc import Callable, Iterable, Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass, field, replace
from itertools import chain, islice
from pathlib import Path
from typing import Any, BinaryIO, Final, TypeVar

from pymongo import ReadPreference
from pymongo.collection import Collection
from pymongo.errors import OperationFailure

from psdb.tools.transfer import importing, parquet
from psdb.tools.transfer.errors import Problem, TransferError, UsageError, listing
from psdb.tools.transfer.extended_json.reader import JsonReader
from psdb.tools.transfer.options import ReadOptions
from psdb.tools.transfer.raw_documents import read_raw
from psdb.tools.transfer.sources import TEXT_FORMATS, Source, first_bytes, open_source, read_text
from psdb.tools.transfer.spool import Spool, in_blocks
from psdb.tools.transfer.tables.columns import Column
from psdb.tools.transfer.tables.delimited_reader import open_delimited
from psdb.tools.transfer.tables.reader import TableReader
from psdb.tools.transfer.tables.table import Row, Table
from psdb.tools.transfer.workbooks.reader import is_workbook, open_workbook
from psdb_base.documents.values import Document
from psdb_base.encoding import bson_codec
from psdb_base.errors import Code, MongoError
from psdb_base.limits import DOCUMENT_BYTES_MAX, NESTING_STORED_MAX
from psdb_base.text_files import detect_encoding, encoding_label

T = TypeVar("T")

_SAMPLE_BYTES: Final = 4096
_SAMPLE_DOCUMENTS: Final = 1000
_SAMPLE_DOCUMENT_BYTES: Final = 8 * 1024 * 1024
_CLEARLY_JSON: Final = re.compile(r'(?:\[\s*)?\{\s*"[^"\n]*"\s*:')
_PROBABLY_JSON: Final = re.compile(r"$|\{|\[\s*(?:$|[\]\[{])|//|/\*|```json")
_TABLES: Final = ("CSV or TSV", "a workbook")
_OPTION_SCOPES: Final = {
    "array_index_fields": ("--useArrayIndexFields", _TABLES),
    "column_types": ("--columnType", _TABLES),
    "columns_have_types": ("--columnsHaveTypes", _TABLES),
    "date_order": ("--dateOrder", _TABLES),
    "decimal": ("--decimal", _TABLES),
    "delimiter": ("--delimiter", ("CSV or TSV",)),
    "encoding": ("--encoding", ("CSV or TSV", "JSON")),
    "fields": ("--fields", _TABLES),
    "format": ("--type", ("CSV or TSV", "JSON", "a data file")),
    "header_line": ("--headerline", _TABLES),
    "ignore_blanks": ("--ignoreBlanks", _TABLES),
    "json_array": ("--jsonArray", ("JSON",)),
    "legacy": ("--legacy", ("JSON",)),
    "literal_names": ("--literalNames", _TABLES),
    "sheet": ("--sheet", ("a workbook",)),
    "skip_lines": ("--skipLines", _TABLES),
    "totals": ("--totals", _TABLES),
    "unescape_formulas": ("--unescapeFormulas or --noUnescapeFormulas", ("CSV or TSV",)),
}
"""The flag of each format-specific option, and the inputs to which it applies."""


@dataclass
class CheckedInput:
    """An input that has been read completely.

    Attributes:
        spool: The line number and the BSON of each document.
        errors: The documents that are damaged or too large. The others can still be loaded.
        damaged_lines: Those of the errors whose documents are not in the spool.
        columns: The columns of a table.
        remarks: Further phrases of the summary.
        cells: The cells of a table's rows, if `ReadOptions.keep_cells` is set.
        sample: For a table, the first documents of the collection.
        type_warnings: With `cells`, the warnings that apply only if a column's inferred type is
            used, by column.
    """

    spool: Spool[tuple[int, bytes]]
    options: ReadOptions
    description: list[str] = field(default_factory=list)
    columns: list[Column] = field(default_factory=list)
    remarks: list[str] = field(default_factory=list)
    warnings: list[Problem] = field(default_factory=list)
    errors: list[Problem] = field(default_factory=list)
    damaged_lines: list[Problem] = field(default_factory=list)
    table: Table | None = None
    cells: Spool[Any] | None = None
    sample: list[Document] = field(default_factory=list)
    type_warnings: dict[str, set[Problem]] = field(default_factory=dict)

    @property
    def count(self) -> int:
        return self.spool.count

    @property
    def column_types(self) -> dict[str, str]:
        """The name of each column's type. The elements of an array are one column, `a[]`."""
        return {one.profile.name: one.type.name for one in self.columns}

    @property
    def summary(self) -> str:
        """One line that states everything that was detected."""
        by_type: dict[str, list[str]] = {}
        for name, type_name in self.column_types.items():
            by_type.setdefault(type_name, []).append(name)
        types = [f"{type_name}: {listing(names)}" for type_name, names in by_type.items()]
        start = ", ".join([*self.description, f"{self.count:,} document(s)"])
        return "; ".join([start, *types, *self.remarks])

    def preview(self, count: int) -> list[Document]:
        return [bson_codec.decode(raw) for _, raw in islice(self.spool, count)]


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
        checked = CheckedInput(spool, options, cells=cells if options.keep_cells else None)
        with ExitStack() as stack:
            name = source.name if isinstance(source, Path) else name
            opened = open_source(stack, source, name, size_limit)
            _Checker(opened, options, checked, collection, on_progress).run()
        yield checked


@dataclass
class _Checker:
    """Reads a source with the reader for its format and fills in a `CheckedInput`."""

    _source: Source
    _options: ReadOptions
    _checked: CheckedInput
    _collection: Collection[Any] | None
    _on_progress: Callable[[int, int], None]

    def run(self) -> None:
        file, checked = self._source.file, self._checked
        self._size = file.seek(0, io.SEEK_END)
        if self._options.format == "psdb":
            self._read_data_file()
        elif is_workbook(file):
            self._check_options("a workbook")
            with open_workbook(file, self._options) as table:
                self._read_table(table)
        elif first_bytes(file).startswith(parquet.SIGNATURE):
            self._check_options("Parquet")
            self._read_sample()
            rows = parquet.reader.read_parquet(file, checked.sample, checked.warnings)
            self._spool(self._with_progress(rows))
            checked.description = ["Parquet"]
        else:
            self._read_text()
        if checked.table is None:
            checked.cells = None
        if self._source.compression:
            checked.description.insert(1, self._source.compression)
        if not checked.count:
            checked.warnings.append(Problem(None, "the input contains no documents"))
        checked.warnings.sort(key=lambda warning: (warning.line or 0, warning.message))

    def _read_data_file(self) -> None:
        self._check_options("a data file")
        checked = self._checked
        self._spool(importing.data_files.read_data_file(self._source.file, checked.damaged_lines))
        checked.errors += checked.damaged_lines
        checked.description = ["PSDB data file"]

    def _read_text(self) -> None:
        file, options = self._source.file, self._options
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
        is_table = len(self._checked.columns) > 1 and self._checked.count
        if text_format is None and not is_table:
            raise TransferError("the format of the input is not recognized; give it with --type")

    def _format_of(self, start: str) -> str | None:
        """Return the format that the content, name or options indicate; None to try a table."""
        options = self._options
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
        defaults = ReadOptions()
        for option, (flag, kinds) in _OPTION_SCOPES.items():
            if kind not in kinds and getattr(self._options, option) != getattr(defaults, option):
                raise UsageError(f"cannot use {flag} when the input is {kind}; omit it")

    def _read_json(self, encoding: str) -> None:
        options = self._options
        with read_text(self._source.file, encoding, newline=None) as text:
            reader = JsonReader(text, legacy=options.legacy, has_decimals=not options.basic_types)
            if self._options.json_array and not reader.is_array:
                raise TransferError("the input does not begin with '['; omit --jsonArray")
            self._spool(self._with_progress(reader))
        kind = "JSON array" if reader.is_array else "JSON"
        self._checked.description = [kind, encoding_label(encoding)]
        self._checked.warnings = list(reader.warnings.values())

    def _read_table(self, table: Table) -> None:
        """Reading and converting each count as half of the progress."""
        checked = self._checked
        self._read_sample()
        checked.table = replace(table, rows=self._with_progress(table.rows, 0.5))
        with Spool[Row]() as rows:
            reader = TableReader(checked.table, self._options, rows, checked.sample)
            for documents, cells in reader.blocks():
                self._spool(documents)
                if checked.cells:
                    checked.cells.append(list(cells))
                self._on_progress(
                    int(self._size * (1 + checked.count / rows.count) / 2), self._size
                )
        checked.description, checked.remarks = reader.description(), reader.remarks()
        checked.columns, checked.type_warnings = reader.columns, reader.inference.warnings
        checked.warnings += chain(
            reader.warnings, *[] if checked.cells else checked.type_warnings.values()
        )

    def _read_sample(self) -> None:
        checked, size = self._checked, 0
        if self._collection is None or (self._options.basic_types and not checked.cells):
            return
        primary = self._collection.with_options(read_preference=ReadPreference.PRIMARY)
        try:
            for raw in read_raw(primary, {}, _SAMPLE_DOCUMENTS):
                checked.sample.append(bson_codec.decode(raw))
                if (size := size + len(raw)) > _SAMPLE_DOCUMENT_BYTES:
                    break
        except OperationFailure as error:
            if error.code != Code.UNAUTHORIZED:
                raise
            message = "without the privilege to read the collection, stored types are not kept"
            checked.warnings.append(Problem(None, message))
            checked.cells = None

    def _spool(self, documents: Iterable[tuple[int, bytes]]) -> None:
        checked = self._checked
        for block in in_blocks(documents, lambda document: len(document[1])):
            checked.spool.append(block)
            for line, raw in block:
                try:
                    bson_codec.check_depth(raw, NESTING_STORED_MAX)
                except MongoError as error:
                    raise TransferError(f"{error.message}; flatten the document", line) from error
                if error_message := size_error(raw):
                    checked.errors.append(Problem(line, error_message))

    def _with_progress(self, items: Iterable[T], share: float = 1) -> Iterator[T]:
        for count, item in enumerate(items, 1):
            if count % 1024 == 0:
                self._on_progress(int(self._source.file.tell() * share), self._size)
            yield item


def size_error(raw: bytes) -> str | None:
    """Return an error message if a document is too large to store."""
    if len(raw) <= DOCUMENT_BYTES_MAX:
        return None
    return f"the document has {len(raw):,} bytes, and the limit is 16 MB; split it"
