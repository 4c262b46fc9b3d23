"""Cleanup of what the manifest does not list: whole files, and bytes beyond a valid length.

What the server has claimed is removed; see `claims`. Anything else may be a user's only copy, so it
moves to `unlisted/<number>` with a warning.
"""

from __future__ import annotations

import posixpath
from collections.abc import Container, Iterator
from contextlib import closing, suppress
from typing import Final

from psdb_store.errors import StorageDamagedError
from psdb_store.files import claims, relocation
from psdb_store.files.data_file import BLOCK_BYTES, has_length, truncate_excess, verify
from psdb_store.files.durable import make_durable_dirs, write_file
from psdb_store.files.free_space import PROBE
from psdb_store.files.inventory import JOURNAL, METADATA, Inventory, data_paths, is_behind_link
from psdb_store.files.manifest import files_of
from psdb_world.log import Logger
from psdb_world.ports import Disk

KEPT: Final = "unlisted"
_LINE_START: Final = b'{"c":"'
_REMEDY: Final = (
    "The server reads only what it has written itself. To add these documents, run: "
    "psdb import --type psdb -d DATABASE -c COLLECTION FILE"
)
_JOURNAL_REMEDY: Final = (
    "The journal does not continue this segment. To read the documents in it, run: "
    "jq -c '.effects[]?' FILE"
)


class Leftovers:
    """One pass of cleanup. All that it sets aside goes to the same subdirectory."""

    def __init__(self, disk: Disk, dbpath: str, log: Logger) -> None:
        self._disk, self._dbpath, self._log = disk, dbpath, log.bind(component="STORAGE")
        self._kept = relocation.unused_directory(disk, dbpath, KEPT)

    async def clean(self, inventory: Inventory, damaged: Container[str]) -> None:
        """Clean a directory at startup. What cannot be set aside, as on a full disk, stays."""
        disk, dbpath = self._disk, self._dbpath
        for name in (*METADATA, PROBE, claims.NAME):
            if disk.exists(f"{dbpath}/{name}.tmp"):
                disk.remove(f"{dbpath}/{name}.tmp")
        record = claims.Claims(disk, dbpath)
        claimed = record.recorded()
        listed = {file["path"]: file for file in files_of(inventory.manifest)}
        paths = data_paths(disk, dbpath)
        namesakes = {posixpath.basename(path): path for path in paths if path in listed}
        for path in paths:
            file = listed.get(path)
            try:
                if file is None and path in claimed:
                    remove_data_file(disk, dbpath, path)
                elif file is None and is_behind_link(disk, dbpath, path):
                    self._ignore(path, "the file is in a linked directory")
                elif file is None:
                    self._move(path, namesakes.get(posixpath.basename(path)))
                elif path not in damaged and has_length(
                    disk, f"{dbpath}/{path}", file["bytes"] + 1
                ):
                    if path not in claimed:  # an edit may have pushed valid lines into the excess
                        await verify(disk, f"{dbpath}/{path}", file, BLOCK_BYTES)
                    self.cut_excess(path, file["bytes"], is_claimed=path in claimed)
            except (OSError, StorageDamagedError) as error:
                self._ignore(path, str(error))
        for name in inventory.journal.unlisted:
            with suppress(OSError):
                if not is_behind_link(disk, dbpath, path := f"{JOURNAL}/{name}"):
                    self._move(path, None)
        record.save()

    def cut_excess(self, path: str, size: int, *, is_claimed: bool) -> None:
        """Truncate a file to its valid length, after saving any excess that is not the server's."""
        disk, kept = self._disk, f"{self._kept}/{path}"
        if not (is_claimed and _resembles_records(self._excess(path, size))):
            try:
                write_file(disk, f"{self._dbpath}/{kept}", self._excess(path, size))
            except OSError:
                with suppress(OSError):
                    remove_data_file(disk, self._dbpath, kept)
                raise
            self._report(path)
        truncate_excess(disk, f"{self._dbpath}/{path}", size)

    def _excess(self, path: str, offset: int) -> Iterator[bytes]:
        with closing(self._disk.open(f"{self._dbpath}/{path}")) as file:
            while block := file.read_at(offset, BLOCK_BYTES):
                offset += len(block)
                yield block

    def _move(self, path: str, namesake: str | None) -> None:
        """Set a file aside, unless a linked directory makes it the listed file `namesake`."""
        # `relocation.move_files` would leave a plan that fails every startup on a full disk.
        disk, target = self._disk, f"{self._dbpath}/{self._kept}/{path}"
        make_durable_dirs(disk, posixpath.dirname(target))
        disk.rename(f"{self._dbpath}/{path}", target)
        if namesake and not disk.exists(f"{self._dbpath}/{namesake}"):
            disk.rename(target, f"{self._dbpath}/{path}")
            disk.fsync_dir(posixpath.dirname(f"{self._dbpath}/{path}"))
            _finish_removal(disk, self._dbpath, f"{self._kept}/{path}")
            return
        disk.fsync_dir(posixpath.dirname(target))
        self._report(path)
        _finish_removal(disk, self._dbpath, path)

    def _ignore(self, path: str, reason: str) -> None:
        self._log.warning(
            7100071,
            "Ignoring data that the manifest does not list",
            file=f"{self._dbpath}/{path}",
            error=reason,
            remedy=_REMEDY,
        )

    def _report(self, path: str) -> None:
        self._log.warning(
            7100070,
            "Set aside data that the manifest does not list",
            source=f"{self._dbpath}/{path}",
            file=f"{self._dbpath}/{self._kept}/{path}",
            remedy=_JOURNAL_REMEDY if path.startswith(JOURNAL) else _REMEDY,
        )


def _resembles_records(blocks: Iterator[bytes]) -> bool:
    """Return whether each line begins like the server's. A power cut may leave zeros anywhere."""
    starts = [b""]
    for block in blocks:
        starts = [line[: len(_LINE_START)] for line in (starts[-1] + block).split(b"\n")]
        if not all(_LINE_START.startswith(start.partition(b"\0")[0]) for start in starts):
            return False
    return True


def remove_data_file(disk: Disk, dbpath: str, path: str) -> None:
    """Remove a data file durably, and any directories left empty, except the top-level ones."""
    if disk.exists(f"{dbpath}/{path}"):
        disk.remove(f"{dbpath}/{path}")
        _finish_removal(disk, dbpath, path)


def _finish_removal(disk: Disk, dbpath: str, path: str) -> None:
    directory = posixpath.dirname(path)
    disk.fsync_dir(f"{dbpath}/{directory}")  # the file must not reappear after its claim has ended
    while "/" in directory and relocation.remove_if_empty(disk, f"{dbpath}/{directory}"):
        directory = posixpath.dirname(directory)
