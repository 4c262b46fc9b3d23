"""Text as people save it: with a byte-order mark, in UTF-16, or in a code page of old.

What is neither marked nor UTF-8 can be UTF-16, which shows by its zeros; a code page cannot be told
from another one, so it has to be named.
"""

from __future__ import annotations

import codecs
import io
from typing import Final, TextIO

_MARKS: Final = (
    (codecs.BOM_UTF8, "utf-8-sig"),
    (codecs.BOM_UTF32_LE, "utf-32"),
    (codecs.BOM_UTF32_BE, "utf-32"),
    (codecs.BOM_UTF16_LE, "utf-16"),
    (codecs.BOM_UTF16_BE, "utf-16"),
)
_LOOK_BYTES: Final = 4096


def open_text(source: io.BufferedReader, encoding: str | None = None) -> TextIO:
    """Read a file's bytes as text; a ValueError later on where they are in no such encoding."""
    start = source.peek(_LOOK_BYTES)[:_LOOK_BYTES]
    return io.TextIOWrapper(source, encoding or _encoding_of(start), newline="")


def _encoding_of(start: bytes) -> str:
    for mark, name in _MARKS:
        if start.startswith(mark):
            return name
    # Latin letters, digits and separators have a zero for their other byte.
    if len(start) >= 2 and start[1::2].count(0) * 2 > len(start) // 2:
        return "utf-16-le"
    if len(start) >= 2 and start[::2].count(0) * 2 > len(start) // 2:
        return "utf-16-be"
    return "utf-8"


def why_not(error: UnicodeDecodeError) -> str:
    """Say what a file is that is not in the encoding it was read in."""
    byte = error.object[error.start]
    return (
        f"byte 0x{byte:02x} is no {error.encoding}: give the file's encoding, "
        "for example --encoding cp1252"
    )
