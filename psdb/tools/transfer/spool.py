"""Temporary storage that lets a stream be read more than once in constant memory."""

from __future__ import annotations

import struct
import tempfile
from collections.abc import Iterator
from typing import BinaryIO, Final, Self

_RECORD_HEADER: Final = struct.Struct("<QQ")


def temporary_file() -> BinaryIO:
    """Return an anonymous file in `TMPDIR`, which the system removes even after a crash."""
    return tempfile.TemporaryFile()


class DocumentSpool:
    """BSON documents with their line numbers. All appends must precede the first iteration."""

    def __init__(self) -> None:
        self._file = temporary_file()
        self.count = 0

    def append(self, line: int, raw: bytes) -> None:
        self._file.write(_RECORD_HEADER.pack(line, len(raw)) + raw)
        self.count += 1

    def __iter__(self) -> Iterator[tuple[int, bytes]]:
        offset = 0
        for _ in range(self.count):
            self._file.seek(offset)  # another iterator may have moved the file position
            line, size = _RECORD_HEADER.unpack(self._file.read(_RECORD_HEADER.size))
            offset += _RECORD_HEADER.size + size
            yield line, self._file.read(size)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_exception: object) -> None:
        self._file.close()
