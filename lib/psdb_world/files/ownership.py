"""The owner of new files in a data directory that belongs to another user.

Files have mode 0600 and are replaced by renaming, so a process that runs as root would otherwise
lock the directory's owner out of it.
"""

from __future__ import annotations

import errno
import os
import sys
from contextlib import suppress

_owners: dict[str, tuple[int, int]] = {}
"""The user and group of each directory whose owner is preserved, by its resolved path prefix."""


def preserve(directory: str) -> None:
    """If this process runs as root, give the files that it creates below `directory` its owner."""
    if sys.platform != "win32" and os.geteuid() == 0:
        with suppress(FileNotFoundError, NotADirectoryError):
            status = os.stat(directory)  # noqa: PTH116 -- paths are strings here
            if status.st_uid:
                _owners[f"{os.path.realpath(directory)}/"] = status.st_uid, status.st_gid


def hand_over(path: str) -> None:
    """Give a file or directory that was just created to the preserved owner, if there is one."""
    if sys.platform == "win32" or not _owners:
        return
    path = os.path.realpath(os.path.dirname(path)) + "/" + os.path.basename(path)  # noqa: PTH119, PTH120
    for prefix, owner in _owners.items():
        if path.startswith(prefix):
            status = os.lstat(path)
            # The owner of the directory could have linked any of root's files into it.
            is_new = os.path.isdir(path) or (status.st_nlink == 1 and not status.st_size)  # noqa: PTH112
            if is_new and not status.st_uid:
                _change_owner(path, owner)


def _change_owner(path: str, owner: tuple[int, int]) -> None:
    """Change the owner if possible. A container's root, or a file system, may not support that."""
    try:
        os.chown(path, *owner, follow_symlinks=False)  # type: ignore[attr-defined,unused-ignore]
    except OSError as error:
        if error.errno not in (errno.EPERM, errno.EINVAL, errno.ENOTSUP, errno.ENOSYS):
            raise
