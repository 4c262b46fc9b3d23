"""Moving several files of a data directory as one atomic step.

The list of moves is first made durable in `moves.json`. From then on the step counts as done: if it
is interrupted, the next process that opens the directory completes it.
"""

from __future__ import annotations

import errno
import posixpath
from contextlib import closing, suppress
from typing import Final

from psdb_store.files.durable import (
    make_durable_dirs,
    metadata_line,
    read_metadata_file,
    replace_file,
    write_file,
)
from psdb_store.files.manifest import is_inside
from psdb_world.ports import Disk

NAME: Final = "moves.json"
_FORMAT: Final = 1
_COPY_BYTES: Final = 1024 * 1024

type Moves = list[tuple[str, str]]
"""Sources and targets, relative to the data directory."""


def move_files(disk: Disk, dbpath: str, *phases: Moves) -> None:
    """Move files to targets that do not exist, or that an earlier phase vacates."""
    replace_file(disk, f"{dbpath}/{NAME}", metadata_line("moves", _FORMAT, {"phases": phases}))
    finish(disk, dbpath)


def finish(disk: Disk, dbpath: str) -> None:
    """Complete the moves that are recorded in a directory, if any."""
    plan = read_metadata_file(disk, f"{dbpath}/{NAME}", "moves", _FORMAT)
    if plan is None:
        return
    for moves in plan["phases"]:
        _run_phase(disk, dbpath, [move for move in moves if all(map(is_inside, move))])
    disk.remove(f"{dbpath}/{NAME}")
    disk.fsync_dir(dbpath)


def _run_phase(disk: Disk, dbpath: str, moves: Moves) -> None:
    for source, target in moves:
        source, target = f"{dbpath}/{source}", f"{dbpath}/{target}"
        # A source that exists beside its target was put there by a later phase.
        if not disk.exists(target):
            _move(disk, source, target)
    directories = {posixpath.dirname(path) for move in moves for path in move}
    for directory in sorted(directories):
        with suppress(FileNotFoundError):  # an empty directory is removed below
            disk.fsync_dir(posixpath.normpath(f"{dbpath}/{directory}"))
    for directory in sorted({posixpath.dirname(source) for source, _ in moves}, reverse=True):
        while directory and remove_if_empty(disk, f"{dbpath}/{directory}"):
            directory = posixpath.dirname(directory)


def _move(disk: Disk, source: str, target: str) -> None:
    """Rename a file, or copy it if a link or a mount has put it on another file system.

    The copy gets its name last, so that a source never remains beside its target.
    """
    copy = f"{target}.moving"
    if disk.exists(source):
        make_durable_dirs(disk, posixpath.dirname(target))
        try:
            disk.rename(source, target)
        except OSError as error:
            if error.errno != errno.EXDEV:
                raise
        else:
            return
        if disk.exists(copy):
            disk.remove(copy)
        with closing(disk.open(source)) as file:
            offsets = range(0, file.size(), _COPY_BYTES)
            write_file(disk, copy, (file.read_at(offset, _COPY_BYTES) for offset in offsets))
        disk.remove(source)
    if disk.exists(copy):
        disk.fsync_dir(posixpath.dirname(source))
        disk.rename(copy, target)


def remove_if_empty(disk: Disk, directory: str) -> bool:
    """Remove an empty directory, but no link or mount point. Return whether it is gone."""
    if disk.list(directory) or disk.is_link(directory):
        return False
    try:
        if disk.exists(directory):
            disk.remove_dir(directory)
    except OSError as error:
        if error.errno != errno.EBUSY:
            raise
        return False
    return True


def unused_directory(disk: Disk, dbpath: str, parent: str) -> str:
    """Return a new relative path, `parent/1`, `parent/2` and so on, for files to be kept in."""
    numbers = [int(name) for name in disk.list(f"{dbpath}/{parent}") if name.isdecimal()]
    return f"{parent}/{max(numbers, default=0) + 1}"
