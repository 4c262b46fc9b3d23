"""The spool: storage for large messages that are arriving, waiting to run, or being sent.

A client decides how long such a message stays, so any fixed amount of memory could be taken by slow
clients. Beyond its limit, the spool therefore moves the oldest messages to temporary files, as a
buffering proxy does. These files are never synced, and are written on the event loop in small
pieces or with one copy into the page cache.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Callable
from contextlib import suppress
from typing import Final

from psdb_base.encoding.document_arrays import paced_join
from psdb_base.scheduling.pausing import pausable
from psdb_world.ports import Disk, DiskFile

_COALESCED_BYTES: Final = 4096


class Buffer:
    """The bytes of one message: its start may be in a file, and the rest is in memory.

    Attributes:
        size: The bytes that have been appended and not yet taken.
        since: The time of the event loop at which the transfer began.
        abandon: Ends the transfer, if that is the only way to free the memory.
    """

    def __init__(self, spool: Spool, abandon: Callable[[], None] | None = None) -> None:
        self.size = 0
        self.since = asyncio.get_running_loop().time()
        self.abandon = abandon
        self._spool = spool
        self._chunks: deque[bytes | bytearray | memoryview] = deque()
        self._file: DiskFile | None = None
        self._file_start = self._file_end = 0

    def append(self, data: bytes | memoryview) -> None:
        chunks = self._chunks
        if len(data) >= _COALESCED_BYTES:
            chunks.append(data)
        elif chunks and type(last := chunks[-1]) is bytearray:
            last += data
        else:
            chunks.append(bytearray(data))
        self.size += len(data)
        self._spool.charge(self, len(data))

    @pausable
    def read(self) -> bytes:
        """Return all the bytes, and keep them. Raises OSError."""
        stored = [] if self._file is None else [self._file.read_at(0, self._file_end)]
        return paced_join([*stored, *self._chunks])

    def take(self, size_max: int) -> bytes:
        """Remove and return the next bytes. Only `close` frees their space. Raises OSError."""
        if self._file is not None and (stored := self._file_end - self._file_start):
            piece = self._file.read_at(self._file_start, min(size_max, stored))
            self._file_start += len(piece)
        else:
            chunk = memoryview(self._chunks.popleft())
            piece = bytes(chunk[:size_max])  # a view would keep the whole message in memory
            if rest := chunk[size_max:]:
                self._chunks.appendleft(rest)
        self.size -= len(piece)
        return piece

    def spill(self) -> None:
        """Move the bytes that are in memory to the file. After an OSError, the rest stays there."""
        if self._file is None:
            self._file = self._spool.disk.open_temporary()
        if self._file.size() != self._file_end:
            self._file.truncate(self._file_end)  # an earlier write has failed halfway
        while self._chunks:
            self._file.write(self._chunks[0])  # type: ignore[arg-type]
            written = len(self._chunks.popleft())
            self._file_end += written
            self._spool.file_bytes += written

    def close(self) -> None:
        """Discard the bytes, and free their memory and their file."""
        self._chunks.clear()
        self._spool.discharge(self)
        self._spool.file_bytes -= self._file_end
        self.size = self._file_start = self._file_end = 0
        file, self._file, self.abandon = self._file, None, None
        if file is not None:
            with suppress(OSError):
                file.close()


class Spool:
    """The buffers of one server.

    Args:
        bytes_max: The memory beyond which buffers move to files.
        abandon_bytes: The memory beyond which the oldest transfers are abandoned. It is reached
            only if no file can be written.
    """

    def __init__(self, disk: Disk, bytes_max: int, abandon_bytes: int) -> None:
        self.disk = disk
        self.bytes_max = bytes_max
        self.memory_bytes = self.file_bytes = 0
        self._abandon_bytes = abandon_bytes
        self._resident: dict[Buffer, int] = {}  # oldest first

    def file_bytes_max(self) -> int:
        """Return the limit on the files. They leave half of the free space, as data may need it."""
        return (self.disk.temporary_space() + self.file_bytes) // 2

    def charge(self, buffer: Buffer, size: int) -> None:
        """Count a buffer's new bytes, and make room for them."""
        self._resident[buffer] = self._resident.get(buffer, 0) + size
        self.memory_bytes += size
        with suppress(OSError):
            while self.memory_bytes > self.bytes_max:
                oldest, resident = next(iter(self._resident.items()))
                if self.file_bytes + resident > self.file_bytes_max():
                    break
                oldest.spill()
                self.discharge(oldest)
        while self.memory_bytes > self._abandon_bytes:
            if (
                abandon := next((one.abandon for one in self._resident if one.abandon), None)
            ) is None:
                break
            abandon()

    def discharge(self, buffer: Buffer) -> None:
        self.memory_bytes -= self._resident.pop(buffer, 0)
