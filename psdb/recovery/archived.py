"""Fetching from a continuous backup: a full backup, and the journals that continue it.

They become an ordinary backup and one directory for each log, from which `restore` and `undo` work
as they do without a destination. The destination is only read.
"""

from __future__ import annotations

import errno
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Final, NamedTuple

from psdb.archive.history import Full, History, Log, histories_in
from psdb.archive.objects import DamagedError, Header, Record
from psdb.archive.stores import open_store
from psdb.directory import backup_files
from psdb.directory.data_directory import BACKUP_INDEX, DISK
from psdb.recovery.journals import Source
from psdb.recovery.times import Limit, cluster_text, wall_text
from psdb.terminal.errors import CommandError
from psdb.terminal.messages import print_line
from psdb.terminal.progress import Progress
from psdb_store.files import secured_mark
from psdb_store.files.inventory import JOURNAL
from psdb_store.log.history import position_at
from psdb_store.log.segments import FORMAT, Position, first_segment, header_line
from psdb_world.ports import Disk
from psdb_world.real import RealDisk

HISTORY_HELP: Final = "the deployment to use, if the continuous backup has several"
_NOTHING: Final = "nothing, as no full backup has ended"
_SEGMENT_BYTES: Final = 8 * 1024 * 1024


class Fetched(NamedTuple):
    backup: str
    sources: list[Source]


class Stretch(NamedTuple):
    """The values of `--until` from `first` to `last`, as cluster times and as wall times."""

    first: int
    first_ms: int
    last: int
    last_ms: int

    def __str__(self) -> str:
        first = f"{cluster_text(self.first)} ({wall_text(self.first_ms)})"
        return f"from {first} until {cluster_text(self.last)} ({wall_text(self.last_ms)})"


def stretches(history: History) -> list[Stretch]:
    """Return the times that can be restored, as far as the listing and the last objects show."""
    found: list[Stretch] = []
    for full in (one for one in history.fulls if one.is_whole):
        last = None
        for log in reversed(history.chain(full)):
            with suppress(DamagedError, FileNotFoundError):  # a restore names it
                last = history.read_log(log)[-1].header
                break
        stretch = Stretch(full.time, full.wall, *_reach(full, last))
        if found and stretch.first <= found[-1].last:
            previous = found.pop()
            stretch = max(
                previous, stretch._replace(first=previous.first, first_ms=previous.first_ms)
            )
        found.append(stretch)
    return found


def describe(history: History, separator: str = ", and ") -> str:
    return separator.join(map(str, stretches(history))) or _NOTHING


def print_histories(location: str) -> int:
    store = open_store(location)
    for name in (names := histories_in(store)):
        print_line(f"--history {name}")
        print_line("  " + describe(History(store, name), "\n  "))
    if not names:
        raise CommandError(f"{store.name} has no continuous backup")
    return 0


def _reach(full: Full, last: Header | None) -> tuple[int, int]:
    """Return the latest `--until` that a full backup and the logs up to a record can satisfy."""
    if last is None or last.time < full.time:
        return full.time, full.wall
    return last.time + 1, max(last.wall + 1, full.wall)


def choose(location: str | None, name: str | None) -> History | None:
    """Return the history that the flags select, or None if the backup is no continuous one."""
    store = open_store(location or ".")
    is_folder = Path(store.name).is_dir() and not Path(store.name, BACKUP_INDEX).exists()
    names = histories_in(store) if location and (is_folder or "://" in location) else []
    if not names and name is None and "://" not in store.name:
        return None
    if not names:
        raise CommandError(f"{store.name} has no continuous backup")
    if name in names or (name is None and len(names) == 1):
        return History(store, name or names[0])
    listed = (f"--history {one} for {describe(History(store, one))}" for one in names)
    cause = f"has no history {name}" if name else "has the histories of several deployments"
    raise CommandError(f"{store.name} {cause}", f"choose {', or '.join(listed)}")


@contextmanager
def fetched(
    history: History, title: str, since: Limit | None, until: Limit | None
) -> Iterator[Fetched]:
    """Run `fetch` into a temporary directory."""
    with TemporaryDirectory(prefix="psdb-") as directory:
        disk = RealDisk(durable=False)
        try:
            with Progress(title, 0) as progress:
                found = fetch(history, disk, directory, since, until, progress.add, print_line)
        except OSError as error:
            if error.errno != errno.ENOSPC:
                raise
            remedy = "set TMPDIR to a directory with more room"
            raise CommandError(f"{directory} cannot hold the backup", remedy) from None
        yield found._replace(sources=[Source(DISK, one.path, is_stored=True) for one in found[1]])


def fetch(
    history: History,
    disk: Disk,
    directory: str,
    since: Limit | None,
    until: Limit | None,
    on_read: Callable[[int], None],
    report: Callable[[str], None],
) -> Fetched:
    """Fetch the latest intact full backup before `since`, and its logs up to `until` or their end.

    Raises CommandError, with the latest time that can be reached, if they do not get that far. With
    `since` alone any end will do, because an undo continues with the deployment's own journal.
    """
    backup, problem = f"{directory}/backup", ""
    for full in _candidates(history, since):
        try:
            _write_full(history, full, disk, backup, on_read)
        except DamagedError as error:
            report(f"{(problem := str(error))}; trying an earlier full backup")
            backup_files.clear(disk, backup)
            continue
        if history.is_secured:
            secured_mark.write(disk, backup)
        journals = _Journals(disk, f"{directory}/logs")
        last, obstacle = _write_logs(history, full, journals, until, on_read)
        time, wall_ms = _reach(full, last)
        if not until.excludes(time, wall_ms) if until else obstacle and since is None:
            remedy = f"--until {cluster_text(time)} restores all before {wall_text(wall_ms)}"
            raise CommandError(obstacle or f"the backup ends before {until}", remedy)
        return Fetched(backup, journals.close() if time > full.time else [])
    if problem:
        raise CommandError(f"{problem}, and there is no earlier full backup")
    raise CommandError(
        f"there is no full backup{f' before {since}' if since else ''}",
        f"it can restore {describe(history)}",
    )


def _candidates(history: History, limit: Limit | None) -> list[Full]:
    """Return the finished full backups before a limit, the best one first."""
    ended = [one for one in reversed(history.fulls) if one.total]
    return [one for one in ended if not (limit and limit.excludes(one.time - 1, one.wall - 1))]


def _write_full(
    history: History, full: Full, disk: Disk, directory: str, on_read: Callable[[int], None]
) -> None:
    for number in range(full.total):
        try:
            record = history.read_part(full, number)
        except FileNotFoundError:
            raise DamagedError(f"{_path(history, full.part_name(number))} is missing") from None
        for piece, data in record:
            _append(disk, directory, piece.path, data)
        on_read(record.size)


def _write_logs(
    history: History,
    full: Full,
    journals: _Journals,
    until: Limit | None,
    on_read: Callable[[int], None],
) -> tuple[Header | None, str]:
    """Return the last record that was written, and the obstacle if later ones are stored."""
    last: Header | None = None
    chain, missing = history.chain(full), ""
    pending = list(chain)
    while pending and not (until and last and until.excludes(last.time + 1, last.wall + 1)):
        log = pending.pop(0)
        try:
            records = history.read_log(log)
        except DamagedError as error:
            return last, str(error)
        except FileNotFoundError:
            if missing == log.name:
                return last, f"{_path(history, log.name)} is missing"
            history, missing = History(history.store, history.name), log.name  # it was merged
            chain = history.chain(full)
            pending = [one for one in chain if one.last >= log.first]
            continue
        for record in (one for one in records if last is None or one.header.number > last.number):
            journals.add(record)
            last = record.header
            on_read(record.size)
    number = chain[-1].last + 1 if chain else full.log
    later = [log for log in history.logs if (log.series, log.first) > (full.series, number)]
    if not later:
        return last, ""
    if later[0].series > full.series:
        return last, "the backup has a gap there, up to its next full backup"
    name = _path(history, Log(full.series, number, number).name)
    return last, f"{name} is missing, or the merged object that had it"


def _path(history: History, name: str) -> str:
    return f"{history.store.name}/{history.name}/{name}"


def _append(disk: Disk, directory: str, path: str, data: bytes) -> None:
    if not all(map(backup_files.is_member_name, path.split("/"))) or "\\" in path:
        raise DamagedError(f"an object has a path outside the backup: {path}")
    disk.make_dirs(f"{directory}/{path}".rpartition("/")[0])
    file = disk.open(f"{directory}/{path}")
    try:
        file.write(data)
    finally:
        file.close()


class _Journals:
    """Writes each member's entries as segments, which its reader verifies by their hash chain."""

    def __init__(self, disk: Disk, directory: str) -> None:
        self._disk, self._directory = disk, directory
        self._open: dict[str, tuple[Position, bytearray]] = {}

    def add(self, record: Record) -> None:
        for piece, data in record:
            assert piece.before is not None
            block = self._open.setdefault(piece.path, (piece.before, bytearray()))[1]
            block += data
            if len(block) >= _SEGMENT_BYTES:
                self._write(piece.path)
                end = position_at(bytes(block[block.rfind(b"\n", 0, -1) + 1 : -1]))
                self._open[piece.path] = end, bytearray()

    def _write(self, name: str) -> None:
        before, block = self._open[name]
        segment = first_segment(before, 0, FORMAT)
        data = header_line(segment) + block
        _append(self._disk, self._directory, f"{name}/{JOURNAL}/{segment.name}", data)

    def close(self) -> list[Source]:
        for name in self._open:
            self._write(name)
        paths = (f"{self._directory}/{name}" for name in self._open)
        return [Source(self._disk, path, is_stored=True) for path in paths]
