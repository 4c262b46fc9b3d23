"""The runtime directory of a server that must not change its data directory.

It holds the lock, the endpoint and the log. Its name follows from the data directory, so that the
user's other processes find the server and share it.
"""

from __future__ import annotations

import hashlib
import os
import shutil
import stat
import sys
import tempfile
from contextlib import suppress
from pathlib import Path
from typing import Final

from psdb.embedded.directory import LOCK
from psdb_world.platforms import system

_ROOTS: Final = ("/dev/shm", "/tmp")  # noqa: S108 -- `_is_private` checks the subdirectory
"""Preferred to `TMPDIR`, which can differ between processes. The first needs no disk space."""
_FREE_BYTES_MIN: Final = 1024 * 1024
"""Room for the endpoint and a log. Other programs can fill a container's 64 MB of shared memory."""


def find(directory: Path) -> list[Path]:
    """Return the runtime directories that a data directory can have already."""
    found = []
    for parent in _parents():
        with suppress(OSError):
            if _is_private(parent):
                found.append(parent / _name(directory))
    return found


def prepare(directory: Path) -> Path:
    """Return the path at which a new server creates its runtime directory. Raises OSError."""
    parents = _parents()
    parent = next(filter(_has_room, parents), parents[0])
    parent.mkdir(0o700, exist_ok=True)
    if _is_private(parent):
        return parent / _name(directory)
    # Another user has taken the name, so the server is not shared.
    return Path(tempfile.mkdtemp(prefix="psdb-"))


def remove(runtime: Path) -> None:
    """Remove a runtime directory whose lock this process holds."""
    with suppress(OSError):
        # The lock is last, because the next server can start as soon as it is gone.
        for path in sorted(runtime.iterdir(), key=lambda path: path.name == LOCK):
            with suppress(PermissionError):  # Windows keeps an open log
                path.unlink()
        runtime.rmdir()


def _parents() -> list[Path]:
    """Return the possible parents of a runtime directory, in the order of preference."""
    if sys.platform == "win32":
        return [Path(system.temporary_directory(), "psdb-readers")]
    roots = dict.fromkeys((*filter(_is_writable, _ROOTS), system.temporary_directory()))
    return [Path(root, f"psdb-readers-{os.geteuid()}") for root in roots]


def _is_writable(root: str) -> bool:
    return os.access(root, os.W_OK)


def _has_room(parent: Path) -> bool:
    try:
        tempfile.TemporaryFile(dir=parent.parent).close()  # free space does not imply a free inode
        return shutil.disk_usage(parent.parent).free >= _FREE_BYTES_MIN
    except OSError:
        return False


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
