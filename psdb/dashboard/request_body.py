"""The body of an HTTP request, of a stated length or in chunks. `http.server` reads neither."""

from __future__ import annotations

import re
from collections.abc import Iterator
from email.message import Message
from io import BufferedIOBase
from typing import Final

from psdb.dashboard.errors import BadRequestError

BLOCK_BYTES: Final = 2**16
_CHUNK_HEADER: Final = re.compile(rb"([0-9a-fA-F]{1,16})[ \t]*(;.*)?\r\n")
_LINE_BYTES_MAX: Final = 1000
_INCOMPLETE: Final = "the request is incomplete; nothing was changed"


class TooLargeError(Exception):
    def __init__(self, limit: int) -> None:
        super().__init__(f"the request is too large; the limit is {limit:,} bytes")


def read_blocks(stream: BufferedIOBase, headers: Message, limit: int) -> Iterator[bytes]:
    """Yield the body. Raises TooLargeError before it reads more than `limit` bytes of it."""
    total = 0
    for size in _part_sizes(stream, headers):
        total += size
        if total > limit:
            raise TooLargeError(limit)
        for start in range(0, size, BLOCK_BYTES):
            wanted = min(BLOCK_BYTES, size - start)
            if len(block := stream.read(wanted)) < wanted:
                raise BadRequestError(_INCOMPLETE)
            yield block


def _part_sizes(stream: BufferedIOBase, headers: Message) -> Iterator[int]:
    """Yield the size of each part. The caller reads a part before it asks for the next."""
    encoding, length = headers.get("Transfer-Encoding"), headers.get("Content-Length")
    if encoding is None:
        if not re.fullmatch("[0-9]{1,30}", length or "0"):
            raise BadRequestError("Content-Length: expected a number of bytes")
        yield int(length or 0)
        return
    if encoding.strip().lower() != "chunked" or length is not None:
        raise BadRequestError("Transfer-Encoding: expected chunked, without a Content-Length")
    size = None
    while size != 0:
        if not (header := _CHUNK_HEADER.fullmatch(stream.readline(_LINE_BYTES_MAX))):
            raise BadRequestError(_INCOMPLETE)
        yield (size := int(header[1], 16))
        if stream.read(2) != b"\r\n":
            raise BadRequestError("a chunk is malformed, or is followed by a trailer")
