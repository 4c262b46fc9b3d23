"""Replacing the files of a damaged member with another member's checkpoint.

The member may have acknowledged entries after that checkpoint, and a majority may depend on them.
It therefore keeps its own log if that continues the checkpoint; see `log_after`.
"""

from __future__ import annotations

from enum import Enum, auto
from functools import partial

from psdb_store.engine import Engine
from psdb_store.errors import StorageDamagedError
from psdb_store.files import delayed_state, relocation
from psdb_store.files import manifest as manifests
from psdb_store.files.damage import KEPT
from psdb_store.files.durable import make_durable_dirs, write_file
from psdb_store.files.inventory import JOURNAL, all_paths, check_log_end, take_inventory
from psdb_store.files.snapshot import IncomingSnapshot, reopen, replace_manifest, switch_manifest
from psdb_store.log import history
from psdb_store.log.recovery import read_journal
from psdb_store.log.segments import Position


class OwnLog(Enum):
    """How a member's log relates to a checkpoint."""

    CONTINUES = auto()
    """It contains the checkpoint's entry, and is intact from there on."""
    COVERED = auto()
    """It ends at or before the checkpoint."""
    UNKNOWN = auto()
    """It may have had later entries, which the member can no longer supply."""


async def log_after(engine: Engine, position: Position) -> OwnLog:
    """Compare the log on disk with a checkpoint's position. The engine must have failed."""
    disk, dbpath = engine.world.disk, engine.dbpath
    await engine.journal.settle()
    try:
        journal = await read_journal(disk, f"{dbpath}/{JOURNAL}", position, True, kept_bytes=0)
        check_log_end(JOURNAL, journal, history.recorded_end(disk, dbpath))
    except StorageDamagedError:
        pass
    else:
        return OwnLog.CONTINUES
    try:
        end = (await take_inventory(disk, dbpath, kept_bytes=0)).journal.end
    except StorageDamagedError:
        return OwnLog.UNKNOWN
    return OwnLog.COVERED if end.index <= position.index else OwnLog.UNKNOWN


async def install(engine: Engine, copy: IncomingSnapshot, own_log: OwnLog) -> Engine:
    """Switch to a verified copy, keep the damaged files, and return a newly opened engine."""
    return await reopen(engine, partial(_replace_files, engine, copy, own_log))


def _replace_files(engine: Engine, copy: IncomingSnapshot, own_log: OwnLog) -> None:
    """An interruption leaves a member that is still damaged, and that still knows its set."""
    disk, dbpath = engine.world.disk, engine.dbpath
    # The engine may have written files while the copy was made, whose numbers must not recur.
    copy.manifest["nextFile"] = engine.checkpointer.next_file_number()
    kept = relocation.unused_directory(disk, dbpath, KEPT)
    delayed = set(delayed_state.files_to_keep(engine))  # these stay together, for a repair
    damaged = [
        one for one in all_paths(disk, dbpath) if one in engine.damage and one not in delayed
    ]
    manifest_path = f"{dbpath}/{manifests.NAME}"
    if manifests.NAME in damaged:
        damaged.remove(manifests.NAME)
        write_file(disk, f"{dbpath}/{kept}/{manifests.NAME}", [disk.read(manifest_path)])
    relocation.move_files(disk, dbpath, [(path, f"{kept}/{path}") for path in damaged])
    if own_log is OwnLog.CONTINUES:
        replace_manifest(engine, copy.manifest, continues_log=True)
    else:
        make_durable_dirs(disk, f"{dbpath}/{JOURNAL}")
        switch_manifest(engine, copy.manifest)
