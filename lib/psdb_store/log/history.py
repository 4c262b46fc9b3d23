"""Reading the retained log of a directory that no engine has open, and writing a part of one."""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator
from contextlib import suppress
from typing import Final

from psdb_store.errors import StorageDamagedError
from psdb_store.files.manifest import read_manifest
from psdb_store.log.hard_state import LOG_END, read_member
from psdb_store.log.lines import line_hash
from psdb_store.log.segments import (
    NAME,
    Position,
    Scan,
    check_torn_tail,
    entry_index,
    entry_term,
    parse_header,
)
from psdb_world.ports import Disk

_TIMES: Final = re.compile(rb'"time":\{"\$timestamp":\{"t":(\d+),"i":(\d+)\}\},"wall":(\d+)')


def entry_times(line: bytes) -> tuple[int, int]:
    """Return an entry's cluster time as an integer, and its wall time in milliseconds."""
    found = _TIMES.search(line)
    assert found is not None
    return int(found[1]) << 32 | int(found[2]), int(found[3])


def position_at(line: bytes) -> Position:
    return Position(entry_index(line), entry_term(line), line_hash(line))


def segment_names(disk: Disk, dbpath: str) -> list[str]:
    return [name for name in disk.list(f"{dbpath}/journal") if NAME.fullmatch(name)]


def recorded_end(disk: Disk, dbpath: str) -> int:
    """Return the index that the log has reached according to the intact metadata files."""
    end = 0
    with suppress(StorageDamagedError):
        end = (read_member(disk, dbpath) or {}).get(LOG_END, 0)
    with suppress(StorageDamagedError):
        end = max(end, read_manifest(disk, dbpath)["index"])
    return end


def recorded_commit(disk: Disk, dbpath: str) -> int:
    """Return the highest index that the manifest or the newest segments show to be committed."""
    commit = 0
    with suppress(StorageDamagedError):
        commit = read_manifest(disk, dbpath)["index"]
    for name in reversed(segment_names(disk, dbpath)):
        path = f"{dbpath}/journal/{name}"
        data = disk.read(path)
        if (segment := parse_header(path, data[: data.find(b"\n")])) is not None:
            scan = Scan(segment.before, segment.before)
            scan.segment(path, segment, data)
            if scan.commit:
                return max(commit, scan.commit)
    return commit


def entries_after(
    disk: Disk, dbpath: str, base: Position | None, on_read: Callable[[int], None] = lambda _: None
) -> Iterator[bytes]:
    """Yield the entries that follow a position, or with None all that are retained.

    `on_read` receives the size of each segment.
    Raises StorageDamagedError on reaching a gap, or if the log does not pass through `base`.
    """
    recorded = recorded_end(disk, dbpath)  # first, because a running server keeps raising it
    directory, names = f"{dbpath}/journal", segment_names(disk, dbpath)
    if base is not None:
        earlier = [name for name in names if int(name[:16]) <= base.index + 1]
        if not earlier:
            begins = f"begins at entry {int(names[0][:16])}" if names else "is missing"
            raise StorageDamagedError(directory, 0, f"entry {base.index + 1} is gone: it {begins}")
        names = names[len(earlier) - 1 :]
    scan: Scan | None = None
    for name in names:
        path = f"{directory}/{name}"
        data = disk.read(path)
        on_read(len(data))
        segment = parse_header(path, data[: data.find(b"\n")])
        if segment is None:
            if name == names[-1] and scan is not None:
                scan.bad = path, 1, 0, "the header line is damaged"
                check_torn_tail(scan, [data], 0)
                break
            raise StorageDamagedError(path, 1, "the header line is damaged")
        if scan is None:
            base = base or segment.before
            scan = Scan(segment.before, base, passed_base=segment.before == base)
        if scan.end != segment.before:
            raise StorageDamagedError(path, 1, f"the entries after {scan.end.index} are missing")
        scan.lines, scan.bad = [], None
        scan.segment(path, segment, data)
        _check_history(scan, path)
        yield from scan.lines
        if scan.bad is not None:
            check_torn_tail(scan, [data[scan.bad[2] :]], 0)
    end = 0 if scan is None else scan.end.index
    if end < recorded:
        raise StorageDamagedError(directory, 0, f"entries {end + 1} to {recorded} are missing")
    if scan is not None and not scan.passed_base:
        reason = f"the log ends at entry {end}, before entry {scan.base.index}"
        raise StorageDamagedError(directory, 0, reason)


def _check_history(scan: Scan, path: str) -> None:
    if scan.end.index >= scan.base.index and not scan.passed_base:
        reason = f"entry {scan.base.index} belongs to another history"
        raise StorageDamagedError(path, 0, reason)
