"""Raft snapshots: pinning a checkpoint for transfer, and receiving and installing one.

A snapshot is a manifest plus the valid bytes of the files that it lists. Checkpoints continue while
it is pinned: they append after those bytes and defer the removal of those files.

The receiver writes the files under file numbers of its own. It claims them, and later the files
that they replace, so that startup removes the unlisted ones. Installation has three steps:

1. Make the first segment of the new log durable as `journal/<first>.jsonl.new`.
2. Replace the manifest. This is the commit point.
3. Remove the old log and rename the new segment.

If startup finds a `.new` segment that continues from the manifest's position, it performs step 3.
Any other `.new` segment is from an installation that never reached step 2, and is removed (see
`read_journal`).
"""

from __future__ import annotations

import asyncio
import posixpath
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import closing, suppress
from typing import Any, Final

from msgspec import Struct

from psdb_base.errors import Code, MongoError
from psdb_store.engine import Engine
from psdb_store.errors import StorageDamagedError, is_disk_full
from psdb_store.files import delayed_state
from psdb_store.files.claims import Claim
from psdb_store.files.data_file import check_exists, new_digest, verify
from psdb_store.files.durable import parse_metadata_line, replace_file
from psdb_store.files.free_space import PROBE_SECONDS, check_room
from psdb_store.files.inventory import has_pending_moves
from psdb_store.files.manifest import (
    FORMAT,
    NAME,
    entry_format_of,
    files_of,
    is_data_path,
    line_of,
    position_of,
    read_manifest,
    with_normalized_paths,
    without_data,
)
from psdb_store.files.snapshot_derived import IncomingDerived, derived_pieces
from psdb_store.log.journal import THREAD as JOURNAL_THREAD
from psdb_store.log.recovery import NEW_SUFFIX
from psdb_store.log.segments import Position, first_segment, header_line
from psdb_world.ports import DiskFile

THREAD: Final = "snapshot"
WITH_LOG: Final = "log"
"""The value of `_psdbBackupBegin` with which a backup takes the log instead of a new checkpoint."""


class PinnedSnapshot(Struct):
    """A snapshot whose files can be read until it is released.

    Attributes:
        line: The manifest as stored.
        manifest: The parsed manifest.
        position: The snapshot's log position.
    """

    line: bytes
    manifest: dict[str, Any]
    position: Position
    _engine: Engine
    _release: Callable[[], None]
    _read_to: tuple[str, int] = ("", 0)
    _digest: Any = None

    @property
    def files(self) -> list[dict[str, Any]]:
        """The manifest entries of the snapshot's files."""
        return files_of(self.manifest)

    def omit_data(self) -> None:
        """Reduce the snapshot to its log position and configuration, for a witness."""
        self.manifest = without_data(self.manifest)
        self.line = line_of(self.manifest).rstrip(b"\n")

    async def read(self, file: dict[str, Any], offset: int, size_bytes: int) -> bytes:
        """Read a chunk of a file, stopping at its length in the snapshot.

        A file that is read in order is verified on the way. If it is damaged, this reports that and
        raises StorageDamagedError instead of returning the last chunk.
        """
        engine, disk = self._engine, self._engine.world.disk
        path = f"{engine.dbpath}/{file['path']}"
        size_bytes = min(size_bytes, file["bytes"] - offset)
        is_next = bool(offset) and self._read_to == (file["path"], offset)
        self._digest = digest = self._digest if is_next else None if offset else new_digest()
        self._read_to = file["path"], offset + size_bytes

        def work() -> bytes:
            check_exists(disk, path)
            with closing(disk.open(path)) as opened:
                data = opened.read_at(offset, size_bytes)
            if digest is not None:
                digest.update(data)
            return data

        engine.check_not_damaged()
        try:
            data: bytes = await disk.submit(THREAD, work)
            is_last = offset + size_bytes == file["bytes"]
            differs = is_last and digest is not None and digest.hexdigest() != file["digest"]
            if len(data) != size_bytes or differs:
                await verify(disk, path, file, engine.options.block_bytes)  # raises with the line
                raise MongoError(Code.OPERATION_FAILED, f"{path} changed while it was read")
        except StorageDamagedError as error:
            engine.damage.report(path, error)
            raise
        return data

    async def derived(self, piece_bytes: int) -> AsyncIterator[tuple[int, int, bytes]]:
        """Yield the arguments of `IncomingSnapshot.write` for the derived files."""
        disk, dbpath, first = self._engine.world.disk, self._engine.dbpath, len(self.files)
        async for number, offset, data in derived_pieces(disk, dbpath, self.manifest, piece_bytes):
            yield first + number, offset, data

    def release(self) -> None:
        """Allow checkpoints to remove the files and log segments that only this snapshot needs."""
        self._release()


async def pin(engine: Engine) -> PinnedSnapshot:
    """Pin the latest checkpoint, which is empty if none has run, and the log after it."""
    engine.check_not_damaged()
    if engine.is_witness:
        raise MongoError(Code.NOT_PRIMARY_OR_SECONDARY, "an arbiter has no data to copy")
    checkpointer = engine.checkpointer
    # Pin the log before reading the manifest: a checkpoint that finishes meanwhile must not trim
    # the entries that follow the snapshot.
    unpin_log = engine.log_reader.pin(checkpointer.position.index)
    try:
        line, release = await checkpointer.obsolete.pin()
    except BaseException:
        unpin_log()
        raise

    def release_all() -> None:
        release()
        unpin_log()

    manifest = _parse(line)
    return PinnedSnapshot(line, manifest, position_of(manifest), engine, release_all)


class IncomingSnapshot:
    """A snapshot that is being received.

    Args:
        engine: The engine whose data the snapshot will replace.
        line: The sender's manifest line.

    Attributes:
        manifest: The manifest, with paths rewritten for this data directory.
        position: The snapshot's log position.
    """

    def __init__(self, engine: Engine, line: bytes) -> None:
        self._engine = engine
        self._disk = engine.world.disk
        self.manifest = without_data(_parse(line)) if engine.is_witness else _parse(line)
        self.position = position_of(self.manifest)
        self._files = files_of(self.manifest)
        next_file_number = engine.checkpointer.next_file_number
        for file in self._files:
            number = next_file_number()
            file["path"] = f"{posixpath.dirname(file['path'])}/{number:08d}.jsonl"
            if not is_data_path(file["path"]):
                raise MongoError(
                    Code.OPERATION_FAILED, f"the snapshot has an invalid path: {file['path']}"
                )
        self.manifest["nextFile"] = next_file_number()
        self._derived = IncomingDerived(self._disk, engine.dbpath, self.manifest)
        self._open: tuple[int, DiskFile] | None = None

    async def write(self, number: int, offset: int, data: bytes) -> None:
        """Write the next chunk of a file. Chunks must arrive in order."""
        if not 0 <= number < len(self._files) + self._derived.count:
            raise MongoError(Code.BAD_VALUE, f"the snapshot has no file {number}")
        self._check_engine_open()
        try:
            await self._disk.submit(THREAD, lambda: self._write(number, offset, data))
        except OSError as error:
            if is_disk_full(error):
                self._engine.blocks.note_full_disk()  # the next attempt may fit without them
            raise

    def _write(self, number: int, offset: int, data: bytes) -> None:
        if number >= len(self._files):
            self._derived.write(number - len(self._files), offset, data)
            return
        if self._open is None:  # do not take the journal's space for a copy that cannot fit
            size = sum(file["bytes"] for file in self._files[number:])
            check_room(self._disk, self._engine.dbpath, size, is_optional=False)
            self._engine.checkpointer.claims.add(self, _claim_of(self.manifest))
        if self._open is None or self._open[0] != number:
            self._close()
            path = self._path(self._files[number])
            self._disk.make_dirs(posixpath.dirname(path))
            self._open = number, self._disk.open(path)
        file = self._open[1]
        if file.size() != offset:
            raise MongoError(Code.OPERATION_FAILED, "a chunk of the snapshot is missing")
        file.write(data)

    def _check_engine_open(self) -> None:
        """Raise once another snapshot is being installed, because it reuses these file numbers."""
        if self._engine.is_closed:
            raise MongoError(Code.OPERATION_FAILED, "another snapshot was installed meanwhile")

    def _path(self, file: dict[str, Any]) -> str:
        return f"{self._engine.dbpath}/{file['path']}"

    def _close(self) -> None:
        opened, self._open = self._open, None
        if opened is not None:
            try:
                opened[1].fdatasync()
            finally:
                opened[1].close()

    async def finish(self) -> None:
        """Make all files durable and verify them against the manifest. Raises on a mismatch."""
        self._check_engine_open()
        await self._disk.submit(THREAD, self._close)
        await self._disk.submit(THREAD, self._sync_directories)
        for file in self._files:
            await verify(self._disk, self._path(file), file, self._engine.options.block_bytes)
        await self._disk.submit(THREAD, self._derived.verify)

    def _sync_directories(self) -> None:
        """Fsync every directory that contains a received file, and its ancestors, once each."""
        directories: dict[str, None] = {}
        for file in self._files:
            directory = posixpath.dirname(self._path(file))
            while directory != posixpath.dirname(self._engine.dbpath):
                directories[directory] = None
                directory = posixpath.dirname(directory)
        for directory in directories:
            self._disk.fsync_dir(directory)

    async def abandon(self) -> None:
        """Remove the files received so far, unless the engine is closed.

        A closed engine is being replaced by this snapshot or by another one that uses the same file
        numbers. Startup removes the claimed files that the manifest does not list.
        """
        if self._engine.is_closed:
            return
        await self._disk.submit(THREAD, self._remove)

    def _remove(self) -> None:
        opened, self._open = self._open, None
        if opened is not None:
            opened[1].close()  # no fsync: it may be what failed
        self._derived.remove()
        for file in self._files:
            if self._disk.exists(self._path(file)):
                self._disk.remove(self._path(file))
                self._disk.fsync_dir(posixpath.dirname(self._path(file)))
        self._engine.checkpointer.claims.release(self)

    async def install(self) -> Engine:
        """Replace the engine's data with the snapshot and return a newly opened engine.

        The old engine is closed, and its collections are marked as dropped so that their cursors
        fail.
        """
        return await reopen(self._engine, self._switch)

    def _switch(self) -> None:
        switch_manifest(self._engine, self.manifest)
        self._derived.install()


def switch_manifest(engine: Engine, manifest: dict[str, Any]) -> None:
    """Replace the manifest of a closed engine, and start an empty log at its position."""
    disk, position = engine.world.disk, position_of(manifest)
    directory = f"{engine.dbpath}/journal"
    engine.member.lower_log_end(position.index)
    segment = first_segment(position, engine.world.clock.now_ms(), entry_format_of(manifest))
    file = disk.open(f"{directory}/{segment.name}{NEW_SUFFIX}")
    file.truncate(0)
    file.write(header_line(segment))
    file.fdatasync()
    file.close()
    disk.fsync_dir(directory)
    replace_manifest(engine, manifest, continues_log=False)


def replace_manifest(engine: Engine, manifest: dict[str, Any], *, continues_log: bool) -> None:
    """Replace the manifest of a closed engine. The next startup removes the old one's files."""
    disk = engine.world.disk
    if delayed_state.files_to_keep(engine):
        delayed_state.replace_manifest(engine, line_of(manifest), continues_log=continues_log)
        return
    with suppress(StorageDamagedError):  # its files are then unknown, and are set aside
        engine.checkpointer.claims.add(engine, _claim_of(read_manifest(disk, engine.dbpath)))
    replace_file(disk, f"{engine.dbpath}/{NAME}", line_of(manifest))


def _claim_of(manifest: dict[str, Any]) -> Claim:
    return Claim(file["path"] for file in files_of(manifest))


async def reopen(old: Engine, replace_files: Callable[[], None]) -> Engine:
    """Close an engine without saving, replace its files, and return a newly opened engine."""
    disk = old.world.disk

    def replace() -> None:
        if not has_pending_moves(disk, old.dbpath):  # otherwise startup completes the last attempt
            replace_files()

    await old.close(save=False, keep_lock=True)
    try:
        await disk.submit(THREAD, lambda: None)  # drain another snapshot's pending write
        await _given_space(lambda: disk.submit(JOURNAL_THREAD, replace))
    finally:
        old.release_lock()
    for c in old.catalog.all():
        c.dropped = True
    return await _given_space(
        lambda: Engine.open(old.world, old.dbpath, clock=old.clock, options=old.options)
    )


async def _given_space[T](attempt: Callable[[], Awaitable[T]]) -> T:
    """Repeat a step for as long as the disk is full, because there is no engine to return to."""
    while True:
        try:
            return await attempt()
        except OSError as error:
            if not is_disk_full(error):
                raise
        await asyncio.sleep(PROBE_SECONDS)


def _parse(line: bytes) -> dict[str, Any]:
    manifest = parse_metadata_line("the snapshot's manifest", line, "manifest", FORMAT)
    return with_normalized_paths(manifest)
