"""Reading the lines of records from a data file, given their directory entries.

An entry has 64 bits: 40 for the line's offset, one that marks a document in the exact form, and 23
of the line's checksum. Those show whether the file is still the one that the entry was made for.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Iterator
from functools import reduce
from itertools import accumulate
from operator import or_, xor
from typing import Final

from psdb_base.encoding.extjson import EXACT
from psdb_store.errors import StorageDamagedError, unreadable
from psdb_store.log.lines import PREFIX_BYTES, has_valid_checksum, valid_checksums
from psdb_world.ports import DiskFile

IS_EXACT: Final = 1 << 23
_OFFSET_SHIFT: Final = 24
_TAG_MASK: Final = IS_EXACT - 1
_TAG: Final = slice(8, 14)
_EXACT_MARK: Final = b',"o":{"%b"' % EXACT.encode()
_HEAD_BYTES: Final = PREFIX_BYTES + len('"rid":') + 20 + len(_EXACT_MARK)
_GAP_BYTES: Final = 16 * 1024
"""Lines closer together than this are fetched by one read."""
_PIECE_BYTES: Final = 120 * 1024
"""A read stays in the processor's cache, and below the size for which `malloc` maps new memory."""


def entries_of(lines: list[bytes], offset: int, *, newline_bytes: int = 0) -> list[int]:
    """Return the entries of consecutive lines, which may lack their newlines."""
    offsets = accumulate([len(line) + newline_bytes for line in lines], initial=offset)
    return [
        at << _OFFSET_SHIFT
        | IS_EXACT * (_EXACT_MARK in line[:_HEAD_BYTES])
        | int(line[_TAG], 16) & _TAG_MASK
        for at, line in zip(offsets, lines, strict=False)
    ]


def pieces(entries: list[int]) -> Iterator[slice]:
    """Divide sorted entries into runs that are read together."""
    gap, piece, start = _GAP_BYTES << _OFFSET_SHIFT, _PIECE_BYTES << _OFFSET_SHIFT, 0
    while start < len(entries):
        end = bisect_left(entries, entries[start] + piece, start + 1)
        if entries[end - 1] - entries[start] >= gap * (end - start) // 4:  # they may be far apart
            end = next(
                (at for at in range(start + 1, end) if entries[at] - entries[at - 1] >= gap), end
            )
        yield slice(start, end)
        start = end


class LineReader:
    """Reads verified lines. It adapts the size of its reads to their length."""

    def __init__(self) -> None:
        self._typical_bytes = 512

    def read(self, file: DiskFile, path: str, entries: list[int]) -> list[bytes]:
        """Return the lines of one of `pieces`, without their newlines.

        Raises StorageDamagedError, or FileStreamFailed (39) if the file cannot be read.
        """
        try:
            lines = self._lines(file, [entry >> _OFFSET_SHIFT for entry in entries])
            if not _are_listed(lines, entries):
                raise _damage(file, path, lines, entries)
        except OSError as error:
            raise unreadable(path, error) from error
        return lines

    def _lines(self, file: DiskFile, offsets: list[int]) -> list[bytes]:
        first, step = offsets[0], max(4096, self._typical_bytes)
        last = offsets[-1] - first
        block = file.read_at(first, last + 2 * self._typical_bytes)
        while (end := block.find(b"\n", last)) < 0:
            if not (more := file.read_at(first + len(block), step)):
                block = block.ljust(last) + b"\n"  # the line fails its checksum
            block, step = block + more, 2 * step
        self._typical_bytes = (7 * self._typical_bytes + end - last) // 8 + 8
        if last < 2 * self._typical_bytes * len(offsets):
            lines = block[:end].split(b"\n")
            if len(lines) == len(offsets):
                return lines
        return [block[at - first : block.find(b"\n", at - first)] for at in offsets]


def _are_listed(lines: list[bytes], entries: list[int]) -> bool:
    sums = valid_checksums(lines)
    return sums is not None and not reduce(or_, map(xor, sums, entries)) & _TAG_MASK


def _damage(
    file: DiskFile, path: str, lines: list[bytes], entries: list[int]
) -> StorageDamagedError:
    """Return the error that names the first wrong line."""
    line, offset = next(
        (line, entry >> _OFFSET_SHIFT)
        for line, entry in zip(lines, entries, strict=True)
        if not _are_listed([line], [entry])
    )
    number = 1
    for start in range(0, offset, _PIECE_BYTES):
        number += file.read_at(start, min(_PIECE_BYTES, offset - start)).count(b"\n")
    if has_valid_checksum(line):
        return StorageDamagedError(path, number, "the line is not the one that was saved here")
    return StorageDamagedError(path, number, "the line is damaged (checksum)")
