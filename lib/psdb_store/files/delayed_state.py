"""Keeping the state of a delayed member whose files are replaced by a copy of another member's.

The copy has every write up to now, including the accident that the delay is meant to undo. The old
files therefore move to `delayed/<number>`, which is a data directory that the tools can read.
"""

from __future__ import annotations

import posixpath
from bisect import bisect_right
from contextlib import suppress
from typing import Final

from psdb_store.engine import Engine
from psdb_store.errors import StorageDamagedError
from psdb_store.files import manifest as manifests
from psdb_store.files import relocation
from psdb_store.files.durable import make_durable_dirs, replace_file
from psdb_store.files.inventory import JOURNAL
from psdb_store.log import hard_state
from psdb_store.log.history import segment_names
from psdb_store.log.segments import segment_name

KEPT: Final = "delayed"
_STAGING: Final = "delayed.tmp"


def files_to_keep(engine: Engine) -> list[str]:
    """Return the manifest and the data files if the member is delayed, and otherwise nothing."""
    seconds, after = engine.state.delay_of(engine.member.id, engine.member.marks)
    if seconds and engine.commit_index >= after and not engine.options.alone:
        with suppress(StorageDamagedError):  # startup sets aside the files of a lost manifest
            manifest = manifests.read_manifest(engine.world.disk, engine.dbpath)
            return [manifests.NAME, *(file["path"] for file in manifests.files_of(manifest))]
    return []


def replace_manifest(engine: Engine, line: bytes, *, continues_log: bool) -> None:
    """Move the files of a closed engine aside and install a manifest, in one atomic step."""
    disk, dbpath = engine.world.disk, engine.dbpath
    kept, paths = relocation.unused_directory(disk, dbpath, KEPT), files_to_keep(engine)
    segments = [f"{JOURNAL}/{name}" for name in segment_names(disk, dbpath)]
    if continues_log:  # the segments are then copied, except those before the checkpoint
        first = f"{JOURNAL}/{segment_name(manifests.read_manifest(disk, dbpath)['index'] + 1)}"
        del segments[: max(0, bisect_right(segments, first) - 1)]
    make_durable_dirs(disk, f"{dbpath}/{_STAGING}")
    member = hard_state.read_member(disk, dbpath) or {}
    member.pop(hard_state.LOCAL_LOG_END, None)
    replace_file(disk, f"{dbpath}/{_STAGING}/{hard_state.NAME}", hard_state.member_line(member))
    replace_file(disk, f"{dbpath}/{_STAGING}/{manifests.NAME}", line)
    moves = [(path, f"{kept}/{path}") for path in paths if disk.exists(f"{dbpath}/{path}")]
    moves.append((f"{_STAGING}/{hard_state.NAME}", f"{kept}/{hard_state.NAME}"))
    for path in segments:
        source = f"{_STAGING}/{posixpath.basename(path)}" if continues_log else path
        if continues_log:
            replace_file(disk, f"{dbpath}/{source}", disk.read(f"{dbpath}/{path}"))
        moves.append((source, f"{kept}/{path}"))
    engine.log.warning(
        7100072,
        "Setting aside the state of a delayed member, which must copy the current data",
        directory=f"{dbpath}/{kept}",
    )
    relocation.move_files(disk, dbpath, moves, [(f"{_STAGING}/{manifests.NAME}", manifests.NAME)])
