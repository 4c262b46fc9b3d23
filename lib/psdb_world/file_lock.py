"""Exclusive locks on files, which the operating system releases when their process exits."""

from __future__ import annotations

import os
from collections.abc import Callable


def lock_file(path: str) -> Callable[[], None]:
    """Lock a file, creating it if necessary, and return the function that unlocks it.

    The file contains the id of the process that holds the lock. Raises BlockingIOError if the lock
    is held, even by this process.
    """
    import fcntl

    descriptor = os.open(path, os.O_RDWR | os.O_CREAT | os.O_APPEND | os.O_NOFOLLOW, 0o600)
    try:
        fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
        os.ftruncate(descriptor, 0)
        os.write(descriptor, b"%d\n" % os.getpid())
    except BaseException:
        os.close(descriptor)
        raise
    held = [descriptor]

    def release() -> None:
        if held:
            os.ftruncate(held[0], 0)
            fcntl.flock(held[0], fcntl.LOCK_UN)  # a forked process may share the descriptor
            os.close(held.pop())

    return release
