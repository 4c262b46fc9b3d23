"""Temporary storage that lets a stream be read more than once in constant memory."""

from __future__ import annotations

import tempfile
from collections.abc import Callable, Iterable, Iterator
from typing import BinaryIO, Final, Self

from msgspec import msgpack

_BLOCK_ITEMS: Final = 1000
_BLOCK_BYTES: Final = 1024 * 1024
_SIZE_BYTES: Final = 8


def in_blocks[T](items: Iterable[T], size_of: Callable[[T], int]) -> Iterator[list[T]]:
    """Group items into lists of bounded length and size."""
    block, size = [], 0
    for item in items:
        block.append(item)
        size += size_of(item)
        if len(block) == _BLOCK_ITEMS or size > _BLOCK_BYTES:
            yield block
            block, size = [], 0
    if block:
        yield block


class Spool[T]:
    """Lists of values that MessagePack can hold. All appends must precede the first iteration.

    They are in an anonymous file in `TMPDIR`, which the system removes even after a crash.
    """

    def __init__(self, file: BinaryIO | None = None) -> None:
        self.file = file or tempfile.TemporaryFile()  # noqa: SIM115 -- `__exit__` closes it
        self.count = 0

    def append(self, block: list[T]) -> None:
        data = msgpack.encode(block)
        self.file.write(len(data).to_bytes(_SIZE_BYTES) + data)
        self.count += len(block)

    def blocks(self) -> Iterator[list[T]]:
        offset = self.file.seek(0)
        while size := int.from_bytes(self.file.read(_SIZE_BYTES)):
            yield msgpack.decode(self.file.read(size))
            offset += _SIZE_BYTES + size
            self.file.seek(offset)  # another iterator may have moved the file position

    def __iter__(self) -> Iterator[T]:
        return (item for block in self.blocks() for item in block)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_exception: object) -> None:
        self.file.close()
