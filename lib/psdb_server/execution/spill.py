"""Temporary files for pipeline stages that exceed their memory limit (`allowDiskUse`)."""

from __future__ import annotations

from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from psdb_world.ports import Disk, DiskFile


class Spill:
    """An append-only temporary file with random reads.

    The object owns `file`. A router has no data directory and passes an anonymous file.
    """

    def __init__(self, disk: Disk, file: DiskFile) -> None:
        self._disk = disk
        self._file = file

    async def append(self, data: bytes) -> int:
        """Append bytes and return their offset."""
        offset = self._file.size()
        await self._disk.submit("spill", lambda: self._file.write(data))
        return offset

    async def read(self, offset: int, size_bytes: int) -> bytes:
        return await self._disk.submit("spill", lambda: self._file.read_at(offset, size_bytes))

    async def close(self) -> None:
        """Close the file, which frees its disk space."""
        self._file.close()
