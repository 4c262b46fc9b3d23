"""BSON arrays of encoded documents, such as the batch of a reply.

A batch may take 16 MiB. It is therefore passed on in pieces, and copied once, into its message.
"""

from __future__ import annotations

from collections.abc import Sequence
from io import BytesIO
from typing import Final

from psdb_base.scheduling.pausing import BYTES_PER_STEP, LARGE_BYTES, pace

_HEADERS: Final = [b"\x03%d\0" % position for position in range(1024)]
_COPIED_PER_STEP: Final = 16 * BYTES_PER_STEP


class LongArray:
    """A piece that stands for an array which takes too long to assemble without a pause."""

    def __init__(self, raws: list[bytes], size: int) -> None:
        self._raws, self._size = raws, size

    def __len__(self) -> int:
        return self._size

    def write_to(self, out: BytesIO) -> None:
        raws = self._raws
        step = max(1, min(len(_HEADERS), LARGE_BYTES * len(raws) // self._size))
        out.write(self._size.to_bytes(4, "little"))
        for first in range(0, len(raws), step):
            before, some = out.tell(), raws[first : first + step]
            headers = b"\x03%d\0 " * len(some) % tuple(range(first, first + len(some)))
            out.writelines(_interleaved(headers.split(), some))
            pace((out.tell() - before) // _COPIED_PER_STEP + len(some) // 4)
        out.write(b"\0")


type Piece = bytes | LongArray


def array_pieces(raws: list[bytes]) -> tuple[int, list[Piece]]:
    """Return the size and the pieces of an array of encoded documents."""
    count = len(raws)
    # An element has a type, a key and a NUL. A key has one more digit for each power of ten.
    size, power = 5 + 3 * count + sum(map(len, raws)), 10
    while power < count:
        size, power = size + count - power, power * 10
    if count > len(_HEADERS) or size > LARGE_BYTES:
        return size, [LongArray(raws, size)]
    return size, [size.to_bytes(4, "little"), *_interleaved(_HEADERS[:count], raws), b"\0"]


def array_of(raws: list[bytes]) -> bytes:
    """Build a complete BSON array from encoded documents."""
    return joined(array_pieces(raws)[1])


def joined(pieces: Sequence[Piece]) -> bytes:
    """Concatenate pieces."""
    try:
        return b"".join(pieces)  # type: ignore[arg-type]
    except TypeError:  # there is a long array
        return paced_join(pieces)


def paced_join(pieces: Sequence[Piece | bytearray | memoryview]) -> bytes:
    """Concatenate pieces, with a pause point after each."""
    out = BytesIO(bytes(sum(map(len, pieces))))  # it neither grows, nor is copied at the end
    for piece in pieces:
        if isinstance(piece, LongArray):
            piece.write_to(out)
        else:
            pace(out.write(piece) // _COPIED_PER_STEP)
    return out.getvalue()


def _interleaved(headers: list[bytes], raws: list[bytes]) -> list[bytes]:
    parts = headers * 2
    parts[::2], parts[1::2] = headers, raws
    return parts
