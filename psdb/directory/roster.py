"""`deployment.json`: the members of a `psdb up` directory, and how far each had advanced.

A member's own files cannot show that all of them are missing, or were replaced by those of an
earlier time or another deployment. The roster can. The data directory and each member have a copy,
so that no two mistakes remove them all, and the latest generation counts. A copy that is lost or
out of date only detects less, so the copies are not synced.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Final

import msgspec
from msgspec import Struct

from psdb_store.errors import StorageDamagedError
from psdb_store.files.durable import metadata_line, read_metadata_file, replace_file
from psdb_store.log.hard_state import LOG_END, read_member
from psdb_world.files.file_lock import is_locked
from psdb_world.ports import Disk
from psdb_world.real import RealDisk, real_world

FILE: Final = "deployment.json"
LOCK: Final = "deployment.lock"
_FORMAT: Final = 1


class Record(Struct, frozen=True, rename="camel"):
    """A member's id, and the term and log index that it had reached."""

    id: str
    term: int
    log_end: int


class Roster(Struct, frozen=True):
    """One generation of the roster.

    Attributes:
        id: A random id of the deployment.
        members: By the name of their directory.
    """

    id: str
    generation: int
    members: dict[str, Record]


def read_copies(disk: Disk, dbpath: Path, names: Iterable[str]) -> dict[str, Roster]:
    """Return the intact copies by member name. That of the data directory has the name ""."""
    copies = {}
    for name in ("", *names):
        with suppress(StorageDamagedError, NotADirectoryError):
            fields = read_metadata_file(disk, str(dbpath / name / FILE), "deployment", _FORMAT)
            if fields is not None:
                copies[name] = msgspec.convert(fields, Roster)
    return copies


def latest(copies: dict[str, Roster]) -> Roster | None:
    """Return the latest generation of the deployment that most copies belong to."""
    if not copies:
        return None
    ((deployment, _),) = Counter(copy.id for copy in copies.values()).most_common(1)
    own = [copy for copy in copies.values() if copy.id == deployment]
    return max(own, key=lambda copy: copy.generation)


def record(disk: Disk, dbpath: Path, names: list[str], *, accepts_losses: bool = False) -> None:
    """Write the next generation. A member that is missing keeps its record, unless accepted."""
    before = latest(read_copies(disk, dbpath, names))
    before = before or Roster(real_world().random.uuid().hex(), 0, {})
    members = {} if accepts_losses else dict(before.members)
    present = []
    for name in names:
        with suppress(StorageDamagedError):  # the next start reports it
            if fields := read_member(disk, str(dbpath / name)):
                members[name] = Record(fields["id"], fields["term"], fields.get(LOG_END, 0))
                present.append(name)
    roster = Roster(before.id, before.generation + 1, members)
    line = metadata_line("deployment", _FORMAT, msgspec.to_builtins(roster))
    for name in ("", *present):
        replace_file(disk, str(dbpath / name / FILE), line)


def is_kept(dbpath: Path) -> bool:
    """Return whether a `psdb up` has finished its startup on a directory, and still runs."""
    return is_locked(str(dbpath / LOCK))


@contextmanager
def keeping(dbpath: Path, names: list[str], disk: Disk | None = None) -> Iterator[None]:
    """Record the members when they have started, and again when they have stopped.

    The caller may extend `names` meanwhile. Nothing is recorded on a full disk, or in a directory
    that has replaced this one.
    """
    disk, unlock = disk or RealDisk(durable=False), None
    with suppress(OSError):
        unlock = disk.lock(str(dbpath / LOCK))
        record(disk, dbpath, names)
    yield
    if unlock is not None:
        with suppress(OSError):
            record(disk, dbpath, names)
        unlock()
