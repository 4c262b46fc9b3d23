"""The unread results of cursors, in temporary files.

Cursors share files, so that their number is not limited by descriptors. Like those of the spool,
the files are never synced, and are used on the event loop in small pieces.
"""

from __future__ import annotations

from collections import deque
from contextlib import suppress
from typing import Final, NamedTuple

from psdb_base.encoding import bson_codec
from psdb_base.errors import Code, MongoError
from psdb_world.ports import Disk, DiskFile

_FILE_BYTES: Final = 128 << 20
_EXTENT_BYTES: Final = 128 << 10


class Extent(NamedTuple):
    """Consecutive documents in a file."""

    file: DiskFile
    offset: int
    size: int


class ResultFiles:
    """The files of one server. Each is closed when its last extent is released."""

    def __init__(self, disk: Disk) -> None:
        self._disk = disk
        self._extents: dict[DiskFile, int] = {}

    def has_room(self) -> bool:
        """Return whether the files take less than half of the space, as data may need the rest."""
        with suppress(OSError):
            return sum(file.size() for file in self._extents) < self._disk.temporary_space()
        return False

    def write(self, data: bytes) -> Extent:
        """Raises OSError."""
        file = next(reversed(self._extents), None)
        if file is None or file.size() >= _FILE_BYTES:
            file = self._disk.open_temporary()
        extent = Extent(file, file.size(), len(data))
        self._extents[file] = self._extents.get(file, 0) + 1
        try:
            file.write(data)
        except OSError:
            self.release(extent)
            raise
        return extent

    def release(self, extent: Extent) -> None:
        self._extents[extent.file] -= 1
        if not self._extents[extent.file]:
            del self._extents[extent.file]
            with suppress(OSError):
                extent.file.close()


class SpilledResults:
    """A queue of the results that one cursor has computed ahead of its client.

    Attributes:
        unwritten: The documents that follow those in the files, because a write has failed.
        error: The error of the query, which follows all documents.
    """

    def __init__(self, files: ResultFiles) -> None:
        self._files = files
        self._extents: deque[Extent] = deque()
        self.unwritten: list[bytes] = []
        self.error: MongoError | None = None

    def __bool__(self) -> bool:
        return bool(self._extents or self.unwritten) or self.error is not None

    def append(self, documents: list[bytes]) -> bool:
        """Add documents, and return whether there is room for more."""
        start = size = 0
        try:
            for end, document in enumerate(documents, 1):
                size += len(document)
                if size >= _EXTENT_BYTES or end == len(documents):
                    self._extents.append(self._files.write(b"".join(documents[start:end])))
                    start, size = end, 0
        except OSError:
            self.unwritten = documents[start:]
            return False
        return self._files.has_room()

    def take(self) -> list[bytes]:
        """Remove and return the next documents, or raise the error of the query."""
        if self._extents:
            extent = self._extents.popleft()
            try:
                return list(bson_codec.split(extent.file.read_at(extent.offset, extent.size)))
            except OSError as error:
                message = f"cannot read the temporary file of the cursor: {error}"
                raise MongoError(Code.INTERNAL_ERROR, message) from error
            finally:
                self._files.release(extent)
        if self.error is not None:
            raise self.error.copy()
        documents, self.unwritten = self.unwritten, []
        return documents

    def close(self) -> None:
        self.unwritten, self.error = [], None
        while self._extents:
            self._files.release(self._extents.pop())
