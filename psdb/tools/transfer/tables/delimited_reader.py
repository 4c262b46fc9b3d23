"""Reader of delimited text (CSV and TSV)."""

from __future__ import annotations

import csv
import re
from collections import deque
from collections.abc import Iterator
from functools import partial
from itertools import islice
from typing import BinaryIO, Final

from psdb.tools.transfer.errors import TransferError
from psdb.tools.transfer.options import ReadOptions
from psdb.tools.transfer.sources import read_text
from psdb.tools.transfer.tables.delimiters import detect_delimiter
from psdb.tools.transfer.tables.header import SAMPLE_ROWS
from psdb.tools.transfer.tables.table import Row, Table
from psdb_base.limits import DOCUMENT_BYTES_MAX
from psdb_base.possessive import any_number_of
from psdb_base.text_files import encoding_label

_LINE_CHARACTERS_MAX: Final = 4 * DOCUMENT_BYTES_MAX
_SAMPLE_CHARACTERS: Final = 1024 * 1024
_EXCEL_DIRECTIVE: Final = re.compile(r'"?sep=([^"\r\n])"?\s*', re.IGNORECASE)
_SPACE_AFTER_QUOTE: Final = re.compile('("' + any_number_of('[^"]++|""') + '") *')


def open_delimited(file: BinaryIO, encoding: str, default: str, options: ReadOptions) -> Table:
    """Detect the dialect of a text table. `default` is the delimiter that its name suggests."""
    csv.field_size_limit(_LINE_CHARACTERS_MAX)
    skip, delimiter = options.skip_lines or 0, options.delimiter
    sample = _sample(_lines(file, encoding, skip))
    if sample and (directive := _EXCEL_DIRECTIVE.fullmatch(sample[0])):
        skip, delimiter = skip + 1, delimiter or directive[1]
    delimiter = delimiter or detect_delimiter(sample, default, len(options.fields))
    lines = partial(_lines, file, encoding, skip)
    description = ["TSV" if delimiter == "\t" else "CSV", encoding_label(encoding)]
    if delimiter != "\t":
        description.append(f"delimiter {delimiter!r}")
    elif not _has_valid_quoting(lines()):
        description.append("no quoting")
        return Table(_unquoted_rows(lines(), skip), description, delimiter)
    return Table(_quoted_rows(lines(), skip, delimiter), description, delimiter)


def _lines(file: BinaryIO, encoding: str, skip: int) -> Iterator[str]:
    with read_text(file, encoding) as text:
        for line in islice(iter(partial(text.readline, _LINE_CHARACTERS_MAX), ""), skip, None):
            if len(line) == _LINE_CHARACTERS_MAX:
                raise TransferError("a line is far larger than a document (16 MB); check --type")
            yield line


def _sample(lines: Iterator[str]) -> list[str]:
    sample, size = [], 0
    for line in islice(lines, SAMPLE_ROWS):
        sample.append(line)
        size += len(line)
        if size > _SAMPLE_CHARACTERS and len(sample) > 2:
            break
    return sample


def _has_valid_quoting(lines: Iterator[str]) -> bool:
    """Spreadsheets quote TSV cells as in CSV, whereas most programs write quotes as they are."""
    try:
        deque(csv.reader(lines, delimiter="\t", strict=True), maxlen=0)
    except csv.Error:
        return False
    return True


def _unquoted_rows(lines: Iterator[str], skipped: int) -> Iterator[Row]:
    for number, line in enumerate(lines, skipped + 1):
        if line.strip():
            yield number, line.rstrip("\r\n").split("\t")


def _quoted_rows(lines: Iterator[str], skipped: int, delimiter: str) -> Iterator[Row]:
    """Yield the rows. As in mongoimport, unquoted cells are trimmed, except in TSV."""
    record: list[str] = []  # the lines of the current row

    def recorded() -> Iterator[str]:
        for line in lines:
            record.append(line)
            yield line

    trims = not delimiter.isspace()
    parse = partial(csv.reader, delimiter=delimiter, strict=True, skipinitialspace=trims)
    reader, number = parse(recorded()), skipped + 1
    while True:
        try:
            cells = next(reader, None)
        except csv.Error:
            # The csv module rejects spaces between a closing quote and the delimiter.
            try:
                cells = next(parse([_SPACE_AFTER_QUOTE.sub(r"\1", "".join(record))]))
            except csv.Error as error:
                raise _quoting_error(error, number) from error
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


def _quoting_error(error: csv.Error, line: int) -> TransferError:
    if "expected after" in str(error):
        return TransferError(
            "text follows a closing quote; enclose the whole cell in quotes and double the "
            "quotes inside it, or check --delimiter",
            line,
        )
    return TransferError("a quote that opens here never closes; close or remove it", line)
