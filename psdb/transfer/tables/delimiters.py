"""Detects the delimiter of a text table by parsing a sample with each candidate."""

from __future__ import annotations

import csv
import re
from collections.abc import Sequence
from contextlib import suppress
from typing import Final, NamedTuple

from psdb.transfer.errors import TransferError
from psdb.transfer.tables.header import find_header, is_text
from psdb.transfer.tables.table import Row

_CANDIDATES: Final = (",", ";", "\t", "|")
_NUMBER_WITH_COMMA: Final = re.compile(r"\s*[-+]?[\d.\s]*\d,\d+\s*[%€]?\s*")
_EXPORT_HEADER: Final = re.compile(r'"?_id(?:\.\w+)*"?(?:([,;\t])|\r?$)')
_PROSE_COMMAS: Final = re.compile(r"[^,]*(?:, [^,]*)+")


class _Split(NamedTuple):
    """The sample as parsed with one delimiter: the skipped rows, the header and the data."""

    delimiter: str
    skipped: int
    header: list[str]
    data: list[list[str]]

    def regularity(self) -> float:
        """Return the fraction of rows that have as many cells as the header."""
        rows = [self.header, *self.data]
        return sum(len(cells) == len(self.header) for cells in rows) / len(rows)

    def explains_commas(self) -> bool:
        """Return whether the commas in the data are all decimal separators or punctuation."""
        cells = [cell for cells in self.data for cell in cells if "," in cell]
        return bool(cells) and all(
            _NUMBER_WITH_COMMA.fullmatch(cell) or _PROSE_COMMAS.fullmatch(cell) for cell in cells
        )


def detect_delimiter(lines: Sequence[str], default: str, field_count: int) -> str:
    """Return the delimiter. `field_count` is 0 if the table has a header.

    Raises TransferError if two delimiters fit equally well.
    """
    if not field_count and lines and (export := _EXPORT_HEADER.match(lines[0])):
        return export[1] or default
    splits = [split for one in _CANDIDATES if (split := _split(lines, one, field_count))]
    if not splits:
        first = next((line for line in lines if line.strip()), "")
        return max((default, *_CANDIDATES), key=re.sub(r'"[^"]*"', "", first).count)
    comma, *others = splits
    if comma.delimiter == "," and any(
        other.explains_commas() and other.regularity() >= comma.regularity() for other in others
    ):
        # In `a, b` over `1, x;y`, the semicolon would turn the real header into a title.
        is_spaced = all(_PROSE_COMMAS.fullmatch(line) for line in lines if line.strip())
        if not (is_spaced and all(other.skipped for other in others)):
            splits = others

    def rank(split: _Split) -> tuple[bool, int, float, bool, bool]:
        return (
            len(split.header) >= field_count,
            -split.skipped,
            split.regularity(),
            split.delimiter == "\t",  # tabs hardly ever occur inside values
            field_count > 0 and split.delimiter == default,
        )

    best, *rest = sorted(splits, key=rank, reverse=True)
    if rest and rank(rest[0]) == rank(best):
        raise TransferError(
            f"the columns could be separated by {best.delimiter!r} or by {rest[0].delimiter!r}; "
            "choose one with --delimiter"
        )
    return best.delimiter


def _split(lines: Sequence[str], delimiter: str, field_count: int) -> _Split | None:
    """Parse the sample; return None unless the result is a plausible table."""
    rows: list[Row] = []
    reader = csv.reader(lines, delimiter=delimiter, skipinitialspace=True, strict=delimiter != "\t")
    with suppress(csv.Error):  # the sample may end inside a quoted cell
        rows.extend((reader.line_num, cells) for cells in reader if "".join(cells).strip())
    if not rows:
        return None
    skipped = 0 if field_count else find_header(rows)
    header, *data = (cells for _, cells in rows[skipped:])
    too_wide = sum(bool("".join(cells[len(header) :]).strip()) for cells in data)
    unsplit = sum(len(cells) == 1 for cells in data)
    if len(header) < 2 or 2 * too_wide > len(data) or 2 * unsplit > len(data):
        return None
    if skipped and not (data and is_text(header[:1])):
        return None
    return _Split(delimiter, skipped, header, data)
