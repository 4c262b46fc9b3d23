"""`origin.json`: which backup a restored member continues.

A restore logs some entries of its own, and then removes the log. The hash chain therefore cannot
show that the new log continues the backup, although those entries change no document of a user.
"""

from __future__ import annotations

from typing import Final, NamedTuple

from msgspec.structs import astuple

from psdb_store.files.durable import metadata_line, read_metadata_file, replace_file
from psdb_store.log.segments import Position
from psdb_world.ports import Disk

NAME: Final = "origin.json"
_KIND: Final = "origin"
_FORMAT: Final = 1


class Origin(NamedTuple):
    """Where the log of a restored member starts, and where that of its backup ends.

    Attributes:
        backup_end: None if the restore has replayed later entries, which no backup has.
        times: The cluster time and the wall time at which the log starts.
    """

    log_start: Position
    backup_end: Position | None
    times: tuple[int, int]


def write(disk: Disk, dbpath: str, origin: Origin) -> None:
    end = None if origin.backup_end is None else astuple(origin.backup_end)
    fields = {"logStart": astuple(origin.log_start), "backupEnd": end, "times": origin.times}
    replace_file(disk, f"{dbpath}/{NAME}", metadata_line(_KIND, _FORMAT, fields))


def read(disk: Disk, dbpath: str) -> Origin | None:
    if (fields := read_metadata_file(disk, f"{dbpath}/{NAME}", _KIND, _FORMAT)) is None:
        return None
    end, (at, wall_ms) = fields["backupEnd"], fields["times"]
    return Origin(Position(*fields["logStart"]), end and Position(*end), (at, wall_ms))
