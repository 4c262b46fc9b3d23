"""Reader of delimited text (CSV and TSV)."""

from __future__ import annotations

import csv
import re
from collections import deque
from collections.abc import Iterator
from functools import partial
from itertools import islice
from typing import BinaryIO, Final

from psdb.transfer.errors import TransferError
from psdb.transfer.options import ReadOptions
from psdb.transfer.sources import read_text
from psdb.transfer.spool import in_blocks
from psdb.transfer.tables.delimiters import detect_delimiter
from psdb.transfer.tables.header import SAMPLE_ROWS
from psdb.transfer.tables.table import Row, Table
from psdb_base.limits import DOCUMENT_BYTES_MAX
from psdb_base.text_files import encoding_label

_LINE_CHARACTERS_MAX: Final = 4 * DOCUMENT_BYTES_MAX
_CELL_CHARACTERS_MAX: Final = 2 * DOCUMENT_BYTES_MAX
"""Binary data takes two characters for a byte."""
_EXCEL_DIRECTIVE: Final = re.compile(r'"?sep=([^"\r\n])"?\s*', re.IGNORECASE)
_SPACE_AFTER_QUOTE: Final = re.compile('("(?:[^"]++|"")*+") *')
_OPEN_QUOTE: Final = "a quote that opens here never closes; close or remove it"
_LONG_CELL: Final = (
    "a cell is larger than a document (16 MB); if a quote that opens here never closes, close or "
    "remove it"
)
_TEXT_AFTER_QUOTE: Final = (
    "text follows a closing quote; enclose the whole cell in quotes and double the quotes inside "
    "it, or check --delimiter"
)


def open_delimited(file: BinaryIO, encoding: str, default: str, options: ReadOptions) -> Table:
    """Detect the dialect of a text table. `default` is the delimiter that its name suggests."""
    csv.field_size_limit(_CELL_CHARACTERS_MAX)
    skip, delimiter = options.skip_lines or 0, options.delimiter
    start = islice(_lines(file, encoding, skip), SAMPLE_ROWS)
    sample = [*islice(start, 2), *next(in_blocks(start, len), ())]  # even if the lines are long
    if sample and (directive := _EXCEL_DIRECTIVE.fullmatch(sample[0])):
        skip, delimiter = skip + 1, delimiter or directive[1]
    delimiter = delimiter or detect_delimiter(sample, default, len(options.fields))
    lines = partial(_lines, file, encoding, skip)
    description = ["TSV" if delimiter == "\t" else "CSV", encoding_label(encoding)]
    quote = '"' if delimiter != "\t" or _has_valid_quoting(lines()) else None
    if delimiter != "\t" or not quote:
        description.append(f"delimiter {delimiter!r}" if quote else "no quoting")
    return Table(_rows(lines(), skip, delimiter, quote), description, delimiter)


def _lines(file: BinaryIO, encoding: str, skip: int) -> Iterator[str]:
    with read_text(file, encoding) as text:
        for line in islice(iter(partial(text.readline, _LINE_CHARACTERS_MAX), ""), skip, None):
            if len(line) == _LINE_CHARACTERS_MAX:
                raise TransferError("a line is far larger than a document (16 MB); check the file")
            yield line


def _has_valid_quoting(lines: Iterator[str]) -> bool:
    """Spreadsheets quote TSV cells as in CSV, whereas most programs write quotes as they are."""
    try:
        deque(csv.reader(lines, delimiter="\t", strict=True), maxlen=0)
    except csv.Error:
        return False
    return True


def _rows(lines: Iterator[str], skipped: int, delimiter: str, quote: str | None) -> Iterator[Row]:
    """Yield the rows. As in mongoimport, unquoted cells are trimmed, except in TSV."""
    record: list[str] = []  # the lines of the current row

    def recorded() -> Iterator[str]:
        for line in lines:
            record.append(line)
            yield line

    trims = not delimiter.isspace()
    parse = partial(csv.reader, delimiter=delimiter, strict=True, skipinitialspace=trims)
    reader, number = parse(recorded(), quotechar=quote), skipped + 1
    while True:
        try:
            cells = next(reader, None)
        except csv.Error as first:
            if "field limit" in str(first):
                raise TransferError(_LONG_CELL, number) from first
            # The csv module rejects spaces between a closing quote and the delimiter.
            try:
                cells = next(parse([_SPACE_AFTER_QUOTE.sub(r"\1", "".join(record))]))
            except csv.Error as error:
                message = _TEXT_AFTER_QUOTE if "expected after" in str(error) else _OPEN_QUOTE
                raise TransferError(message, number) from error
        if cells is None:
            return
        stripped = list(map(str.strip, cells))
        if any(stripped):
            if trims and stripped != cells:
                text = "".join(record)
                cells = [cell if _is_quoted(cell, text) else cell.strip() for cell in cells]
            yield number, cells
        number += len(record)
        record.clear()


def _is_quoted(cell: str, record: str) -> bool:
    return '"' + cell.replace('"', '""') + '"' in record
