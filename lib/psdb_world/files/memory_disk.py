"""A file system in memory, for servers whose data ends with their process.

Creating and removing a small data directory takes about 250 system calls and many switches of
threads, which is more than the rest of a server's start. This disk needs neither.

A file's last, partial block is in memory. Its full blocks are in a `BlockPool`, which is one
anonymous temporary file for any number of disks. Memory therefore does not grow with the data, a
disk holds no file descriptor, and even a killed process leaves no file.

A disk and its pool belong to the event loop's thread, on which all submitted work runs too.
"""

from __future__ import annotations

import asyncio
import errno
import itertools
import os
import posixpath
import shutil
import tempfile
from collections.abc import Awaitable, Callable
from functools import cached_property, partial
from typing import IO, Any, Final

from psdb_world.platforms import system
from psdb_world.ports import DiskFile

BLOCK_BYTES: Final = 16 * 1024


class BlockPool:
    """Blocks of `BLOCK_BYTES`, which are identified by their offsets in a temporary file."""

    def __init__(self) -> None:
        self._free: list[int] = []
        self._end = 0

    @cached_property
    def _file(self) -> IO[bytes]:
        return tempfile.TemporaryFile(buffering=0)

    def store(self, data: bytes) -> int:
        block = self._free.pop() if self._free else self._end
        self._end = max(self._end, block + BLOCK_BYTES)
        written = 0
        while written < len(data):
            written += system.write_at(self._file.fileno(), data[written:], block + written)
        return block

    def read(self, block: int, start: int, end: int) -> bytes:
        return system.read_at(self._file.fileno(), end - start, block + start)

    def release(self, blocks: list[int]) -> None:
        self._free += blocks


class _File:
    """A file, which is also its own handle. It exists while it has a name or a reader."""

    def __init__(self, pool: BlockPool, tick: Callable[[], int]) -> None:
        self._pool, self._tick = pool, tick
        self._blocks: list[int] = []
        self._tail = bytearray()
        self.modified = tick()

    def __del__(self) -> None:
        self._pool.release(self._blocks)

    def write(self, data: bytes) -> None:
        self.modified = self._tick()
        self._tail += data
        while len(self._tail) >= BLOCK_BYTES:
            self._blocks.append(self._pool.store(bytes(self._tail[:BLOCK_BYTES])))
            del self._tail[:BLOCK_BYTES]

    def truncate(self, size_bytes: int) -> None:
        self.write(bytes(max(0, size_bytes - self.size())))
        count = min(size_bytes // BLOCK_BYTES, len(self._blocks))
        self._tail = bytearray(self.read_at(count * BLOCK_BYTES, size_bytes - count * BLOCK_BYTES))
        self._pool.release(self._blocks[count:])
        del self._blocks[count:]

    def read_at(self, offset: int, size_bytes: int) -> bytes:
        end, stored, pieces = offset + size_bytes, len(self._blocks) * BLOCK_BYTES, []
        while offset < min(end, stored):
            number, start = divmod(offset, BLOCK_BYTES)
            stop = min(BLOCK_BYTES, start + end - offset)
            pieces.append(self._pool.read(self._blocks[number], start, stop))
            offset += stop - start
        return b"".join([*pieces, self._tail[max(0, offset - stored) : max(0, end - stored)]])

    def size(self) -> int:
        return len(self._blocks) * BLOCK_BYTES + len(self._tail)

    def pad(self, size_bytes: int) -> None: ...
    def fdatasync(self) -> None: ...
    def close(self) -> None: ...


class MemoryDisk:
    """An implementation of `psdb_world.ports.Disk`, for absolute and normalized POSIX paths."""

    durable = False
    is_read_only = False

    def __init__(self, pool: BlockPool) -> None:
        self._new_file = partial(_File, pool, itertools.count(1).__next__)
        self._files: dict[str, _File] = {}
        self._directories: dict[str, set[str]] = {"/": set()}
        self._locks: set[str] = set()

    def _file(self, path: str) -> _File:
        if path not in self._files:
            raise _error(errno.EISDIR if path in self._directories else errno.ENOENT, path)
        return self._files[path]

    def _link(self, path: str) -> None:
        parent, name = posixpath.split(path)
        if path in self._directories:
            raise _error(errno.EISDIR, path)
        if parent not in self._directories:
            raise _error(errno.ENOTDIR if parent in self._files else errno.ENOENT, path)
        self._directories[parent].add(name)

    def _unlink(self, path: str) -> None:
        parent, name = posixpath.split(path)
        self._directories[parent].remove(name)

    def open(self, path: str) -> DiskFile:
        if path not in self._files:
            self._link(path)
            self._files[path] = self._new_file()
        return self._files[path]

    def open_temporary(self) -> DiskFile:
        return self._new_file()

    def temporary_space(self) -> int:
        return shutil.disk_usage(tempfile.gettempdir()).free

    def read(self, path: str) -> bytes:
        file = self._file(path)
        return file.read_at(0, file.size())

    def exists(self, path: str) -> bool:
        return path in self._files or path in self._directories

    def is_link(self, path: str) -> bool:  # noqa: ARG002
        return False

    def modified(self, path: str) -> int:
        return self._files[path].modified if path in self._files else 0

    def list(self, path: str) -> list[str]:
        return sorted(self._directories.get(path, ()))

    def make_dirs(self, path: str) -> None:
        if path in self._files:
            raise _error(errno.EEXIST, path)
        if path not in self._directories:
            self.make_dirs(posixpath.dirname(path))
            self._link(path)
            self._directories[path] = set()

    def remove(self, path: str) -> None:
        self._file(path)
        self._unlink(path)
        del self._files[path]

    def remove_dir(self, path: str) -> None:
        if path not in self._directories:
            raise _error(errno.ENOTDIR if path in self._files else errno.ENOENT, path)
        if self._directories[path]:
            raise _error(errno.ENOTEMPTY, path)
        self._unlink(path)
        del self._directories[path]

    def rename(self, source: str, target: str) -> None:
        file = self._file(source)
        if target != source:
            self._link(target)
            self._files[target] = file
            self.remove(source)

    def fsync_dir(self, path: str) -> None: ...
    def refresh(self, path: str) -> None: ...
    def evict(self, path: str) -> None: ...

    def space(self, path: str) -> tuple[int, int]:  # noqa: ARG002
        """Return the space of the file system that holds the pool."""
        total, _, free = shutil.disk_usage(tempfile.gettempdir())
        return total - free, total

    def lock(self, path: str) -> Callable[[], None]:
        if path in self._locks:
            raise _error(errno.EAGAIN, path)
        self.open(path)
        self._locks.add(path)
        return partial(self._locks.discard, path)

    def submit[T](self, thread: str, work: Callable[[], T]) -> Awaitable[T]:  # noqa: ARG002
        """Run `work` now. Its caller still yields, because long work relies on that."""
        loop = asyncio.get_running_loop()
        future: asyncio.Future[T] = loop.create_future()
        try:
            loop.call_soon(_settle, future, future.set_result, work())
        except Exception as error:  # noqa: BLE001 -- raised where the work is awaited
            loop.call_soon(_settle, future, future.set_exception, error)
        return future

    def syncs(self, thread: str) -> int:  # noqa: ARG002
        return 0

    def is_fast(self, thread: str) -> bool:  # noqa: ARG002
        return True

    def run_inline[T](self, thread: str, work: Callable[[], T]) -> T:  # noqa: ARG002
        return work()


def _settle(future: asyncio.Future[Any], setter: Callable[[Any], None], outcome: object) -> None:
    if not future.cancelled():
        setter(outcome)


def _error(code: int, path: str) -> OSError:
    return OSError(code, os.strerror(code), path)
