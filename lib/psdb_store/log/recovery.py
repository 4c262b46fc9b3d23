"""Crash recovery of the write-ahead log: verify it, truncate a torn tail, report corruption.

`read_journal` only reads. `open_journal` then makes the changes that it has found to be safe.
"""

from __future__ import annotations

import math
import posixpath
from functools import partial
from typing import Final

from msgspec import Struct, field

from psdb_base.scheduling.pausing import yield_point
from psdb_store.errors import StorageDamagedError
from psdb_store.log.hard_state import HardState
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
    first_segment,
    header_line,
    parse_header,
)
from psdb_store.options import StoreOptions
from psdb_store.records.catalog import Catalog
from psdb_world.ports import Disk, World

NEW_SUFFIX: Final = ".new"
"""The suffix of a segment created by a snapshot installation; see `files.snapshot`."""
_HEADER_BYTES_MAX: Final = 4096


class JournalContents(Struct):
    """The verified part of a log.

    Attributes:
        base: The manifest's log position.
        end: The position of the last valid entry.
        segments: The chain of segments, each with its valid size. Empty if there is no log yet.
        lines: The entry lines after `base`, without newlines, as far as `read_journal` keeps them.
        commit: The highest commit index recorded in the log.
        applied, landmarks, last_line: See `Scan`.
        cut: The file, line and reason of a torn tail, if there is one.
        obsolete: The names of the files that are not part of the log.
        unlisted: The names of older segments that the log does not continue.
        is_installing: The only segment still has the name of an interrupted snapshot installation.
    """

    base: Position
    end: Position
    segments: list[Segment] = field(default_factory=list)
    lines: list[bytes] = field(default_factory=list)
    commit: int = 0
    applied: int = 0
    landmarks: list[bytes] = field(default_factory=list)
    last_line: bytes = b""
    cut: tuple[str, int, str] | None = None
    obsolete: list[str] = field(default_factory=list)
    unlisted: list[str] = field(default_factory=list)
    is_installing: bool = False


async def refresh_journal(disk: Disk, directory: str) -> None:
    """Sync the bytes that a killed process may have left, because recovery will rely on them.

    Only the last segment can have any: each segment is durable before the next one starts.
    """
    newest = [name for name in disk.list(directory) if NAME.fullmatch(name)][-1:]

    def refresh() -> None:
        for name in newest:
            disk.refresh(f"{directory}/{name}")

    await disk.submit(THREAD, refresh)


async def read_journal(
    disk: Disk, directory: str, base: Position, has_manifest: bool, kept_bytes: float = math.inf
) -> JournalContents:
    """Verify the journal in `directory`. Entries up to `base` are already checkpointed.

    The result has the later entries until their size reaches `kept_bytes`.
    Raises StorageDamagedError if durable data is corrupt or missing.
    """
    contents = JournalContents(base, base)
    names = [name for name in disk.list(directory) if NAME.fullmatch(name)]
    for name in disk.list(directory):
        if name.endswith(NEW_SUFFIX) and NAME.fullmatch(name.removesuffix(NEW_SUFFIX)):
            path = f"{directory}/{name}"
            segment = parse_header(path, _first_line(disk, path))
            if segment is None or segment.before != base or not has_manifest:
                contents.obsolete.append(name)  # the installation never replaced the manifest
                continue
            segment.size = _size(disk, path)
            contents.segments, contents.is_installing = [segment], True
    if contents.is_installing:
        contents.obsolete += names
        return contents
    torn = _read_headers(disk, directory, names, contents)
    if contents.segments:
        await _scan(disk, directory, contents, torn, has_manifest, kept_bytes)
    elif base.index:
        if torn:
            raise StorageDamagedError(f"{directory}/{torn[0]}", 1, "the header line is missing")
        raise StorageDamagedError(directory, 0, "the journal is missing")
    for name in torn:
        path = f"{directory}/{name}"
        probe = Scan(contents.end, base, bad=(path, 1, 0, "the header line is damaged"))
        check_torn_tail(probe, [disk.read(path)], base.index)
        contents.obsolete.append(name)
        if contents.segments and contents.cut is None:
            contents.cut = path, 1, "the header line is incomplete"
    return contents


async def open_journal(
    world: World,
    directory: str,
    options: StoreOptions,
    contents: JournalContents,
    member: HardState,
) -> Journal:
    """Remove what is not part of the log, and return the journal, ready for appends."""
    disk = world.disk
    disk.make_dirs(directory)
    for name in contents.obsolete:
        disk.remove(f"{directory}/{name}")
    segments = contents.segments or [_first_segment(world, directory, options)]
    path = f"{directory}/{segments[-1].name}"
    if contents.is_installing:
        # Make the removals durable first: an old segment that reappeared could sort after the new
        # one.
        disk.fsync_dir(directory)
        disk.rename(f"{path}{NEW_SUFFIX}", path)
    file = disk.open(path)

    def sync() -> None:
        if file.size() > segments[-1].size:
            # Sync now: if the truncated bytes reappeared before a later segment, they would look
            # like corruption.
            file.truncate(segments[-1].size)
            file.fdatasync()
        elif not contents.segments:
            file.fdatasync()  # data files that appear before a header would look like a lost log
        # The killed process may also have left unsynced directory entries.
        disk.fsync_dir(directory)
        disk.fsync_dir(posixpath.dirname(directory))

    await disk.submit(THREAD, sync)
    return Journal(world, directory, options, segments, file, contents.end, member)


def _first_segment(world: World, directory: str, options: StoreOptions) -> Segment:
    """Create the segment that starts at entry 1. `open_journal` makes it durable."""
    segment = first_segment(START, world.clock.now_ms(), FORMAT if options.alone else 1)
    head = header_line(segment)
    file = world.disk.open(f"{directory}/{segment.name}")
    file.truncate(0)
    file.write(head)
    file.close()
    segment.size = len(head)
    return segment


def _read_headers(
    disk: Disk, directory: str, names: list[str], contents: JournalContents
) -> list[str]:
    """Find the chain of segments; return the names of files with a torn header.

    Only the last file may lack a header, after a crash during its creation. Old segments that
    are disconnected from the chain may have been put back by a user.
    """
    chain = contents.segments
    torn: list[str] = []
    for name in reversed(names):
        path = f"{directory}/{name}"
        segment = parse_header(path, _first_line(disk, path))
        if segment is not None and segment.name != name:
            segment = None
        if not chain and segment is None and not torn:
            torn.append(name)
        elif not chain or chain[0].previous == name[:16]:
            if segment is None:
                raise StorageDamagedError(path, 1, "the header line is damaged")
            segment.size = _size(disk, path)
            chain.insert(0, segment)
        elif chain[0].before.index <= contents.base.index:
            contents.unlisted.append(name)
        else:
            missing = f"; {chain[0].previous}.jsonl is missing" if chain[0].previous else ""
            raise StorageDamagedError(path, 1, f"this segment does not continue the log{missing}")
    return torn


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


def _start_segment(segments: list[Segment], base: Position) -> int | None:
    """Return the list position of the segment that holds the entry after `base`, if any."""
    for position in range(len(segments) - 1, -1, -1):
        if segments[position].before.index <= base.index:
            return position
    return None


async def _scan(
    disk: Disk,
    directory: str,
    contents: JournalContents,
    torn: list[str],
    has_manifest: bool,
    kept_bytes: float,
) -> None:
    """Verify the segments after the checkpoint. Note a torn tail, or raise on corruption."""
    segments, base = contents.segments, contents.base
    start = _start_segment(segments, base)
    if start is None:
        begins = f"the journal begins after entry {segments[0].before.index}"
        raise StorageDamagedError(
            f"{directory}/{segments[0].name}",
            1,
            f"{begins}, but manifest.json "
            + (f"ends at entry {base.index}" if has_manifest else "is missing"),
        )
    scan = Scan(segments[start].before, base, passed_base=segments[start].before == base)
    scan.room_bytes = kept_bytes
    for position, segment in enumerate(segments[start:], start):
        path = f"{directory}/{segment.name}"
        if scan.end != segment.before:
            raise StorageDamagedError(path, 1, f"the log ends at entry {scan.end.index} before it")
        data: bytes = await disk.submit(THREAD, partial(disk.read, path))
        scan.segment(path, segment, data)
        await yield_point()
        if scan.bad is not None:
            later = [other.name for other in segments[position + 1 :]]
            rest = [disk.read(f"{directory}/{name}") for name in later + torn]
            check_torn_tail(scan, [data[scan.bad[2] :], *rest], base.index)
            contents.obsolete += later
            del segments[position + 1 :]
            contents.cut = path, scan.bad[1], scan.bad[3]
            break
    if not scan.passed_base:
        raise StorageDamagedError(
            f"{directory}/{segments[start].name}",
            0,
            f"the log ends at entry {scan.end.index}, the data files at entry {base.index}"
            if scan.end.index < base.index
            else "the journal and manifest.json come from different data directories",
        )
    contents.end, contents.lines, contents.commit = scan.end, scan.lines, scan.commit
    contents.applied, contents.landmarks = scan.applied, scan.landmarks
    contents.last_line = scan.last_line


def recovered_terms(
    opened: JournalContents, known: list[tuple[int, int]]
) -> tuple[tuple[int, int], list[tuple[int, int]]]:
    """Return the (index, term) before the log, and the (first index, term) of each term in it.

    `known` is the list of terms from the manifest. If it does not cover the whole retained log, the
    result starts at the checkpoint.
    """
    before = opened.segments[0].before if known else opened.base
    runs = [(first, term) for first, term in known if first > before.index]
    older = [term for first, term in known if first <= before.index + 1]
    if older and (not runs or runs[0][0] > before.index + 1):
        runs.insert(0, (before.index + 1, older[-1]))
    if before.index >= opened.base.index:
        runs = []
    elif not runs or runs[0][0] != before.index + 1:
        before, runs = opened.base, []  # the manifest's terms do not cover the log
    for line in opened.landmarks:
        term = entry_term(line)
        if not runs or runs[-1][1] != term:
            runs.append((entry_index(line), term))
    return (before.index, before.term), runs


def report(world: World, opened: JournalContents, catalog: Catalog, started: float) -> None:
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
        entriesReplayed=opened.end.index - opened.base.index,
        lastIndex=opened.end.index,
        seconds=round(world.clock.monotonic() - started, 3),
    )
