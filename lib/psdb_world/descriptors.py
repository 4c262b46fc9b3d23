"""Descriptors: as many as the system grants, and some held back for files.

Clients decide how many sockets a server has, but its files must open all the same: a journal that
cannot begin its next segment looks like a broken disk. So

- the soft limit is raised to the hard one at the start;
- clients get 80 % of it, as mongod has it (`client_limit`);
- a few descriptors are held open for nothing. Where none is left for a file, one of them is given
  up for it, and taken again when a file is closed. With all of them gone the disk's threads wait;
  the event loop never does, since it is what closes sockets.
"""

from __future__ import annotations

import errno
import os
import threading
import time
from typing import Final

from psdb_base.limits import CONNECTIONS_MAX

HELD_BACK: Final = 32
CLIENTS_SHARE: Final = 0.8
_FILES: Final = 64
"""What files, logs and listening take."""
_SERVER_CONNECTIONS_MIN: Final = 16
_WAIT_SECONDS_MAX: Final = 60.0
_PAUSE_SECONDS: Final = 0.05
_TRIED: Final = (1_048_576, 65_536, 24_576, 10_240)
"""Where the hard limit is no number the kernel has one of its own: macOS refuses more than that."""


def raise_limit() -> int:
    """Raise the process's limit of open files as far as it goes; return it."""
    import resource

    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    wanted = _TRIED if hard == resource.RLIM_INFINITY else (hard,)
    for limit in wanted:
        if soft != resource.RLIM_INFINITY and limit > soft:
            try:
                resource.setrlimit(resource.RLIMIT_NOFILE, (limit, hard))
            except (ValueError, OSError):
                continue
            return limit
    return CONNECTIONS_MAX * 2 if soft == resource.RLIM_INFINITY else soft


def client_limit(limit: int, wanted: int = CONNECTIONS_MAX) -> int:
    """Return how many clients may be connected at once under a limit of open files."""
    return min(wanted, CONNECTIONS_MAX, int(limit * CLIENTS_SHARE))


def server_limit(limit: int) -> int:
    """Return how many connections to one other server there may be: of what clients leave over."""
    left = limit - client_limit(limit) - HELD_BACK - _FILES
    return max(_SERVER_CONNECTIONS_MIN, min(left, CONNECTIONS_MAX))


class Reserve:
    """The descriptors that are held back; any thread may use them."""

    def __init__(self, size: int = HELD_BACK) -> None:
        self._size = size
        self._held: list[int] = []

    @property
    def is_whole(self) -> bool:
        """Whether none had to be given up."""
        return len(self._held) >= self._size

    def fill(self) -> None:
        """Hold as many as there should be, or as many as there are."""
        while not self.is_whole:
            try:
                self._held.append(os.open(os.devnull, os.O_RDONLY | os.O_CLOEXEC))
            except OSError:
                return

    def open(self, path: str, flags: int, mode: int = 0o600) -> int:
        """Open a file as `os.open` does, with a descriptor that was held back if need be."""
        end = time.monotonic() + _WAIT_SECONDS_MAX
        while True:
            try:
                return os.open(path, flags, mode)
            except OSError as error:
                if error.errno not in (errno.EMFILE, errno.ENFILE):
                    raise
                if not self._give_up():
                    if threading.current_thread() is threading.main_thread():
                        raise
                    if time.monotonic() > end:
                        raise
                    time.sleep(_PAUSE_SECONDS)

    def close(self, descriptor: int) -> None:
        """Close a file; hold its descriptor back if one is missing."""
        os.close(descriptor)
        if not self.is_whole:
            self.fill()

    def _give_up(self) -> bool:
        try:
            os.close(self._held.pop())
        except IndexError:
            return False
        return True
