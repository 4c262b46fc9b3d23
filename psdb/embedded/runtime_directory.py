"""The runtime directory of a server that must not change its data directory.

It holds the lock, the endpoint and the log. Its name follows from the data directory, so that the
user's other processes find the server and share it.
"""

from __future__ import annotations

import hashlib
import os
import stat
import sys
import tempfile
from pathlib import Path
from typing import Final

from psdb_world.platforms import system

_SHARED_MEMORY: Final = "/dev/shm"  # noqa: S108 -- `_is_private` checks the subdirectory
"""Preferred, because it depends neither on a process's environment nor on free disk space."""


def find(directory: Path) -> Path | None:
    """Return the runtime directory of a data directory, if it can exist already."""
    try:
        return _parent() / _name(directory) if _is_private(_parent()) else None
    except OSError:
        return None


def prepare(directory: Path) -> Path:
    """Return the path at which a new server creates its runtime directory. Raises OSError."""
    _parent().mkdir(0o700, exist_ok=True)
    # If another user has taken the name, the server is not shared.
    return find(directory) or Path(tempfile.mkdtemp(prefix="psdb-"))


def _parent() -> Path:
    if sys.platform == "win32":
        return Path(system.temporary_directory(), "psdb-readers")
    root = _SHARED_MEMORY if os.access(_SHARED_MEMORY, os.W_OK) else system.temporary_directory()
    return Path(root, f"psdb-readers-{os.geteuid()}")


def _name(directory: Path) -> str:
    status = directory.stat()  # a directory that has replaced another must not get its server
    identity = f"{status.st_dev} {status.st_ino} {directory.resolve()}"
    return hashlib.blake2b(os.fsencode(identity), digest_size=16).hexdigest()


def _is_private(path: Path) -> bool:
    status = path.lstat()
    return sys.platform == "win32" or (
        stat.S_ISDIR(status.st_mode)
        and status.st_uid == os.geteuid()
        and not status.st_mode & (stat.S_IRWXG | stat.S_IRWXO)
    )
