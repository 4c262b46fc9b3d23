"""The two ways in which a running member leaves its replica set: with its data, or without."""

from __future__ import annotations

from functools import partial
from typing import Final

from psdb_base.errors import Code, MongoError
from psdb_store.engine import Engine
from psdb_store.files import relocation
from psdb_store.files.durable import make_durable_dirs, replace_file
from psdb_store.files.inventory import JOURNAL, all_paths, data_paths
from psdb_store.files.manifest import read_manifest
from psdb_store.files.snapshot import reopen, switch_manifest
from psdb_store.log import hard_state
from psdb_store.log.hard_state import LOCAL_LOG_END
from psdb_store.log.segments import START, first_segment, header_line

KEPT: Final = "rollback"
"""The subdirectory that keeps the abandoned data directories."""
_STAGING: Final = "rollback.tmp"


async def set_aside(engine: Engine) -> tuple[Engine, str]:
    """Move an engine's files to a subdirectory. Return a new, empty member and that path."""
    disk, dbpath = engine.world.disk, engine.dbpath
    kept = relocation.unused_directory(disk, dbpath, KEPT)

    def move() -> None:
        engine.member.remove(LOCAL_LOG_END)  # the `local` database stays with the new member
        paths = all_paths(disk, dbpath)
        phases = [[(path, f"{kept}/{path}") for path in paths]]
        # Files behind a link stay, and startup would take them for those of a lost journal.
        if set(data_paths(disk, dbpath)).difference(paths):
            phases.append(_stage_empty_member(engine))
        relocation.move_files(disk, dbpath, *phases)

    return await reopen(engine, move), f"{dbpath}/{kept}"


def _stage_empty_member(engine: Engine) -> relocation.Moves:
    world, staging = engine.world, f"{engine.dbpath}/{_STAGING}"
    member = {"id": world.random.uuid().hex(), "term": 0, "vote": None}
    segment = first_segment(START, world.clock.now_ms(), 1)
    files = {
        hard_state.NAME: hard_state.member_line(member),
        f"{JOURNAL}/{segment.name}": header_line(segment),
    }
    make_durable_dirs(world.disk, f"{staging}/{JOURNAL}")
    for path, content in files.items():
        replace_file(world.disk, f"{staging}/{path}", content)
    return [(f"{_STAGING}/{path}", path) for path in files]


async def forget_set(engine: Engine) -> Engine:
    """Return a standalone engine that has this one's data, but no configuration and no old log."""
    writer = engine.writer
    writer.check_writable()
    writer.refusal = MongoError(Code.INTERRUPTED_DUE_TO_REPL_STATE_CHANGE, "local is being dropped")
    writer.append_noop()
    await engine.checkpoint()
    await engine.member.change_id(engine.world.random.uuid().hex())
    manifest = read_manifest(engine.world.disk, engine.dbpath)
    manifest |= {"membership": None, "terms": []}
    del manifest["membershipIndex"]
    engine = await reopen(engine, partial(switch_manifest, engine, manifest))
    await engine.member.clear_marks()
    return engine
