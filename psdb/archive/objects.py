"""The content of a stored object: one Zstandard frame with a checksum, which holds records.

A record is a line of JSON, followed by the bytes of the pieces that it lists. An object of the
journal has one record, and a merged one those of all that it replaces.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from typing import Final

import msgspec
from msgspec import Struct

from psdb.archive.stores import Store
from psdb.terminal.errors import CommandError
from psdb_base import libraries
from psdb_store.errors import newer_format
from psdb_store.log.history import position_at
from psdb_store.log.segments import Position

FORMAT: Final = 1
_LEVEL: Final = 3


class Piece(Struct, omit_defaults=True):
    """Bytes to append to a file of a full backup, or entries that follow `before` in a log.

    Attributes:
        path: The file, or the name of the member.
    """

    path: str
    size: int
    before: Position | None = None


class Header(Struct, omit_defaults=True):
    """The first line of a record.

    Attributes:
        owner, number: Its series or its full backup, and its place in that.
        time: In the journal, the cluster time up to which all logs are stored with this record.
        wall: The latest wall time among those entries.
    """

    format: int
    owner: str
    number: int
    pieces: list[Piece]
    time: int = 0
    wall: int = 0


class Record(Struct):
    header: Header
    data: list[bytes]

    @property
    def size(self) -> int:
        return sum(map(len, self.data))

    def __iter__(self) -> Iterator[tuple[Piece, bytes]]:
        return zip(self.header.pieces, self.data, strict=True)

    def ends(self) -> dict[str, Position]:
        """Return the position of each log after this record."""
        return {
            piece.path: position_at(data[data.rfind(b"\n", 0, -1) + 1 : -1])
            if data or piece.before is None
            else piece.before
            for piece, data in self
        }


class DamagedError(CommandError):
    """An object is not what was stored under its name."""


def encode(records: Iterable[Record]) -> bytes:
    parts = (
        part for one in records for part in (msgspec.json.encode(one.header), b"\n", *one.data)
    )
    compressor = libraries.zstandard.ZstdCompressor(level=_LEVEL, write_checksum=True)
    return compressor.compress(b"".join(parts))


def read(store: Store, history: str, name: str, owner: str, numbers: range) -> list[Record]:
    """Return the records of an object. Raises DamagedError, or like `Store.get`."""
    stored, where = store.get(history, name), f"{store.name}/{history}/{name}"
    records, start = [], 0
    try:
        data = libraries.zstandard.ZstdDecompressor().decompress(stored, allow_extra_data=False)
        while start < len(data):
            end = data.index(b"\n", start) + 1
            header = msgspec.json.decode(data[start:end], type=Header)
            if header.format != FORMAT:
                raise newer_format(where, header.format, FORMAT)
            records.append(record := Record(header, []))
            for piece in header.pieces:
                record.data.append(data[end : (end := end + piece.size)])
            start = end
    except (libraries.zstandard.ZstdError, msgspec.DecodeError, ValueError) as error:
        raise DamagedError(f"{where} is damaged ({error})") from None
    if [(one.header.owner, one.header.number) for one in records] != [(owner, n) for n in numbers]:
        raise DamagedError(f"{where} has the content of another object")
    return records
