"""First phase of an import: detect the format, check the whole input and spool it as BSON."""

from __future__ import annotations

import io
import re
from collections.abc import Callable, Iterable, Iterator
from contextlib import ExitStack, contextmanager, nullcontext
from dataclasses import dataclass, field, replace
from itertools import chain, islice
from pathlib import Path
from typing import BinaryIO, Final, TypeVar

from psdb.tools.transfer import importing
from psdb.tools.transfer.errors import Problem, TransferError, UsageError, listing
from psdb.tools.transfer.extended_json.reader import JsonReader
from psdb.tools.transfer.importing.rows import TableRow, decode_row, encode_cells
from psdb.tools.transfer.options import ReadOptions
from psdb.tools.transfer.sources import Source, first_bytes, open_source
from psdb.tools.transfer.spool import DocumentSpool
from psdb.tools.transfer.tables.columns import Column
from psdb.tools.transfer.tables.delimited_reader import open_delimited
from psdb.tools.transfer.tables.reader import TableReader
from psdb.tools.transfer.tables.table import Table
from psdb.tools.transfer.text_encoding import (
    SAMPLE_BYTES,
    detect_encoding,
    encoding_label,
    read_text,
)
from psdb.tools.transfer.workbooks.reader import is_workbook, open_workbook
from psdb_base.documents.values import Document
from psdb_base.encoding import bson_codec
from psdb_base.errors import MongoError
from psdb_base.limits import DOCUMENT_BYTES_MAX, NESTING_STORED_MAX

T = TypeVar("T")

_SUFFIXES: Final = {
    ".csv": "csv",
    ".json": "json",
    ".jsonl": "json",
    ".ndjson": "json",
    ".tab": "tsv",
    ".tsv": "tsv",
}
_CLEARLY_JSON: Final = re.compile(r'(?:\[\s*)?\{\s*"[^"\n]*"\s*:')
_PROBABLY_JSON: Final = re.compile(r"$|\{|\[\s*(?:$|[\]\[{])|//|/\*|```json")
_TABLES: Final = ("CSV or TSV", "a workbook")
_OPTION_SCOPES: Final = {
    "array_index_fields": ("--useArrayIndexFields", _TABLES),
    "column_types": ("--columnType", _TABLES),
    "columns_have_types": ("--columnsHaveTypes", _TABLES),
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
    "unescape_formulas": ("--unescapeFormulas", ("CSV or TSV",)),
}
"""The flag of each format-specific option, and the inputs to which it applies."""


@dataclass
class CheckedInput:
    """An input that has been read completely.

    Attributes:
        errors: The documents that are damaged or too large. The others can still be loaded.
        damaged_lines: Those of the errors whose documents are not in the spool.
        columns: The columns of a table.
        remarks: Further phrases of the summary.
        cells: The cells of a table's rows, if `ReadOptions.keep_cells` is set.
        type_warnings: With `cells`, the warnings that apply only if a column's inferred type is
            used, by column.
    """

    spool: DocumentSpool
    description: list[str] = field(default_factory=list)
    columns: list[Column] = field(default_factory=list)
    remarks: list[str] = field(default_factory=list)
    warnings: list[Problem] = field(default_factory=list)
    errors: list[Problem] = field(default_factory=list)
    damaged_lines: list[Problem] = field(default_factory=list)
    cells: DocumentSpool | None = None
    type_warnings: dict[str, list[Problem]] = field(default_factory=dict)

    @property
    def count(self) -> int:
        return self.spool.count

    @property
    def column_types(self) -> dict[str, str]:
        """The name of each column's type. The elements of an array are one column, `a[]`."""
        return {one.profile.name: (one.declared or one.inferred).name for one in self.columns}

    @property
    def summary(self) -> str:
        """One line that states everything that was detected."""
        by_type: dict[str, list[str]] = {}
        for name, type_name in self.column_types.items():
            by_type.setdefault(type_name, []).append(name)
        types = [f"{type_name}: {listing(names)}" for type_name, names in by_type.items()]
        start = ", ".join([*self.description, f"{self.count:,} document(s)"])
        return "; ".join([start, *types, *self.remarks])

    def rows(self) -> Iterator[TableRow]:
        for (line, raw), (_, cells) in zip(self.spool, self.cells or (), strict=True):
            yield decode_row(line, cells, raw, self.columns)

    def documents(self) -> Iterator[tuple[int, bytes]]:
        """Yield the line number and the BSON of each document."""
        return iter(self.spool)

    def preview(self, count: int) -> list[Document]:
        return [bson_codec.decode(raw) for _, raw in islice(self.documents(), count)]


@contextmanager
def read_input(
    source: BinaryIO | Path,
    options: ReadOptions,
    *,
    name: str = "",
    size_limit: int | None = None,
    on_progress: Callable[[int, int], None] | None = None,
) -> Iterator[CheckedInput]:
    """Read and check a whole input. The documents are available until the block ends.

    Args:
        name: The file name of a stream, whose extension is a hint at the format.
        size_limit: The maximum size of a stream or of decompressed data, in bytes.
        on_progress: Called with the bytes read and the total. A table is read twice.

    Raises:
        TransferError: The input is malformed or ambiguous, or the options do not apply to it.
    """
    if options.header_line and options.fields:
        raise UsageError("incompatible options: --fields and --headerline; give only one")
    if options.literal_names and options.array_index_fields:
        raise UsageError("incompatible options: --literalNames and --useArrayIndexFields")
    with (
        DocumentSpool() as spool,
        DocumentSpool() if options.keep_cells else nullcontext() as cells,
    ):
        checked = CheckedInput(spool)
        with ExitStack() as stack:
            name = source.name if isinstance(source, Path) else name
            opened = open_source(stack, source, name, size_limit)
            _Checker(opened, options, checked, cells, on_progress).run()
        yield checked


class _Checker:
    """Reads a source with the reader for its format and fills in a `CheckedInput`."""

    def __init__(
        self,
        source: Source,
        options: ReadOptions,
        checked: CheckedInput,
        cells: DocumentSpool | None,
        on_progress: Callable[[int, int], None] | None,
    ) -> None:
        self._source = source
        self._options = options
        self._checked = checked
        self._cells = cells
        self._on_progress = on_progress
        self._size = source.file.seek(0, io.SEEK_END)

    def run(self) -> None:
        file, checked = self._source.file, self._checked
        if self._options.format == "psdb":
            self._read_data_file()
        elif is_workbook(file):
            self._check_options("a workbook")
            self._read_table(open_workbook(file, self._options))
        else:
            self._read_text()
        if self._source.compression:
            checked.description.insert(1, self._source.compression)
        if not checked.count:
            checked.warnings.append(Problem(None, "the input contains no documents"))
        checked.warnings.sort(key=lambda warning: warning.line or 0)

    def _read_data_file(self) -> None:
        self._check_options("a data file")
        checked = self._checked
        self._spool(importing.data_files.read_data_file(self._source.file, checked.damaged_lines))
        checked.errors += checked.damaged_lines
        checked.description = ["PSDB data file"]

    def _read_text(self) -> None:
        file, options = self._source.file, self._options
        start = first_bytes(file, SAMPLE_BYTES)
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
        if self._source.suffix in _SUFFIXES:
            return _SUFFIXES[self._source.suffix]
        if options.header_line or options.fields or options.delimiter:
            return "csv"
        if not start and self._source.suffix in (".ods", ".xls", ".xlsx"):
            raise TransferError("the workbook file is empty; check its source")
        is_json = options.json_array or options.legacy or _PROBABLY_JSON.match(start)
        return "json" if is_json else None

    def _check_options(self, kind: str) -> None:
        defaults = ReadOptions()
        for option, (flag, kinds) in _OPTION_SCOPES.items():
            if kind not in kinds and getattr(self._options, option) != getattr(defaults, option):
                raise UsageError(f"cannot use {flag} when the input is {kind}; omit it")

    def _read_json(self, encoding: str) -> None:
        with read_text(self._source.file, encoding, newline=None) as text:
            reader = JsonReader(text, legacy=self._options.legacy)
            if self._options.json_array and not reader.is_array:
                raise TransferError("the input does not begin with '['; omit --jsonArray")
            self._spool(self._with_progress(reader))
        kind = "JSON array" if reader.is_array else "JSON"
        self._checked.description = [kind, encoding_label(encoding)]
        self._checked.warnings = list(reader.warnings.values())

    def _read_table(self, table: Table) -> None:
        observed = replace(table, rows=lambda: self._with_progress(table.rows()))
        reader = TableReader(observed, self._options)
        checked = self._checked
        self._spool(reader if self._cells is None else _spool_cells(reader, self._cells))
        checked.description, checked.remarks = reader.description(), reader.nesting()
        checked.columns, checked.warnings = reader.columns, reader.warnings()
        if self._cells is None:
            checked.warnings += chain.from_iterable(reader.type_warnings().values())
        else:
            checked.cells, checked.type_warnings = self._cells, reader.type_warnings()

    def _spool(self, documents: Iterable[tuple[int, bytes]]) -> None:
        checked = self._checked
        for line, raw in documents:
            try:
                bson_codec.check_depth(raw, NESTING_STORED_MAX)
            except MongoError as error:
                raise TransferError(f"{error.message}; flatten the document", line) from error
            checked.spool.append(line, raw)
            if error_message := size_error(raw):
                checked.errors.append(Problem(line, error_message))

    def _with_progress(self, items: Iterable[T]) -> Iterator[T]:
        for count, item in enumerate(items, 1):
            if self._on_progress is not None and count % 1024 == 0:
                self._on_progress(self._source.file.tell(), self._size)
            yield item


def _spool_cells(reader: TableReader, cells: DocumentSpool) -> Iterator[tuple[int, bytes]]:
    for line, raw, row in reader.with_cells():
        cells.append(line, encode_cells(row))
        yield line, raw


def size_error(raw: bytes) -> str | None:
    """Return an error message if a document is too large to store."""
    if len(raw) <= DOCUMENT_BYTES_MAX:
        return None
    return f"the document has {len(raw):,} bytes, and the limit is 16 MB; split it"
