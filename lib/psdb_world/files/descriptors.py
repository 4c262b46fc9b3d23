"""File descriptor management: raising the limit, and reserving descriptors for files.

Clients determine how many sockets a server has, but opening a file must still succeed: a log that
cannot start its next segment is treated as a disk failure. Therefore:

- The soft limit is raised to the hard limit at startup.
- Clients may use 80% of it, as with mongod (`client_limit`).
- A few spare descriptors are kept open. If none is available for a file, a spare is closed, and it
  is reopened when a file is closed. With no spares left, the disk threads wait. The event loop
  never waits, because it is the thread that closes sockets.
- Modules that are imported on first use get a spare too (`reserve_for_imports`).
"""

from __future__ import annotations

import errno
import os
import sys
import threading
import time
from collections.abc import Callable
from typing import Final

from psdb_base.limits import CONNECTIONS_MAX
from psdb_world.platforms import system

SPARE_DESCRIPTORS: Final = 32
CLIENTS_SHARE: Final = 0.8
_FILES: Final = 64
"""Descriptors budgeted for data files, logs and listening sockets."""
_SERVER_CONNECTIONS_MIN: Final = 16
_WAIT_SECONDS_MAX: Final = 60.0
_PAUSE_SECONDS: Final = 0.05


def raise_limit() -> int:
    """Raise the process's open file limit as far as possible, and return it."""
    system.raise_open_file_limit()
    return system.open_file_limit()


def client_limit(limit: int, wanted: int = CONNECTIONS_MAX) -> int:
    """Return the maximum number of client connections under an open file limit."""
    return min(wanted, CONNECTIONS_MAX, int(limit * CLIENTS_SHARE))


def server_limit(limit: int) -> int:
    """Return the connection limit per remote server, from the descriptors that clients leave."""
    left = limit - client_limit(limit) - SPARE_DESCRIPTORS - _FILES
    return max(_SERVER_CONNECTIONS_MIN, min(left, CONNECTIONS_MAX))


class Reserve:
    """The spare file descriptors. Usable from any thread."""

    def __init__(self, size: int = SPARE_DESCRIPTORS) -> None:
        self._size = size
        self._spares: list[int] = []

    @property
    def is_full(self) -> bool:
        """Whether all spares are available."""
        return len(self._spares) >= self._size

    def fill(self) -> None:
        """Reopen as many of the missing spares as possible."""
        while not self.is_full:
            try:
                self._spares.append(os.open(os.devnull, os.O_RDONLY))
            except OSError:
                return

    def open(self, path: str, flags: int, mode: int = 0o600) -> int:
        """Open a file like `os.open`, releasing a spare descriptor if necessary."""
        return self._with_descriptor(lambda: system.open_file(path, flags, mode))

    def list_directory(self, path: str) -> list[str]:
        """List a directory, which takes a descriptor too."""
        try:
            return self._with_descriptor(lambda: os.listdir(path))  # noqa: PTH208
        finally:
            self.fill()

    def _with_descriptor[T](self, call: Callable[[], T]) -> T:
        end = time.monotonic() + _WAIT_SECONDS_MAX
        while True:
            try:
                return call()
            except OSError as error:
                if error.errno not in (errno.EMFILE, errno.ENFILE):
                    raise
                if not self._release_spare():
                    if threading.current_thread() is threading.main_thread():
                        raise
                    if time.monotonic() > end:
                        raise
                    time.sleep(_PAUSE_SECONDS)

    def close(self, descriptor: int) -> None:
        """Close a file and refill the reserve."""
        os.close(descriptor)
        if not self.is_full:
            self.fill()

    def _release_spare(self) -> bool:
        try:
            os.close(self._spares.pop())
        except IndexError:
            return False
        return True


class _ImportHook:
    """An import finder that finds nothing, but frees a descriptor for the module's file."""

    def __init__(self, reserve: Reserve) -> None:
        self._reserve = reserve

    def find_spec(self, *_arguments: object) -> None:
        os.close(self._reserve.open(os.devnull, os.O_RDONLY))


def reserve_for_imports(reserve: Reserve) -> None:
    """Let later imports succeed when sockets have taken all other descriptors."""
    sys.meta_path.insert(0, _ImportHook(reserve))
