"""Fragmentation of Raft messages that are too large for one frame.

The log lines of a message are in its last field, `e`, separated by newlines. They may be hundreds
of megabytes long, so neither side copies more than one fragment of them at a time.
"""

from __future__ import annotations

import re
import struct
from collections.abc import Iterator
from io import BytesIO
from typing import Final

from psdb_base.documents.values import Document
from psdb_base.encoding.bson_codec import decode, encode, with_size

FRAME_BYTES_MAX: Final = 8 * 1024 * 1024
"""The maximum size of a message between members. Larger messages are fragmented."""
FRAGMENT_BYTES: Final = FRAME_BYTES_MAX - 64 * 1024
_INT32: Final = struct.Struct("<i")
_LINES_FIELD: Final = re.compile(rb"\x05e\0(?=(....)\0)", re.DOTALL)


class Lines(list[bytes]):
    """The field `e` of a reassembled message, which is already split."""


def with_binary(document: Document, name: str, data: list[bytes]) -> list[bytes]:
    """Encode a document with an additional binary field. The data and the result are in parts."""
    head, size = encode(document), sum(map(len, data))
    mark = b"\x05%b\0%b\0" % (name.encode(), _INT32.pack(size))
    return [_INT32.pack(len(head) + len(mark) + size) + head[4:-1] + mark, *data, b"\0"]


def with_lines(document: Document, lines: list[bytes]) -> list[bytes]:
    """Encode a message with its log lines, in parts."""
    parts = [b"\n"] * (2 * len(lines) - 1)
    parts[::2] = lines
    return with_binary(document, "e", parts)


def fragments(number: int, parts: list[bytes]) -> Iterator[bytes]:
    """Yield the `_replSetPart` commands that carry a message."""
    total = sum(map(len, parts))
    for at, data in enumerate(_regrouped(parts)):
        head = {"_replSetPart": number, "offset": at * FRAGMENT_BYTES, "total": total}
        yield b"".join(with_binary({**head, "$db": "admin"}, "data", data))


def _regrouped(parts: list[bytes]) -> Iterator[list[bytes]]:
    """Split and group the parts, so that each group but the last has `FRAGMENT_BYTES`."""
    group: list[bytes] = []
    room = FRAGMENT_BYTES
    for part in parts:
        start = 0
        while start < len(part):
            group.append(piece := part[start : start + room])
            start, room = start + len(piece), room - len(piece)
            if not room:
                yield group
                group, room = [], FRAGMENT_BYTES
    if group:
        yield group


class Reassembler:
    """Reassembles the fragmented messages of one connection."""

    def __init__(self) -> None:
        self._number = self._size = 0
        self._head: Document | None = None
        self._lines: list[BytesIO] = []

    def take(self, number: int, offset: int, total: int, data: bytes) -> Document | None:
        """Add a fragment, and return the message once complete. A gap discards the message."""
        start = 0
        if offset == 0:
            self._number, self._size, self._lines = number, 0, [BytesIO()]
            self._head, start = _head_of(data, total)
        if number != self._number or offset != self._size or not self._lines:
            self._lines = []
            return None
        self._size += len(data)
        is_last = self._size >= total
        if self._head is None:
            self._lines[0].write(data)
        else:
            first, *others = data[start : len(data) - is_last].split(b"\n")
            self._lines[-1].write(first)
            for piece in others:
                self._lines.append(line := BytesIO())
                line.write(piece)
        if not is_last:
            return None
        lines, self._lines = [line.getvalue() for line in self._lines], []
        return decode(lines[0]) if self._head is None else {**self._head, "e": Lines(lines)}


def _head_of(first: bytes, total: int) -> tuple[Document | None, int]:
    """Return the fields before `e` and the offset of its data, or None if `e` is not the last."""
    for found in _LINES_FIELD.finditer(first):
        start = found.end() + 5
        if start + _INT32.unpack(found[1])[0] + 1 == total:
            return decode(with_size(first[4 : found.start()] + b"\0")), start
    return None, 0
