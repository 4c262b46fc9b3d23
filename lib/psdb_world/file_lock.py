"""Exclusive locks on files, which the operating system releases when their process exits."""

from __future__ import annotations

import os
from collections.abc import Callable

from psdb_world.platforms import system


def lock_file(path: str) -> Callable[[], None]:
    """Lock a file, creating it if necessary, and return the function that unlocks it.

    The file contains the id of the process that holds the lock. Raises BlockingIOError if the lock
    is held, even by this process.
    """
    descriptor = system.open_file(
        path, os.O_RDWR | os.O_CREAT | os.O_APPEND | system.NO_FOLLOW, 0o600
    )
    try:
        system.lock_file(descriptor)
        os.ftruncate(descriptor, 0)
        os.write(descriptor, b"%d\n" % os.getpid())
    except BaseException:
        os.close(descriptor)
        raise
    held = [descriptor]

    def release() -> None:
        if held:
            os.ftruncate(held[0], 0)
            system.unlock_file(held[0])  # a forked process may share the descriptor
            os.close(held.pop())

    return release
