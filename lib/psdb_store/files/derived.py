"""Derived files: data that can be rebuilt from the data files, kept under `derived/`.

A derived file is written once, and is never trusted. It is not flushed, and may be deleted at any
time. Its reader states the identity that it expects, and every read verifies a checksum, so a file
that is missing, torn, damaged or meant for something else raises `DerivedFileError`. The remedy is
always to rebuild it.

| Bytes | Content |
|---|---|
| 16 | `MAGIC`, which includes the version of this layout |
| 8, 8 | The size and the XXH3 checksum of the table, little-endian |
| | The table, in MessagePack: the identity, the header, and each page's size and checksum |
| | The pages |

All functions block. Run the long ones on `THREAD`, which also keeps them in order.
"""

from __future__ import annotations

import posixpath
import re
import struct
import weakref
from collections.abc import Container, Sequence
from contextlib import closing, suppress
from itertools import accumulate
from typing import Final

from msgspec import DecodeError, Struct, msgpack
from xxhash import xxh3_64_intdigest

from psdb_store.files.free_space import check_room
from psdb_world.ports import Disk, DiskFile

DIRECTORY: Final = "derived"
THREAD: Final = "derived"
MAGIC: Final = b"psdb derived 1\r\n"
_PREAMBLE: Final = struct.Struct("<16sQQ")
_OWN_NAME: Final = re.compile(
    r"([0-9]+(\.blocks|\.offsets)?|[0-9a-f-]{16,}(\.root|\.pages)?|manifest|verification)(\.tmp)?"
)
_WRITE_BYTES: Final = 1024 * 1024


class DerivedFileError(Exception):
    """A derived file cannot be used."""

    def __init__(self, path: str, reason: str) -> None:
        super().__init__(f"{path}: {reason}")


class _Table(Struct, frozen=True, array_like=True):
    identity: str
    header: bytes
    sizes: list[int]
    checksums: list[int]


class DerivedFile:
    """A file whose table has been verified. It holds no descriptor until it is removed.

    Attributes:
        header: The writer's description of the pages.
        checksum: Identifies the whole content, for a reference from another file.
    """

    def __init__(self, disk: Disk, path: str, table: _Table, encoded: bytes) -> None:
        self._disk = disk
        self.path = path
        self.header = table.header
        self.checksum = xxh3_64_intdigest(encoded)
        self._offsets = list(accumulate(table.sizes, initial=_PREAMBLE.size + len(encoded)))
        self._checksums = table.checksums
        self._unlinked: DiskFile | None = None

    @property
    def page_count(self) -> int:
        return len(self._checksums)

    def page(self, number: int) -> bytes:
        """Read a page. Raises DerivedFileError."""
        start, end = self._offsets[number : number + 2]
        try:
            if self._unlinked is not None:
                data = self._unlinked.read_at(start, end - start)
            else:
                data = read_part(self._disk, self.path, start, end - start)
        except OSError as error:
            raise DerivedFileError(self.path, str(error)) from error
        if xxh3_64_intdigest(data) != self._checksums[number]:
            raise DerivedFileError(self.path, f"page {number} is damaged (checksum)")
        return data

    def hold_open(self) -> None:
        """Keep the file readable after its removal, for as long as this object is in use."""
        with suppress(OSError):
            self._unlinked = open_existing(self._disk, self.path)
            weakref.finalize(self, self._unlinked.close)


def open_existing(disk: Disk, path: str) -> DiskFile:
    if not disk.exists(path):  # `open` would create it
        raise FileNotFoundError("the file is missing")
    return disk.open(path)


def read_part(disk: Disk, path: str, offset: int, size_bytes: int) -> bytes:
    """Read bytes of any file without verifying them. Raises OSError."""
    with closing(open_existing(disk, path)) as file:
        return file.read_at(offset, size_bytes)


def write_derived(
    disk: Disk, path: str, identity: str, header: bytes, pages: Sequence[bytes]
) -> DerivedFile:
    """Create or replace a file, and its directory if necessary. Raises OSError."""
    table = _Table(identity, header, list(map(len, pages)), list(map(xxh3_64_intdigest, pages)))
    encoded = msgpack.encode(table)
    disk.make_dirs(posixpath.dirname(path))
    check_room(disk, posixpath.dirname(path), len(encoded) + sum(table.sizes))
    temporary = f"{path}.tmp"
    try:
        with closing(disk.open(temporary)) as file:
            file.truncate(0)
            block = [_PREAMBLE.pack(MAGIC, len(encoded), xxh3_64_intdigest(encoded)), encoded]
            size = 0
            for page in pages:
                if size + len(page) > _WRITE_BYTES:
                    file.write(b"".join(block))
                    block, size = [], 0
                block.append(page)
                size += len(page)
            file.write(b"".join(block))
        disk.rename(temporary, path)
    except OSError:
        remove_derived(disk, temporary)  # a full disk needs the space for the journal
        raise
    return DerivedFile(disk, path, table, encoded)


def open_derived(
    disk: Disk, path: str, identity: str | None, checksum: int | None = None
) -> DerivedFile:
    """Verify a file's table and size, and its identity and checksum if given. Pages are not read.

    Raises DerivedFileError.
    """
    try:
        with closing(open_existing(disk, path)) as file:
            size = file.size()
            preamble = file.read_at(0, _PREAMBLE.size).ljust(_PREAMBLE.size)
            magic, table_size, stated = _PREAMBLE.unpack(preamble)
            if magic != MAGIC or table_size > size:
                raise DerivedFileError(path, "the file is damaged, or has another format")
            encoded = file.read_at(_PREAMBLE.size, table_size)
        if xxh3_64_intdigest(encoded) != stated:
            raise DerivedFileError(path, "the table is damaged (checksum)")
        table = msgpack.decode(encoded, type=_Table)
    except (OSError, DecodeError) as error:
        raise DerivedFileError(path, str(error)) from error
    if identity not in (None, table.identity) or checksum not in (None, stated):
        raise DerivedFileError(path, "the file belongs to other data or to another version")
    if size != _PREAMBLE.size + table_size + sum(table.sizes):
        raise DerivedFileError(path, "the file is incomplete")
    return DerivedFile(disk, path, table, encoded)


def is_own(path: str) -> bool:
    """Return whether the server gives such a name to a derived file or to its directory."""
    return _OWN_NAME.fullmatch(posixpath.basename(path)) is not None


def remove_derived(disk: Disk, path: str) -> None:
    """Remove a file, or a directory of files, as far as possible. What remains only takes space."""
    if not is_own(path):
        return
    try:
        disk.remove(path)  # first, so that a symbolic link is not followed
    except OSError:
        retain_derived(disk, path, ())
        with suppress(OSError):
            disk.remove_dir(path)


def retain_derived(disk: Disk, directory: str, names: Container[str]) -> None:
    """Remove the entries of a directory other than the named ones, like `remove_derived`."""
    with suppress(OSError):
        for name in disk.list(directory):
            if name not in names:
                remove_derived(disk, f"{directory}/{name}")
