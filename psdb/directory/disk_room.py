"""The disk space that new members of a replica set need for their copies of its data."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from contextlib import suppress
from pathlib import Path
from typing import Final

from psdb.directory import cluster_file
from psdb.directory.layout import Layout
from psdb.terminal.errors import UsageError
from psdb_store.files import free_space
from psdb_world.real import RealDisk

REMEDY: Final = "Free some space, or lower --replicas or --configsvrs"


def require_for_new_members(layout: Layout) -> None:
    """Raise UsageError if the members that a layout adds to the stored one do not fit."""
    known = cluster_file.read(layout.dbpath)
    copies = {
        layout.directory(first): sum(member.name not in known for member in others)
        for first, *others in layout.replica_sets().values()
    }
    if problem := shortage(layout.dbpath, copies):
        raise UsageError(f"{layout.dbpath} cannot grow: {problem}. {REMEDY}. Nothing was changed")


def shortage(dbpath: Path, copies: Mapping[Path, int], begun: Iterable[Path] = ()) -> str | None:
    """Describe the lack of room in `dbpath` for these numbers of copies of members' directories.

    A copy is counted in full. It starts with less of the log, but grows to the same size. The
    directories in `begun` hold parts of these copies.
    """
    needed = sum(count * _size(directory) for directory, count in copies.items() if count)
    needed -= sum(map(_size, begun))
    disk = RealDisk()
    if needed <= 0 or free_space.has_room(disk, str(dbpath), needed):
        return None
    used, total = disk.space(str(dbpath))
    return (
        f"the new members need up to {needed / 1e6:,.1f} MB and a reserve, and the disk has "
        f"{(total - used) / 1e6:,.1f} MB free"
    )


def _size(directory: Path) -> int:
    size = 0
    for path in directory.rglob("*"):
        with suppress(FileNotFoundError):  # a running member removes obsolete files
            size += path.stat().st_size
    return size
