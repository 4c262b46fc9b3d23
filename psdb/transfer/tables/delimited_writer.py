"""Writer of CSV and TSV."""

from __future__ import annotations

import re
from collections.abc import Iterable, Sequence
from itertools import compress, count
from operator import itemgetter
from typing import Any, BinaryIO, Final

from psdb.transfer.cells.forms import escape_formula, format_cell
from psdb.transfer.errors import excerpt
from psdb.transfer.options import ExportOptions
from psdb_base.documents.values import Symbol

_MAY_BE_FORMULA: Final = re.compile(r"['\s]*[-+=@]|'*[\t\r]")


def write_delimited(
    blocks: Iterable[Sequence[Sequence[Any]]], out: BinaryIO, options: ExportOptions
) -> list[str]:
    """Write blocks of columns, and return the warnings."""
    delimiter, rule = "\t" if options.format == "tsv" else ",", options.escape_formulas
    # The csv module would not quote surrounding spaces, which importers trim.
    has_special = re.compile(rf'["\r\n{delimiter}]').search
    escaped, first = 0, ""
    for block in blocks:
        columns = []
        for values in block:
            is_text = set(map(type, values)) == {str}
            texts = list(values if is_text else map(format_cell, values))
            if _are_plain(texts, delimiter):
                columns.append(texts)
                continue
            for at in compress(count(), map(_MAY_BE_FORMULA.match, texts)):
                if isinstance(values[at], str | Symbol):
                    text, texts[at] = texts[at], escape_formula(texts[at], rule)
                    if text != texts[at]:
                        escaped, first = escaped + 1, first or text
            columns.append(
                [
                    '"' + text.replace('"', '""') + '"'
                    if has_special(text) or text != text.strip()
                    else text
                    for text in texts
                ]
            )
        lines = map(delimiter.join, zip(*columns, strict=True))
        out.write("".join([(line or '""') + "\n" for line in lines]).encode())
    message = (
        f"{escaped} cell(s) such as {excerpt(first)} got an apostrophe, so that a spreadsheet does "
        "not run them; psdb import removes it, and --noEscapeFormulas omits it"
    )
    return [message] if escaped and rule is None else []


def _are_plain(texts: list[str], delimiter: str) -> bool:
    """Return whether no cell can need quotes or an apostrophe. This runs no Python for a cell."""
    joined = "".join(texts)
    return (
        not any(mark in joined for mark in ('"', "\r", "\n", delimiter))
        and list(map(str.strip, texts)) == texts
        and set(map(itemgetter(slice(1)), texts)).isdisjoint("'-+=@")
    )
