"""Decoding of the text files that users write: UTF-8, or the Unicode that Windows tools save."""

from __future__ import annotations

from json import detect_encoding
from pathlib import Path

__all__ = ["TextError", "decode", "detect_encoding", "encoding_label", "read_text_file"]


class TextError(ValueError):
    """A file is not Unicode text. The message does not quote it, because it may be a secret."""


def decode(data: bytes) -> str:
    """Decode text in the encoding that its byte order mark names, and without that mark."""
    encoding = detect_encoding(data)
    try:
        return data.decode(encoding)
    except UnicodeDecodeError as error:
        line = error.object.count(b"\n", 0, error.start) + 1
        raise TextError(
            f"line {line} is not valid {encoding_label(encoding)} text; save the file as UTF-8"
        ) from None


def read_text_file(path: str | Path) -> str:
    """Raises OSError or TextError."""
    return decode(Path(path).read_bytes())


def encoding_label(encoding: str) -> str:
    return encoding.removesuffix("-sig").upper()
