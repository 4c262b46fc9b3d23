"""The format of a backup, which is a directory.

| Path | Content |
|---|---|
| `backup.json` | `{psdb: "backup", format, cluster, members, logEnds, time}`; written last |
| `auth.required` | Empty; present if the source was secured |
| `<member>/manifest.json` | The manifest of a checkpoint |
| `<member>/data/…`, `<member>/sessions/…` | The files and byte ranges that the manifest lists |
| `<member>/journal/…` | One segment with the log from that checkpoint to `logEnds[member]` |

Format 1 has neither the segment nor `logEnds`.
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterable, Iterator
from contextlib import suppress
from itertools import chain
from pathlib import Path
from typing import Any, Final

import msgspec
from msgspec import Struct, field
from msgspec.structs import replace

from psdb.directory.data_directory import BACKUP_INDEX, DISK, DirectoryError
from psdb.terminal.progress import Progress
from psdb_store import own_indexes
from psdb_store.errors import StorageDamagedError, newer_format
from psdb_store.files import manifest as manifests
from psdb_store.files.durable import make_durable_dirs, replace_file, write_file
from psdb_store.files.inventory import JOURNAL, RESTORING, Inventory, verify_files
from psdb_store.log.history import position_at
from psdb_store.log.recovery import JournalContents, read_journal
from psdb_store.log.segments import first_segment, header_line, is_membership
from psdb_store.options import StoreOptions
from psdb_world.ports import Disk, World
from psdb_world.real import RealDisk

FORMAT: Final = 2
SINGLE: Final = "member"
"""The member name in a backup of a single server."""
_BLOCK_BYTES: Final = 8 * 1024 * 1024


class Index(Struct, rename="camel", omit_defaults=True):
    """The content of `backup.json`.

    Attributes:
        time: In the backup of a running cluster, the first cluster time that it does not include.
    """

    psdb: str
    format: int
    cluster: bool
    members: list[str]
    log_ends: dict[str, int] = field(default_factory=dict)
    time: str = ""


def new_index(log_ends: dict[str, int], time: str = "") -> Index:
    return Index("backup", FORMAT, list(log_ends) != [SINGLE], list(log_ends), log_ends, time)


async def write_index(
    disk: Disk, directory: str, log_ends: dict[str, int], time: str = ""
) -> Index:
    """Verify the members' files, and then declare the backup complete."""
    index = new_index(log_ends, time)
    for name in index.members:
        await inspect_member(disk, directory, index, name)
    replace_file(disk, f"{directory}/{BACKUP_INDEX}", msgspec.json.encode(index) + b"\n")
    return index


def read_index(directory: Path | str, disk: Disk = DISK) -> Index:
    path = f"{directory}/{BACKUP_INDEX}"
    try:
        index = msgspec.json.decode(disk.read(path), type=Index)
    except FileNotFoundError, NotADirectoryError:
        raise DirectoryError(
            f"{directory} is not a complete backup: it has no {BACKUP_INDEX}"
        ) from None
    except (msgspec.DecodeError, UnicodeDecodeError) as error:
        raise StorageDamagedError(path, 1, f"the file is damaged ({error})") from None
    if index.psdb != "backup" or not index.members or not all(map(is_member_name, index.members)):
        raise StorageDamagedError(path, 1, "this is not a valid backup index")
    if index.format not in range(1, FORMAT + 1):
        raise newer_format(path, index.format, FORMAT)
    return index


def is_member_name(name: str) -> bool:
    """Return whether a name is that of a directory inside the backup."""
    return bool(name) and "/" not in name and not name.startswith(".")


def read_member(directory: Path, index: Index, name: str) -> Inventory:
    """Run `inspect_member` on the real disk."""
    return asyncio.run(inspect_member(DISK, str(directory), index, name))


async def inspect_member(disk: Disk, directory: str, index: Index, name: str) -> Inventory:
    """Verify a member's files. Raises StorageDamagedError if any is damaged or missing."""
    path, log_end = f"{directory}/{name}", index.log_ends.get(name)
    if not disk.exists(f"{path}/{manifests.NAME}"):
        raise StorageDamagedError(f"{path}/{manifests.NAME}", 0, "the file is missing")
    manifest = manifests.read_manifest(disk, path)
    await verify_files(disk, path, manifest)
    base = manifests.position_of(manifest)
    journal = JournalContents(base, base)
    if log_end is not None:
        journal = await read_journal(disk, f"{path}/{JOURNAL}", base, True)
        if journal.end.index != log_end:
            where, line, reason = journal.cut or (f"{path}/{JOURNAL}", 0, "the log is incomplete")
            raise StorageDamagedError(where, line, f"{reason}; it must end at entry {log_end}")
    return Inventory(path, None, manifest, True, journal)


def with_log(member: Inventory, lines: list[bytes]) -> Inventory:
    """Return a member whose log after the checkpoint is shortened to `lines`."""
    if len(lines) == len(member.journal.lines):
        return member
    journal = replace(
        member.journal,
        lines=lines,
        landmarks=list(filter(is_membership, lines)),  # a restore needs no terms
        last_line=lines[-1] if lines else b"",
        end=position_at(lines[-1]) if lines else manifests.position_of(member.manifest),
    )
    return replace(member, journal=journal)


# -- writing ---------------------------------------------------------------------------------------


def write_journal(
    world: World, directory: str, manifest: dict[str, Any], format_: int, blocks: Iterable[bytes]
) -> str:
    """Write the segment that continues from a manifest's position, and return its path."""
    segment = first_segment(manifests.position_of(manifest), world.clock.now_ms(), format_)
    path = f"{directory}/{JOURNAL}/{segment.name}"
    write_file(world.disk, path, chain([header_line(segment)], blocks))
    return path


def copy_member(
    disk: Disk, source: Inventory, world: World, target: str, progress: Progress
) -> None:
    """Copy a member from `disk`: the valid bytes of its data files, its manifest and its log."""
    copy_checkpoint(disk, source, world, target, progress)
    copy_journal(source, world, target)


def copy_checkpoint(
    disk: Disk, source: Inventory, world: World, target: str, progress: Progress
) -> None:
    for file in manifests.files_of(source.manifest):
        blocks = _blocks(disk, f"{source.dbpath}/{file['path']}", file["bytes"], progress)
        write_file(world.disk, f"{target}/{file['path']}", blocks)
    manifest = own_indexes.carrying(source.manifest, source.member or {})
    write_file(world.disk, f"{target}/{manifests.NAME}", [manifests.line_of(manifest)])


def copy_journal(source: Inventory, world: World, target: str) -> None:
    """Write the log after a member's checkpoint, as one segment."""
    lines = (line + b"\n" for line in source.journal.lines)
    write_journal(world, target, source.manifest, source.entry_format, lines)


def extend_journal(source: Inventory, later: Iterable[bytes], world: World, target: str) -> None:
    """Write that log and later entries. A server reads a segment whole, so they fill several."""
    lines, size_max = chain(source.journal.lines, later), StoreOptions().segment_bytes
    position, now_ms = manifests.position_of(source.manifest), world.clock.now_ms()
    segment = first_segment(position, now_ms, source.entry_format)
    while True:
        block = bytearray(header_line(segment))
        for line in lines:
            block += line + b"\n"
            if len(block) >= size_max:
                break
        write_file(world.disk, f"{target}/{JOURNAL}/{segment.name}", [bytes(block)])
        if len(block) < size_max:
            return
        previous = segment.name.removesuffix(".jsonl")
        segment = replace(
            first_segment(position_at(line), now_ms, segment.format), previous=previous
        )


def _blocks(disk: Disk, path: str, size: int, progress: Progress) -> Iterator[bytes]:
    file = disk.open(path)
    try:
        for offset in range(0, size, _BLOCK_BYTES):
            block = file.read_at(offset, min(size - offset, _BLOCK_BYTES))
            yield block
            progress.add(len(block))
    finally:
        file.close()


def data_bytes(members: Iterable[dict[str, Any]]) -> int:
    """Return the size of the files that some manifests list."""
    return sum(file["bytes"] for manifest in members for file in manifests.files_of(manifest))


_SYSTEM_ENTRIES: Final = frozenset(
    {"lost+found", ".DS_Store", "@eaDir", "#recycle", ".snapshot", "Thumbs.db", "desktop.ini"}
)
"""What file systems, file servers and file managers add to a directory."""


def require_empty(directory: Path) -> None:
    used = [name for name in DISK.list(str(directory)) if name not in _SYSTEM_ENTRIES]
    if used or directory.is_file():
        holding = f": it holds {used[0]}" if used else ""
        raise DirectoryError(f"{directory} is not an empty directory{holding}")


def create_empty(directory: Path) -> None:
    """Create a directory, unless it exists and is empty."""
    require_empty(directory)
    with suppress(FileNotFoundError):
        directory.stat()  # reports a parent that is not a directory
    make_durable_dirs(RealDisk(), str(directory))


def clear(disk: Disk, directory: str) -> None:
    """Remove what a backup or a restore has written to a directory, except the restore's mark."""
    for name in disk.list(directory):
        if name != RESTORING and name not in _SYSTEM_ENTRIES:
            _remove(disk, f"{directory}/{name}")


def _remove(disk: Disk, path: str) -> None:
    if not Path(path).is_symlink():  # the link's target stays
        for name in disk.list(path):
            _remove(disk, f"{path}/{name}")
    try:
        disk.remove(path)
    except OSError:
        disk.remove_dir(path)
