"""The mark of a data directory or a backup that must not be served without authentication.

`psdb.directory.secured_directory` decides when a directory is marked, and what follows from that.
"""

from __future__ import annotations

from typing import Final

from psdb_store.files.durable import replace_file
from psdb_world.ports import Disk

NAME: Final = "auth.required"


def exists(disk: Disk, directory: str) -> bool:
    return disk.exists(f"{directory}/{NAME}")


def write(disk: Disk, directory: str) -> None:
    if not exists(disk, directory):
        replace_file(disk, f"{directory}/{NAME}", b"")
