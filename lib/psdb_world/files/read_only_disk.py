"""A view of the real file system for tools that must not change what they read."""

from __future__ import annotations

import errno
import os
from collections.abc import Awaitable, Callable
from typing import Any, NoReturn

from psdb_world.platforms import system
from psdb_world.ports import DiskFile
from psdb_world.real import RealDisk, RealFile


class ReadOnlyDisk(RealDisk):
    """Opens existing files for reading only, and refuses every change.

    It starts no thread, which lets a supervisor use it before it forks.
    """

    is_read_only = True

    def open(self, path: str) -> DiskFile:
        return RealFile(path, os.O_RDONLY | system.NO_FOLLOW)

    def _refuse(self, *paths: Any, **_named: Any) -> NoReturn:
        raise OSError(errno.EROFS, os.strerror(errno.EROFS), *paths[:1])

    make_dirs = remove = remove_dir = rename = refresh = lock = _refuse

    def submit[T](self, thread: str, work: Callable[[], T]) -> Awaitable[T]:  # noqa: ARG002
        async def run() -> T:
            self.submitted += 1
            return work()

        return run()
