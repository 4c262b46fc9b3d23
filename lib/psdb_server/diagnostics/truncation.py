"""The abbreviated form in which `currentOp` and the profiler show a large command."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any, Final

from psdb_base.documents.values import Document
from psdb_base.encoding import bson_codec
from psdb_query.describe import text_of

_SHOWN_CHARACTERS: Final = 150
"""How much of a long string or binary value is shown."""


def truncated(command: Document, bytes_max: int) -> Document:
    """Return a command, or the start of its text and its comment if it exceeds a size."""
    if len(bson_codec.encode(command)) <= bytes_max:
        return command
    text = bytearray()
    for piece in _pieces(command):
        text += piece.encode()
        if len(text) > bytes_max:
            text[bytes_max - 3 :] = b"..."
            break
    shown: Document = {"$truncated": text.decode(errors="ignore")}
    if "comment" in command and len(bson_codec.encode({"": command["comment"]})) <= bytes_max:
        shown["comment"] = command["comment"]
    return shown


def _pieces(value: Any) -> Iterator[str]:
    """Yield the text of a value lazily, because only its start is needed."""
    if type(value) is dict and value:
        for at, (name, item) in enumerate(value.items()):
            yield f"{',' if at else '{'} {name}: "
            yield from _pieces(item)
        yield " }"
    elif type(value) is list and value:
        for at, item in enumerate(value):
            yield ", " if at else "[ "
            yield from _pieces(item)
        yield " ]"
    elif isinstance(value, str | bytes) and len(value) > _SHOWN_CHARACTERS:
        text = text_of(value[:_SHOWN_CHARACTERS])
        yield f"{text[:-1]}...{text[-1]}"
    else:
        yield text_of(value)
