"""Privilege dropping: servers do not run as root, even if root owns the mounted volume."""

from __future__ import annotations

import os
import pwd
from pathlib import Path


def become(name: str, directory: Path | None) -> None:
    """Make a user the owner of a directory, and switch this process to that user.

    Does nothing unless the process runs as root and the user exists, as it does in the image.
    """
    user = next((entry for entry in pwd.getpwall() if entry.pw_name == name), None)
    if os.geteuid() != 0 or user is None:
        return
    if directory is not None:
        directory.mkdir(parents=True, exist_ok=True)
        for path in (directory, *directory.rglob("*")):
            if path.lstat().st_uid != user.pw_uid:
                os.chown(path, user.pw_uid, user.pw_gid, follow_symlinks=False)
    os.initgroups(name, user.pw_gid)
    os.setgid(user.pw_gid)
    os.setuid(user.pw_uid)
    os.environ["HOME"] = user.pw_dir
