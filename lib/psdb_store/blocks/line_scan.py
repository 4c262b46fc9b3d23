"""Sequential reading of a data file from any offset, in slices of verified lines."""

from __future__ import annotations

import errno
from contextlib import closing
from functools import partial
from io import BytesIO
from itertools import compress
from typing import Final

from msgspec import Struct

from psdb_base.scheduling.pausing import hosted_for_all, pausable
from psdb_store.errors import StorageDamagedError, unreadable
from psdb_store.files.data_file import BLOCK_BYTES, THREAD, DataFile, check_exists, verify
from psdb_store.files.file_writer import FileSpace, file_fields
from psdb_store.files.line_reader import entries_of
from psdb_store.log.lines import valid_checksums
from psdb_store.records.record_cache import raws_of_lines
from psdb_world.ports import Disk

_READ_BYTES: Final = 120 * 1024


class Lines(Struct, frozen=True):
    """Consecutive lines of records, without the header and the deletions.

    Attributes:
        entries: Their directory entries.
        end: The offset at which the scan continues.
    """

    texts: list[bytes]
    entries: list[int]
    end: int


async def read_lines(space: FileSpace, data: DataFile, start: int, end: int) -> Lines:
    """Return the first lines that begin at `start` or later. A line must end at `end`.

    No checkpoint may change the file meanwhile. Raises like `verify_file`.
    """
    # The byte before `start` shows whether a line begins there.
    path, offset = f"{space.dbpath}/{data.path}", max(0, start - 1)
    try:
        texts = await space.disk.submit(THREAD, partial(_read, space.disk, path, offset, end))
    except OSError, StorageDamagedError:
        texts = []
    whole = texts[1:] if start else texts
    checksums = valid_checksums(whole) if whole else []
    if not texts or checksums is None:
        await verify_file(space, data)  # raises with the line
        raise unreadable(path, OSError(errno.EAGAIN, "two reads gave different results"))
    entries = entries_of(texts[1:], offset + len(texts[0]), checksums if start else checksums[1:])
    end = offset + sum(map(len, texts))
    return Lines(list(compress(texts[1:], entries)), list(filter(None, entries)), end)


def _read(disk: Disk, path: str, offset: int, end: int) -> list[bytes]:
    """Return the rest of the line at an offset and the next whole lines; none if they are cut."""
    check_exists(disk, path)
    text = b""
    with closing(disk.open(path)) as file:
        while text.find(b"\n") == text.rfind(b"\n") and (left := end - offset - len(text)):
            if not (more := file.read_at(end - left, min(max(_READ_BYTES, len(text)), left))):
                return []
            text += more
    lines = BytesIO(text).readlines()
    if text.endswith(b"\n"):
        return lines
    return lines[:-1] if offset + len(text) < end else []


async def verify_file(space: FileSpace, data: DataFile) -> None:
    """Verify a whole data file against its digest, and report any damage.

    Raises StorageDamagedError, or FileStreamFailed (39) if the file cannot be read.
    """
    path, damage = f"{space.dbpath}/{data.path}", space.record_cache.damage
    try:
        await verify(space.disk, path, file_fields(data), BLOCK_BYTES)
    except StorageDamagedError as error:
        damage.report(path, error)
        raise
    except OSError as error:
        if error.errno == errno.EIO:  # a bad sector
            damage.report(path, StorageDamagedError(path, 0, "unreadable"))
        raise unreadable(path, error) from error


async def converted(texts: list[bytes]) -> list[bytes]:
    """Return the BSON of lines, pausing within long ones."""

    @pausable
    async def convert() -> list[bytes]:
        return raws_of_lines(texts)

    return await hosted_for_all(convert()) if texts else []
