"""The choice of how the embedded server opens a directory."""

from __future__ import annotations

import asyncio
import os
import stat
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Final

from msgspec import Struct, field

from psdb import embedded
from psdb.directory import data_directory
from psdb.directory.data_directory import BACKUP_INDEX, CONFIG, DISK, DirectoryError, Kind
from psdb_store.files import derived, manifest
from psdb_store.files.inventory import JOURNAL, take_inventory
from psdb_store.log import hard_state, segments
from psdb_world.files.overlay_disk import OverlayDisk

_SERVER_DIRECTORIES: Final = ("data", derived.DIRECTORY, JOURNAL)
_WRITABLE: Final = stat.S_IWUSR | stat.S_IWGRP | stat.S_IWOTH


class Opening(Struct):
    """How a directory is served.

    Attributes:
        disk: None if the server changes the files from the start.
        detached: The servers of `psdb.embedded.detached`, if the directory needs that.
        is_writable, is_outdated, warnings: See `psdb.embedded.directory.Endpoint`.
        oplog_end: See `StoreOptions`.
    """

    dbpath: str
    is_standalone: bool = False
    disk: OverlayDisk | None = None
    detached: dict[str, str] = field(default_factory=dict)
    is_writable: bool = True
    is_outdated: bool = False
    warnings: list[str] = field(default_factory=list)
    oplog_end: int | None = None


@contextmanager
def for_application(path: Path) -> Iterator[Opening]:
    """Open a directory as `psdb up` does. Raises like `data_directory.require_whole`."""
    data_directory.require_whole(path, "one process")
    yield Opening(str(path))


@contextmanager
def for_reader(path: Path, *, may_be_new: bool) -> Iterator[Opening]:
    """Open any data directory or backup without changing it. Raises like `for_application`."""
    _check_not_inside(path)
    disk = OverlayDisk()
    _record_identity(disk, path)
    kind = None if (path / BACKUP_INDEX).exists() else _self_contained_kind(path, may_be_new)
    if kind is None:
        for name in DISK.list(str(path)):  # any member may become the most recent of its set
            _record_identity(disk, path / name)
        warnings: list[str] = []
        with embedded.detached.opened(path, disk, warnings.append) as members:
            servers = {name: member.dbpath for name, member in members.items()}
            opening = Opening(
                str(path), CONFIG not in members, disk, servers, False, warnings=warnings
            )
            if opening.is_standalone:
                member = next(iter(members.values()))
                opening.dbpath = member.dbpath
                opening.oplog_end = member.journal.end.index if member.membership else None
            yield opening
        return
    is_outdated = any(
        member.entry_format < segments.FORMAT
        for member in data_directory.require_whole(path, kind).members.values()
    )
    # Root may write anywhere, but must respect a directory that was made read-only on purpose.
    is_writable = os.access(path, os.W_OK) and bool(path.stat().st_mode & _WRITABLE)
    yield Opening(str(path), kind == "server", disk, {}, is_writable, is_outdated)


def _record_identity(disk: OverlayDisk, path: Path) -> None:
    """Add what the classification of a directory reads to the read set of its server."""
    for name in data_directory.IDENTIFYING_FILES:
        disk.read_set.add(str(path / name))


def _check_not_inside(path: Path) -> None:
    """Refuse a part of a backup or of a server's files, where a new database would be created."""
    resolved = path.resolve()
    for part in (*reversed(resolved.parents), resolved):
        holder = part.parent
        if part.name in _SERVER_DIRECTORIES and (holder / JOURNAL).is_dir():
            if (holder / hard_state.NAME).exists():
                raise DirectoryError(f"{path} is only a part of a data directory; name {holder}")
        # An unrelated file may have the name of the index, but a backup has no member state.
        is_saved = (part / manifest.NAME).exists() and not (part / hard_state.NAME).exists()
        if is_saved and (holder / BACKUP_INDEX).exists():
            raise DirectoryError(f"{path} is only a part of a backup; name {holder}")


def _self_contained_kind(path: Path, may_be_new: bool) -> Kind | None:
    """Return the kind of a directory, or None if its deployment has several processes."""
    if may_be_new and not data_directory.has_data(path):
        if inner := data_directory.servers_in(path):
            data_directory.check_readable(path)
            raise DirectoryError(f"{path} is not a data directory, but {path / inner[0]} is")
        return "one process"
    kind = data_directory.kind_of(path)
    with data_directory.stopped(path, kind):
        if kind == "server":
            member = asyncio.run(take_inventory(DISK, str(path)))
            return None if member.membership or data_directory.is_in_cluster(member) else kind
        return None if kind == "processes" or data_directory.has_separate_servers(path) else kind
