"""Scans the records of an .xls file for its expanded size. The format is [MS-XLS], or BIFF8."""

from __future__ import annotations

import struct
from collections.abc import Iterator
from typing import BinaryIO, Final

from psdb.tools.transfer.workbooks.limits import Extent
from psdb_base import libraries

_BOUND_SHEET: Final = 0x85
_CONTINUE: Final = 0x3C
_DIMENSIONS: Final = 0x200
_EOF: Final = 0xA
_FILE_PASS: Final = 0x2F
_LABEL_SST: Final = 0xFD
_MUL_RK: Final = 0xBD
_SST: Final = 0xFC
_CELLS: Final = frozenset({0x6, 0xD6, _LABEL_SST, _MUL_RK, 0x203, 0x204, 0x205, 0x27E})


def inspect_xls(file: BinaryIO) -> None:
    """Enforce the limits. The reader loads all sheets at once, so they share one extent.

    Raises OSError, LookupError or struct.error for a damaged file.
    """
    with libraries.olefile.OleFileIO(file) as container:
        names = [name for name in ("Workbook", "Book") if container.exists(name)]
        stream = container.openstream(names[0]).read() if names else b""
    offsets: list[int] = []
    string_records: list[bytes] = []
    last = 0
    for kind, data in _records(stream, 0):
        last = last if kind == _CONTINUE else kind
        if kind == _FILE_PASS:
            return  # the reader rejects an encrypted file
        if kind == _BOUND_SHEET:
            offsets += struct.unpack_from("<I", data)
        elif last == _SST:
            string_records.append(data)
    sizes = list(_string_sizes(string_records))
    extent = Extent()
    for offset in offsets:
        extent.next_sheet()
        for kind, data in _records(stream, offset):
            extent.add_text(len(data))  # several sheets may have the same offset
            if kind == _DIMENSIONS and len(data) == 14:
                _, rows, _, columns = struct.unpack_from("<IIHH", data)
                Extent().add_cell(rows, columns)  # the reader reserves this much
            elif kind in _CELLS:
                row, column = struct.unpack_from("<HH", data)
                extent.add_cell(row + 1, column + (len(data) // 6 - 1 if kind == _MUL_RK else 1))
                if kind == _LABEL_SST:
                    (index,) = struct.unpack_from("<I", data, 6)
                    extent.add_text(sum(sizes[index : index + 1]))


def _records(stream: bytes, offset: int) -> Iterator[tuple[int, bytes]]:
    """Yield the records of the substream that starts at an offset."""
    while offset + 4 <= len(stream):
        kind, size = struct.unpack_from("<HH", stream, offset)
        if kind == _EOF:
            return
        yield kind, stream[offset + 4 : offset + 4 + size]
        offset += 4 + size


def _string_sizes(records: list[bytes]) -> Iterator[int]:
    """Yield the size of each shared string. A string may continue in the next record."""
    number, position = 0, 8
    while number < len(records):
        if position >= len(records[number]):
            number, position = number + 1, position - len(records[number])
            continue
        remaining, flags = struct.unpack_from("<HB", records[number], position)
        layout = "<" + "H" * bool(flags & 8) + "I" * bool(flags & 4)
        extras = struct.unpack_from(layout, records[number], position + 3)
        trailer = (4 * extras[0] if flags & 8 else 0) + (extras[-1] if flags & 4 else 0)
        position += 3 + struct.calcsize(layout)
        size = 0
        while True:
            width = 2 if flags & 1 else 1
            count = min(remaining, (len(records[number]) - position) // width)
            remaining, position = remaining - count, position + count * width
            size += count * width
            if not remaining:
                break
            number, position = number + 1, 1
            flags = records[number][0]  # each continuation states its own character width
        position += trailer
        yield size
