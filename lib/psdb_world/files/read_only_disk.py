"""A view of the real file system for tools that must not change what they read."""

from __future__ import annotations

import os
from collections.abc import Awaitable, Callable
from typing import TypeVar

from psdb_world.platforms import system
from psdb_world.ports import DiskFile
from psdb_world.real import RealDisk, RealFile

T = TypeVar("T")


class ReadOnlyDisk(RealDisk):
    """Opens existing files for reading only, so it works on a read-only file system.

    It starts no thread, which lets a supervisor use it before it forks.
    """

    def open(self, path: str) -> DiskFile:
        return RealFile(path, os.O_RDONLY | system.NO_FOLLOW)

    def submit(self, thread: str, work: Callable[[], T]) -> Awaitable[T]:  # noqa: ARG002
        async def run() -> T:
            self.submitted += 1
            return work()

        return run()
