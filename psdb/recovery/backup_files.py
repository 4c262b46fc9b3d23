"""The format of a backup, which is a directory.

| Path | Content |
|---|---|
| `backup.json` | `{psdb: "backup", format, cluster, members, logEnds}`; written last |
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

from psdb.cli.progress import Progress
from psdb.launch.data_directory import BACKUP_INDEX, DISK, DirectoryError
from psdb_store.errors import StorageDamagedError, newer_format
from psdb_store.files import durable
from psdb_store.files import manifest as manifests
from psdb_store.files.durable import make_durable_dirs, replace_file
from psdb_store.files.inventory import JOURNAL, Inventory, verify_files
from psdb_store.log.recovery import JournalContents, read_journal
from psdb_store.log.segments import first_segment, header_line
from psdb_world.real import RealClock, RealDisk

FORMAT: Final = 2
SINGLE: Final = "member"
"""The member name in a backup of a single server."""
_BLOCK_BYTES: Final = 8 * 1024 * 1024


class Index(Struct, rename="camel"):
    """The content of `backup.json`."""

    psdb: str
    format: int
    cluster: bool
    members: list[str]
    log_ends: dict[str, int] = field(default_factory=dict)


def write_index(directory: Path, log_ends: dict[str, int]) -> None:
    """Verify the members' files, and then declare the backup complete."""
    index = Index("backup", FORMAT, list(log_ends) != [SINGLE], list(log_ends), log_ends)
    for name in index.members:
        read_member(directory, index, name)
    replace_file(RealDisk(), str(directory / BACKUP_INDEX), msgspec.json.encode(index) + b"\n")


def read_index(directory: Path) -> Index:
    path = directory / BACKUP_INDEX
    try:
        index = msgspec.json.decode(path.read_bytes(), type=Index)
    except (FileNotFoundError, NotADirectoryError):
        raise DirectoryError(
            f"{directory} is not a complete backup: it has no {BACKUP_INDEX}"
        ) from None
    except (msgspec.DecodeError, UnicodeDecodeError) as error:
        raise StorageDamagedError(str(path), 1, f"the file is damaged ({error})") from None
    if index.psdb != "backup" or any("/" in name or name.startswith(".") for name in index.members):
        raise StorageDamagedError(str(path), 1, "this is not a valid backup index")
    if index.format not in range(1, FORMAT + 1):
        raise newer_format(str(path), index.format, FORMAT)
    return index


def read_member(directory: Path, index: Index, name: str) -> Inventory:
    """Verify a member's files. Raises StorageDamagedError if any is damaged or missing."""
    return asyncio.run(_read_member(str(directory / name), index.log_ends.get(name)))


async def _read_member(path: str, log_end: int | None) -> Inventory:
    if not DISK.exists(f"{path}/{manifests.NAME}"):
        raise StorageDamagedError(f"{path}/{manifests.NAME}", 0, "the file is missing")
    manifest = manifests.read_manifest(DISK, path)
    await verify_files(DISK, path, manifest)
    base = manifests.position_of(manifest)
    journal = JournalContents(base, base)
    if log_end is not None:
        journal = await read_journal(DISK, f"{path}/{JOURNAL}", base, True)
        if journal.end.index != log_end:
            where, line, reason = journal.cut or (f"{path}/{JOURNAL}", 0, "the log is incomplete")
            raise StorageDamagedError(where, line, f"{reason}; it must end at entry {log_end}")
    return Inventory(path, None, manifest, True, journal)


# -- writing ---------------------------------------------------------------------------------------


def write_file(path: Path, blocks: Iterable[bytes]) -> None:
    durable.write_file(RealDisk(), str(path), blocks)


def write_journal(
    directory: Path, manifest: dict[str, Any], entry_format: int, blocks: Iterable[bytes]
) -> None:
    """Write the segment that continues from a manifest's position."""
    segment = first_segment(manifests.position_of(manifest), RealClock().now_ms(), entry_format)
    write_file(directory / JOURNAL / segment.name, chain([header_line(segment)], blocks))


def copy_member(source: Inventory, target: Path, progress: Progress) -> None:
    """Copy the valid bytes of a member's data files, its manifest and the log after it."""
    for file in manifests.files_of(source.manifest):
        blocks = _blocks(Path(source.dbpath, file["path"]), file["bytes"])
        write_file(target / file["path"], counted(blocks, progress))
    write_file(target / manifests.NAME, [manifests.line_of(source.manifest)])
    lines = (line + b"\n" for line in source.journal.lines)
    write_journal(target, source.manifest, source.entry_format, lines)


def _blocks(path: Path, size: int) -> Iterator[bytes]:
    with path.open("rb") as file:
        while block := file.read(min(size, _BLOCK_BYTES)):
            size -= len(block)
            yield block


def counted(blocks: Iterable[bytes], progress: Progress) -> Iterator[bytes]:
    for block in blocks:
        yield block
        progress.add(len(block))


def data_bytes(members: Iterable[dict[str, Any]]) -> int:
    """Return the size of the files that some manifests list."""
    return sum(file["bytes"] for manifest in members for file in manifests.files_of(manifest))


_SYSTEM_ENTRIES: Final = frozenset(
    {"lost+found", ".DS_Store", "@eaDir", "#recycle", ".snapshot", "Thumbs.db", "desktop.ini"}
)
"""What file systems, file servers and file managers add to a directory."""


def create_empty(directory: Path) -> None:
    """Create a directory, unless it exists and is empty."""
    used = [name for name in DISK.list(str(directory)) if name not in _SYSTEM_ENTRIES]
    if used or directory.is_file():
        holding = f": it holds {used[0]}" if used else ""
        raise DirectoryError(f"{directory} is not an empty directory{holding}")
    with suppress(FileNotFoundError):
        directory.stat()  # reports a parent that is not a directory
    make_durable_dirs(RealDisk(), str(directory))
