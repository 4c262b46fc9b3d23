"""Crash recovery of the write-ahead log: verify it, truncate a torn tail, report corruption."""

from __future__ import annotations

import asyncio
import posixpath
from typing import Final

from msgspec import Struct

from psdb_store.errors import StorageDamagedError
from psdb_store.log.journal import THREAD, Journal
from psdb_store.log.segments import (
    FORMAT,
    NAME,
    ONLY_PADDING,
    START,
    Position,
    Scan,
    Segment,
    check_torn_tail,
    entry_index,
    entry_term,
    header_line,
    parse_header,
    segment_name,
)
from psdb_store.options import StoreOptions
from psdb_store.records.catalog import Catalog
from psdb_world.ports import Disk, World

NEW_SUFFIX: Final = ".new"
"""The suffix of a segment created by a snapshot installation; see `files.snapshot`."""
_HEADER_BYTES_MAX: Final = 4096


class RecoveredJournal(Struct, frozen=True):
    """The result of recovering the log.

    Attributes:
        journal: The journal, ready for appends.
        lines: The verified entry lines after `base`, without newlines.
        base: The manifest's log position.
        commit: The highest commit index recorded in the log.
        cut: The file, line and reason if a torn tail was truncated, otherwise None.
    """

    journal: Journal
    lines: list[bytes]
    base: Position
    commit: int
    cut: tuple[str, int, str] | None


async def open_journal(
    world: World, directory: str, options: StoreOptions, base: Position
) -> RecoveredJournal:
    """Recover the journal in `directory`. Entries up to `base` are already checkpointed.

    Raises StorageDamagedError if durable data is corrupt or missing.
    """
    disk = world.disk
    disk.make_dirs(directory)
    finish_install(disk, directory, base)
    # A killed process may have left unsynced bytes, and recovery is about to rely on them. Only the
    # last segment can have any: each segment is durable before the next one starts.
    newest = [f"{directory}/{name}" for name in disk.list(directory) if NAME.fullmatch(name)][-1:]

    def refresh() -> None:
        for path in newest:
            disk.refresh(path)

    await disk.submit(THREAD, refresh)
    segments, torn = _read_headers(disk, directory, base)
    if not segments:
        if base.index:
            path = f"{directory}/{torn[0]}" if torn else directory
            raise StorageDamagedError(path, 1 if torn else 0, "the journal's header is missing")
        _remove_torn(disk, directory, torn, base, base)
        torn = []
        first = _first_segment(world, directory, FORMAT if options.alone else 1)
        segments = [first]
    start = _start_segment(segments, base, directory)
    scan = Scan(segments[start].before, base.index)
    cut = await _scan(disk, directory, segments, start, scan, base, torn)
    _check_base(scan, segments[start], directory, base)
    path = f"{directory}/{segments[-1].name}"
    file = disk.open(path)

    def sync() -> None:
        if file.size() > segments[-1].size:
            # Sync now: if the truncated bytes reappeared before a later segment, they would look
            # like corruption.
            file.truncate(segments[-1].size)
            file.fdatasync()
        # The killed process may also have left unsynced directory entries.
        disk.fsync_dir(directory)
        disk.fsync_dir(posixpath.dirname(directory))

    await disk.submit(THREAD, sync)
    journal = Journal(world, directory, options, segments, file, scan.end)
    return RecoveredJournal(journal, scan.lines, base, scan.commit, cut)


def finish_install(disk: Disk, directory: str, base: Position) -> None:
    """Complete an interrupted snapshot installation, or discard it if it never committed."""
    for name in disk.list(directory):
        if not name.endswith(NEW_SUFFIX):
            continue
        path = f"{directory}/{name}"
        segment = parse_header(path, _first_line(disk, path))
        if segment is None or segment.before != base:
            disk.remove(path)
            continue
        for other in disk.list(directory):
            if NAME.fullmatch(other):
                disk.remove(f"{directory}/{other}")
        # Make the removals durable first: an old segment that reappeared could sort after the new
        # one.
        disk.fsync_dir(directory)
        disk.rename(path, f"{directory}/{segment.name}")
        disk.fsync_dir(directory)


def _first_segment(world: World, directory: str, format_: int) -> Segment:
    """Create the segment that starts at entry 1. `open_journal` makes it durable."""
    segment = Segment(segment_name(1), START, None, world.clock.now_ms(), format=format_)
    head = header_line(segment)
    file = world.disk.open(f"{directory}/{segment.name}")
    file.truncate(0)
    file.write(head)
    file.close()
    segment.size = len(head)
    return segment


def _read_headers(disk: Disk, directory: str, base: Position) -> tuple[list[Segment], list[str]]:
    """Read all headers; return the chain of segments and the names of files with a torn header.

    Only the last file may lack a header, after a crash during its creation. Old segments that
    precede the chain, because a crash undid their removal, are removed again.
    """
    names = [name for name in disk.list(directory) if NAME.fullmatch(name)]
    chain: list[Segment] = []
    torn: list[str] = []
    for name in reversed(names):
        path = f"{directory}/{name}"
        segment = parse_header(path, _first_line(disk, path))
        if segment is not None and segment.name != name:
            segment = None
        if not chain and segment is None and not torn:
            torn.append(name)
        elif not chain and segment is not None:
            segment.size = _size(disk, path)
            chain.append(segment)
        elif chain[:1] and chain[0].previous == name[:16]:
            if segment is None:
                raise StorageDamagedError(path, 1, "the header line is damaged")
            segment.size = _size(disk, path)
            chain.insert(0, segment)
        elif chain and chain[0].before.index <= base.index:
            disk.remove(path)
        else:
            raise StorageDamagedError(path, 1, "this segment does not continue the log")
    return chain, torn


def _first_line(disk: Disk, path: str) -> bytes:
    file = disk.open(path)
    try:
        line, newline, _ = file.read_at(0, _HEADER_BYTES_MAX).partition(b"\n")
        return line if newline else b""
    finally:
        file.close()


def _size(disk: Disk, path: str) -> int:
    file = disk.open(path)
    try:
        return file.size()
    finally:
        file.close()


def _start_segment(segments: list[Segment], base: Position, directory: str) -> int:
    """Return the list position of the segment that holds the entry after `base`."""
    for position in range(len(segments) - 1, -1, -1):
        if segments[position].before.index <= base.index:
            return position
    raise StorageDamagedError(
        f"{directory}/{segments[0].name}",
        1,
        f"the journal begins after entry {segments[0].before.index}, "
        f"the data files end at entry {base.index}",
    )


async def _scan(
    disk: Disk,
    directory: str,
    segments: list[Segment],
    start: int,
    scan: Scan,
    base: Position,
    torn: list[str],
) -> tuple[str, int, str] | None:
    """Verify the segments from `start` onward. Truncate a torn tail, or raise on corruption."""
    for position in range(start, len(segments)):
        segment = segments[position]
        path = f"{directory}/{segment.name}"
        if scan.end != segment.before:
            raise StorageDamagedError(path, 1, f"the log ends at entry {scan.end.index} before it")
        data: bytes = await disk.submit(THREAD, lambda path=path: disk.read(path))  # type: ignore[misc]
        scan.segment(path, segment, data)
        await asyncio.sleep(0)
        if scan.bad is not None:
            later = [disk.read(f"{directory}/{other.name}") for other in segments[position + 1 :]]
            later += [disk.read(f"{directory}/{name}") for name in torn]
            check_torn_tail(scan, [data[scan.bad[2] :], *later], base.index)
            for other in segments[position + 1 :]:
                disk.remove(f"{directory}/{other.name}")
            del segments[position + 1 :]
            break
    if torn:
        _remove_torn(disk, directory, torn, scan.end, base)
    if scan.bad is None:
        return (f"{directory}/{torn[0]}", 1, "the header line is incomplete") if torn else None
    path, number, _, reason = scan.bad
    return path, number, reason


def _remove_torn(
    disk: Disk, directory: str, torn: list[str], end: Position, base: Position
) -> None:
    """Remove a last file whose header is torn. Raises if it held durable entries."""
    for name in torn:
        path = f"{directory}/{name}"
        probe = Scan(end, base.index, bad=(path, 1, 0, "the header line is damaged"))
        check_torn_tail(probe, [disk.read(path)], base.index)
        disk.remove(path)


def _check_base(scan: Scan, segment: Segment, directory: str, base: Position) -> None:
    """Raise if the log ends before the checkpoint's position."""
    if scan.end.index < base.index:
        raise StorageDamagedError(
            f"{directory}/{segment.name}",
            0,
            f"the log ends at entry {scan.end.index}, the data files at entry {base.index}",
        )


def recovered_terms(
    opened: RecoveredJournal, known: list[tuple[int, int]]
) -> tuple[tuple[int, int], list[tuple[int, int]]]:
    """Return the (index, term) before the log, and the (first index, term) of each term in it.

    `known` is the list of terms from the manifest. If it does not cover the whole retained log, the
    result starts at the checkpoint.
    """
    before = opened.journal.segments[0].before if known else opened.base
    runs = [(first, term) for first, term in known if first > before.index]
    older = [term for first, term in known if first <= before.index + 1]
    if older and (not runs or runs[0][0] > before.index + 1):
        runs.insert(0, (before.index + 1, older[-1]))
    if before.index >= opened.base.index:
        runs = []
    elif not runs or runs[0][0] != before.index + 1:
        before, runs = opened.base, []  # the manifest's terms do not cover the log
    for line in opened.lines:
        term = entry_term(line)
        if not runs or runs[-1][1] != term:
            runs.append((entry_index(line), term))
    return (before.index, before.term), runs


def report(world: World, opened: RecoveredJournal, catalog: Catalog, started: float) -> None:
    """Write the outcome of recovery to the server log."""
    log = world.log.bind(component="RECOVERY")
    if opened.cut is not None and opened.cut[2] != ONLY_PADDING:
        path, line, reason = opened.cut
        log.warning(
            7100001, "Truncated the journal at a torn write", file=path, line=line, reason=reason
        )
    log.info(
        7100002,
        "Recovery completed",
        collections=len(catalog.by_uuid),
        documents=sum(c.count for c in catalog.all()),
        entriesReplayed=len(opened.lines),
        lastIndex=opened.journal.end.index,
        seconds=round(world.clock.monotonic() - started, 3),
    )
