"""Exclusive locks on files, which the operating system releases when their process exits."""

from __future__ import annotations

import errno
import os
from collections.abc import Callable

from psdb_world.files import ownership
from psdb_world.platforms import system


class FileIdentity:
    """An open file, and the path by which it was opened."""

    __slots__ = ("_descriptor", "_path", "_status")

    def __init__(self, path: str, descriptor: int) -> None:
        self._path, self._descriptor = path, descriptor
        self._status = os.fstat(descriptor)

    @property
    def is_current(self) -> bool:
        """Whether the path still names the same file."""
        try:
            named = os.stat(self._path)  # noqa: PTH116 -- paths are strings here
            if os.path.samestat(self._status, named):
                return True
            if self._descriptor >= 0:
                # An inode number can change: on FAT, an empty file has a placeholder.
                self._status = os.fstat(self._descriptor)
        except FileNotFoundError, NotADirectoryError:
            return False
        return os.path.samestat(self._status, named)

    def check(self) -> None:
        """Raise OSError unless the path still names the same file."""
        if not self.is_current:
            raise OSError(errno.ESTALE, "removed or replaced while in use", self._path)


class FileLock(FileIdentity):
    """A lock that this process holds. Calling it releases the lock."""

    __slots__ = ()

    def __call__(self) -> None:
        descriptor, self._descriptor = self._descriptor, -1
        if descriptor >= 0:
            os.ftruncate(descriptor, 0)
            system.unlock_file(descriptor)  # a forked process may share the descriptor
            os.close(descriptor)


def lock_file(path: str) -> FileLock:
    """Lock a file, creating it if necessary.

    The file contains the id of the process that holds the lock, unless the disk is full. Raises
    BlockingIOError if the lock is held, even by this process.
    """
    descriptor = system.open_file(path, os.O_RDWR | os.O_CREAT | system.NO_FOLLOW, 0o600)
    try:
        system.lock_file(descriptor)
        os.ftruncate(descriptor, 0)
        ownership.hand_over(path)
        _write_process_id(descriptor)
        return FileLock(path, descriptor)
    except BaseException:
        os.close(descriptor)
        raise


def _write_process_id(descriptor: int) -> None:
    try:
        os.write(descriptor, b"%d\n" % os.getpid())
    except OSError as error:
        if error.errno not in (errno.ENOSPC, errno.EDQUOT):
            raise


def share_lock(path: str) -> Callable[[], None]:
    """Keep other processes from locking a file, without creating or changing it.

    Returns the function that ends this. Raises BlockingIOError if the lock is held. A missing file
    is not locked; see `psdb_world.files.read_set`.
    """
    try:
        descriptor = system.open_file(path, os.O_RDONLY | system.NO_FOLLOW, 0o600)
    except FileNotFoundError, NotADirectoryError:
        return lambda: None
    try:
        system.lock_file(descriptor, shared=True)
    except BaseException:
        os.close(descriptor)
        raise
    return lambda: os.close(descriptor)


def is_locked(path: str) -> bool:
    """Return whether a process holds the lock of `lock_file`."""
    try:
        share_lock(path)()
    except BlockingIOError:
        return True
    return False
