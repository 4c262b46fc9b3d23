"""Text encoding detection.

Unicode encodings are recognized by their byte order mark or, for UTF-16, by its zero bytes. Legacy
code pages cannot be distinguished reliably, so the user has to name them.
"""

from __future__ import annotations

import codecs
import io
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from typing import BinaryIO, Final, TextIO

from psdb.tools.transfer.errors import TransferError, excerpt

_BYTE_ORDER_MARKS: Final = (
    (codecs.BOM_UTF8, "utf-8-sig"),
    (codecs.BOM_UTF32_LE, "utf-32"),
    (codecs.BOM_UTF32_BE, "utf-32"),
    (codecs.BOM_UTF16_LE, "utf-16"),
    (codecs.BOM_UTF16_BE, "utf-16"),
)
SAMPLE_BYTES: Final = 4096


def detect_encoding(start: bytes) -> str:
    """Return the encoding of a text that begins with these bytes; the default is UTF-8."""
    for mark, name in _BYTE_ORDER_MARKS:
        if start.startswith(mark):
            return name
    # In UTF-16, one byte of each Latin letter, digit and delimiter is zero.
    for offset, name in ((1, "utf-16-le"), (0, "utf-16-be")):
        if len(start) >= 2 and start[offset::2].count(0) * 2 > len(start) // 2:
            return name
    return "utf-8"


@contextmanager
def read_text(file: BinaryIO, encoding: str, newline: str | None = "") -> Iterator[TextIO]:
    """Read a file as text from its start, and leave it open for another pass.

    Raises TransferError if the block encounters bytes that are invalid in the encoding.
    """
    file.seek(0)
    text = io.TextIOWrapper(file, "utf-8-sig" if encoding == "utf-8" else encoding, newline=newline)
    try:
        yield text
    except UnicodeError as error:
        raise TransferError(_describe(error, encoding)) from error
    finally:
        with suppress(ValueError):  # an abandoned generator may outlive the file
            text.detach()


def _describe(error: UnicodeError, encoding: str) -> str:
    cause = f"the input is not valid {encoding_label(encoding)} text"
    if not isinstance(error, UnicodeDecodeError) or not encoding.startswith("utf-8"):
        return f"{cause}; check that it is complete, or give its encoding with --encoding"
    before = error.object[max(0, error.start - 15) : error.start].rpartition(b"\n")[2]
    context = before + error.object[error.start : error.start + 15].splitlines()[0]
    if b"\0" in context:
        return "the input is a binary file of an unknown format; convert it to JSON or CSV"
    return (
        f"{cause}; give its encoding, for example --encoding cp1252 if "
        f"{excerpt(context.decode('cp1252', 'replace'))} looks right"
    )


def encoding_label(encoding: str) -> str:
    return encoding.removesuffix("-sig").upper()
