"""`restored.json`: the configuration with which a restored member initiates its replica set."""

from __future__ import annotations

from typing import Final

from psdb_base.documents.values import Document
from psdb_store.files.durable import metadata_line, read_metadata_file, replace_file
from psdb_world.ports import Disk

NAME: Final = "restored.json"
_FORMAT: Final = 1


def write(disk: Disk, dbpath: str, config: Document) -> None:
    replace_file(disk, f"{dbpath}/{NAME}", metadata_line("restored", _FORMAT, {"config": config}))


def read(disk: Disk, dbpath: str) -> Document | None:
    fields = read_metadata_file(disk, f"{dbpath}/{NAME}", "restored", _FORMAT)
    return None if fields is None else fields["config"]


def discard(disk: Disk, dbpath: str) -> None:
    if disk.exists(f"{dbpath}/{NAME}"):
        disk.remove(f"{dbpath}/{NAME}")
