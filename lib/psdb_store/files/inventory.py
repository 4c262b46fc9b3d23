"""The inventory of one member's data directory, and the check that its files belong together.

Nothing here writes, so a directory that is refused stays as it was. The files vouch for each other:
the manifest for the data files, the manifest and `member.json` for the extent of the journal, and
the journal for the existence of `member.json`.
"""

from __future__ import annotations

import math
import posixpath
from collections.abc import Container
from contextlib import suppress
from pathlib import PurePosixPath
from typing import Any, Final

from msgspec import Struct

from psdb_base.errors import Code, MongoError
from psdb_base.identifiers.namespaces import LOCAL
from psdb_store.errors import StorageDamagedError
from psdb_store.files import data_file, relocation
from psdb_store.files import manifest as manifests
from psdb_store.log import hard_state
from psdb_store.log.entry import membership_in
from psdb_store.log.history import entry_times
from psdb_store.log.recovery import JournalContents, read_journal
from psdb_store.log.segments import NAME as SEGMENT
from psdb_store.log.segments import entry_format, is_membership
from psdb_store.pages.roots import has_root
from psdb_world.hybrid_clock import timestamp_to_int
from psdb_world.ports import Disk

LOCK_NAME: Final = "psdb.lock"
JOURNAL: Final = "journal"
RESTORING: Final = "restore.incomplete"
"""A file that exists while `psdb restore` writes the directory."""
METADATA: Final = (manifests.NAME, hard_state.NAME)
_STARTUP_BYTES: Final = 64 * 1024 * 1024
"""How much of the log a check before startup keeps. A delayed member's may exceed its memory."""
_SERVER_DATABASES: Final = frozenset({"admin", "config", LOCAL})


class Inventory(Struct, frozen=True):
    """What a data directory holds, apart from the content of its data files.

    Attributes:
        member: The fields of `member.json`; None in a new directory.
        manifest: The last checkpoint, which is empty if there is none.
        has_manifest: Whether that checkpoint is on disk.
        journal: The verified log after the checkpoint.
    """

    dbpath: str
    member: dict[str, Any] | None
    manifest: dict[str, Any]
    has_manifest: bool
    journal: JournalContents

    @property
    def membership(self) -> dict[str, Any] | None:
        """The latest replica set configuration; None for a standalone."""
        found = self._membership
        return None if found is None else found[1]

    @property
    def _membership(self) -> tuple[int, dict[str, Any]] | None:
        for line in reversed(self.journal.landmarks):
            if is_membership(line):
                return membership_in(line)
        return manifests.membership_of(self.manifest)

    def must_be_intact(self, row: dict[str, Any]) -> bool:
        """Return whether damage that startup finds in a collection's file must end the startup.

        The server needs its own collections. Any other damage affects only the requests that read
        the collection, until the member has healed or is repaired.
        """
        db, _, name = row["ns"].partition(".")
        return db in _SERVER_DATABASES or name.startswith("system.")

    @property
    def is_witness(self) -> bool:
        """Whether the directory is an arbiter's, whose checkpoints have no collections."""
        return hard_state.WITNESS in (self.member or {})

    def check_has_data(self) -> None:
        """Raise IllegalOperation (20) for an arbiter's directory, which would pass for empty."""
        if self.is_witness:
            raise MongoError(
                Code.ILLEGAL_OPERATION,
                f"{self.dbpath} belongs to an arbiter, which has no collections and runs only "
                "with --replSet",
            )

    @property
    def has_standalone_writes(self) -> bool:
        """Whether the member has left the history of its replica set."""
        found = self._membership
        return found is not None and hard_state.has_standalone_writes(self.member or {}, found[0])

    @property
    def entry_format(self) -> int:
        """The format of the last entry."""
        line = self.journal.last_line
        return entry_format(line) if line else manifests.entry_format_of(self.manifest)

    @property
    def last_times(self) -> tuple[int, int]:
        """The cluster time and wall time of the last entry. A manifest has only the first."""
        if self.journal.last_line:
            return entry_times(self.journal.last_line)
        at = timestamp_to_int(manifests.time_of(self.manifest))
        # A cluster time runs ahead of the wall clock after a restart, but a header does not.
        return at, min([(at >> 32) * 1000, *(one.wall_ms for one in self.journal.segments)])

    @property
    def recency(self) -> tuple[int, int]:
        """The term and index of the last entry, by which Raft orders the logs of a set."""
        return self.journal.end.term, self.journal.end.index


def data_paths(disk: Disk, dbpath: str) -> list[str]:
    """Return the relative paths of all data and session files, listed in the manifest or not."""
    paths = [*_paths(disk, dbpath, "data", 2), *_paths(disk, dbpath, "sessions", 0)]
    return [path for path in paths if data_file.NAME.fullmatch(posixpath.basename(path))]


def file_number(path: str) -> int:
    return int(posixpath.basename(path).partition(".")[0])


def all_paths(disk: Disk, dbpath: str) -> list[str]:
    """Return the relative paths of the files that make up a member, without `local`.

    A data file behind a link is included only if the manifest lists it, and only by that path.
    """
    listed: set[str] = set()
    with suppress(StorageDamagedError):
        manifest = manifests.read_manifest(disk, dbpath)
        listed = {file["path"] for file in manifests.files_of(manifest)}
    paths = data_paths(disk, dbpath)
    linked = {path for path in paths if is_behind_link(disk, dbpath, path)}
    aliased = set(map(file_number, linked & listed))  # a link may lead back into `data`
    unproven = {path for path in paths if path in linked or file_number(path) in aliased} - listed
    return [
        *(name for name in METADATA if disk.exists(f"{dbpath}/{name}")),
        *(f"{JOURNAL}/{name}" for name in disk.list(f"{dbpath}/{JOURNAL}") if SEGMENT.match(name)),
        *(path for path in paths if path not in unproven),
    ]


def is_behind_link(disk: Disk, dbpath: str, path: str) -> bool:
    """Return whether a file may be outside the data directory, and belong to another server."""
    return any(disk.is_link(f"{dbpath}/{parent}") for parent in PurePosixPath(path).parents[:-1])


def _paths(disk: Disk, dbpath: str, directory: str, depth: int) -> list[str]:
    """Return the paths that are `depth` directory levels below a directory."""
    paths = [f"{directory}/{name}" for name in disk.list(f"{dbpath}/{directory}")]
    if not depth:
        return paths
    return [path for inner in paths for path in _paths(disk, dbpath, inner, depth - 1)]


def has_pending_moves(disk: Disk, dbpath: str) -> bool:
    """Return whether the directory's files are in transit until the next startup."""
    return disk.exists(f"{dbpath}/{relocation.NAME}")


async def take_inventory(disk: Disk, dbpath: str, kept_bytes: float = math.inf) -> Inventory:
    """Read a directory's metadata and journal. Raises StorageDamagedError if it is incomplete.

    For `kept_bytes`, see `read_journal`.
    """
    member = hard_state.read_member(disk, dbpath)
    has_manifest = disk.exists(f"{dbpath}/{manifests.NAME}")
    manifest = manifests.read_manifest(disk, dbpath)
    directory = f"{dbpath}/{JOURNAL}"
    base = manifests.position_of(manifest)
    journal = await read_journal(disk, directory, base, has_manifest, kept_bytes)
    has_files = not has_manifest and bool(data_paths(disk, dbpath))
    if not journal.segments and (has_files or (member and member["term"] and not journal.obsolete)):
        names = f"the journal and {manifests.NAME} are" if has_files else "the journal is"
        raise StorageDamagedError(directory, 0, f"{names} missing")
    if member is None:
        if has_manifest or has_files or journal.end.index:
            raise StorageDamagedError(f"{dbpath}/{hard_state.NAME}", 0, "the file is missing")
    else:
        check_log_end(directory, journal, member.get(hard_state.LOG_END, 0))
        if hard_state.LOCAL_LOG_END in member and not disk.list(f"{dbpath}/{LOCAL}"):
            raise StorageDamagedError(f"{dbpath}/{LOCAL}", 0, "the directory is missing")
    return Inventory(dbpath, member, manifest, has_manifest, journal)


def check_log_end(directory: str, journal: JournalContents, recorded: int) -> None:
    """Raise StorageDamagedError if a log ends before the index that `member.json` records."""
    if journal.end.index < recorded:
        raise StorageDamagedError(
            directory,
            0,
            f"the log ends at entry {journal.end.index}, but {hard_state.NAME} records entry "
            f"{recorded}: the newest segment is missing, truncated or an older copy",
        )


async def verify_files(
    disk: Disk, dbpath: str, manifest: dict[str, Any], unread: Container[str] = ()
) -> None:
    """Verify all files that a manifest lists. Raises StorageDamagedError at the first fault.

    Only the length is checked of the files whose paths are in `unread`.
    """
    for file in manifests.files_of(manifest):
        if not manifests.is_data_path(file["path"]):
            reason = f"it lists a path outside the data directory: {file['path']}"
            raise StorageDamagedError(f"{dbpath}/{manifests.NAME}", 1, reason)
        path = f"{dbpath}/{file['path']}"
        if file["path"] not in unread or not data_file.has_length(disk, path, file["bytes"]):
            await data_file.verify(disk, path, file, data_file.BLOCK_BYTES)


async def inspect(disk: Disk, dbpath: str, *, for_startup: bool = False) -> Inventory:
    """Like `take_inventory`, but also verify the data files and the `local` database.

    `for_startup` skips the content of the files whose damage would not end a startup.
    """
    inventory = await take_inventory(disk, dbpath, _STARTUP_BYTES if for_startup else math.inf)
    unread = {
        file["path"]
        for row in (inventory.manifest["collections"] if for_startup else ())
        if has_root(disk, dbpath, row) or not inventory.must_be_intact(row)
        for file in row["files"]
    }
    await verify_files(disk, dbpath, inventory.manifest, unread)
    local = f"{dbpath}/{LOCAL}"
    if disk.list(local) and not has_pending_moves(disk, local):
        recorded = (inventory.member or {}).get(hard_state.LOCAL_LOG_END, 0)
        journal = (await inspect(disk, local, for_startup=for_startup)).journal
        check_log_end(f"{local}/{JOURNAL}", journal, recorded)
    return inventory
