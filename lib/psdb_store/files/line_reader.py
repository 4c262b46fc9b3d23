"""Reading the lines of records from a data file, given their directory entries.

An entry has 64 bits: 40 for the line's offset, one that marks a document in the exact form, and 23
of the line's checksum. Those show whether the file is still the one that the entry was made for.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Iterable
from functools import reduce
from io import BytesIO
from itertools import accumulate, repeat
from operator import itemgetter, mul, ne, or_, xor
from typing import Final

from psdb_base.encoding.extjson import EXACT
from psdb_store.errors import StorageDamagedError, unreadable
from psdb_store.log.lines import PREFIX_BYTES, valid_checksums
from psdb_world.ports import DiskFile

IS_EXACT: Final = 1 << 23
OFFSET_SHIFT: Final = 24
_TAG_MASK: Final = IS_EXACT - 1
_TAG: Final = slice(8, 14)
_INITIAL: Final = itemgetter(PREFIX_BYTES + 1)
_DELETION_INITIAL: Final = ord("g")
"""After its checksum, a line has the field `gone` or `rid`."""
_EXACT_MARK: Final = b',"o":{"%b"' % EXACT.encode()
_HEAD_BYTES: Final = PREFIX_BYTES + len('"rid":') + 20 + len(_EXACT_MARK)
_GAP_BYTES: Final = 16 * 1024
"""Lines closer together than this are fetched by one read."""
_PIECE_BYTES: Final = 120 * 1024
"""A read stays in the processor's cache, and below the size for which `malloc` maps new memory."""


def entries_from(
    offsets: Iterable[int], are_exact: Iterable[bool], checksums: Iterable[int]
) -> list[int]:
    return [
        at << OFFSET_SHIFT | (checksum & _TAG_MASK | IS_EXACT if is_exact else checksum & _TAG_MASK)
        for at, is_exact, checksum in zip(offsets, are_exact, checksums, strict=False)
    ]


def tag_of(entry: int) -> int:
    """Return the part of an entry that comes from its line's checksum."""
    return entry & _TAG_MASK


def tag_of_line(line: bytes) -> int:
    """Return that part for the checksum that a line states. Raises ValueError if it has none."""
    return tag_of(int(line[_TAG], 16))


def entries_of(lines: list[bytes], offset: int, checksums: list[int] | None = None) -> list[int]:
    """Return the entries of consecutive lines. The entry of a deletion is 0."""
    entries = entries_from(
        accumulate(map(len, lines), initial=offset),
        [line.find(_EXACT_MARK, PREFIX_BYTES, _HEAD_BYTES) > 0 for line in lines],
        checksums or [int(line[_TAG], 16) for line in lines],
    )
    if _DELETION_INITIAL in (initials := bytes(map(_INITIAL, lines))):
        return list(map(mul, entries, map(ne, initials, repeat(_DELETION_INITIAL))))
    return entries


def moved_entries(entries: list[int], lines: list[bytes], offset: int) -> list[int]:
    """Return the entries that lines have once they are copied, consecutively, to an offset."""
    offsets, kept = accumulate(map(len, lines), initial=offset), IS_EXACT | _TAG_MASK
    return [at << OFFSET_SHIFT | entry & kept for entry, at in zip(entries, offsets, strict=False)]


def entries_before(entries: list[int], offset: int) -> list[int]:
    """Return the entries of the lines that start before an offset, sorted."""
    return sorted(entry for entry in entries if 0 < entry < offset << OFFSET_SHIFT)


def _piece_end(entries: list[int], start: int) -> int:
    """Return the end of the run of sorted entries that is read together with the one at `start`."""
    gap = _GAP_BYTES << OFFSET_SHIFT
    if start + 1 == len(entries) or entries[start + 1] - entries[start] >= gap:
        return start + 1
    end = bisect_left(entries, entries[start] + (_PIECE_BYTES << OFFSET_SHIFT), start + 1)
    if entries[end - 1] - entries[start] < gap * (end - start) // 4:
        return end
    return next((at for at in range(start + 1, end) if entries[at] - entries[at - 1] >= gap), end)


class LineReader:
    """Reads verified lines. It adapts the size of its reads to their length."""

    def __init__(self) -> None:
        self._typical_bytes = 512

    def read(self, file: DiskFile, path: str, entries: list[int], start: int) -> list[bytes]:
        """Return the lines of sorted entries from `start` on: one at least, and about one block.

        Raises StorageDamagedError, or FileStreamFailed (39) if the file cannot be read.
        """
        lines, end, size = list[bytes](), start, 0
        try:
            while end < len(entries) and 2 * size <= _PIECE_BYTES:
                piece = self._lines(file, entries[end : (end := _piece_end(entries, end))])
                size += sum(map(len, piece))
                lines += piece
            if not _are_listed(lines, entries[start:end]):
                raise _damage(file, path, lines, entries[start:end])
        except OSError as error:
            raise unreadable(path, error) from error
        self._typical_bytes = (3 * self._typical_bytes + size // len(lines)) // 4 + 16
        return lines

    def _lines(self, file: DiskFile, entries: list[int]) -> list[bytes]:
        first, step = entries[0] >> OFFSET_SHIFT, max(4096, self._typical_bytes)
        last = (entries[-1] >> OFFSET_SHIFT) - first
        block = file.read_at(first, last + 2 * self._typical_bytes)
        while not (end := block.find(b"\n", last) + 1):
            if not (more := file.read_at(first + len(block), step)):
                more = b" " * last + b"\n"  # the line fails its checksum
            block, step = block + more, 2 * step
        if not last:
            return [block[:end]]
        stream = BytesIO(block)  # its search for newlines is several times as fast as `split`
        places = [(entry >> OFFSET_SHIFT) - first for entry in entries]
        return [stream.readline() for _ in map(stream.seek, places)]


def _are_listed(lines: list[bytes], entries: list[int]) -> bool:
    sums = valid_checksums(lines)
    return sums is not None and not reduce(or_, map(xor, sums, entries)) & _TAG_MASK


def _damage(
    file: DiskFile, path: str, lines: list[bytes], entries: list[int]
) -> StorageDamagedError:
    """Return the error that names the first wrong line."""
    line, offset = next(
        (line, entry >> OFFSET_SHIFT)
        for line, entry in zip(lines, entries, strict=True)
        if not _are_listed([line], [entry])
    )
    number = 1
    for start in range(0, offset, _PIECE_BYTES):
        number += file.read_at(start, min(_PIECE_BYTES, offset - start)).count(b"\n")
    if valid_checksums([line]):
        return StorageDamagedError(path, number, "the line is not the one that was saved here")
    return StorageDamagedError(path, number, "the line is damaged (checksum)")
