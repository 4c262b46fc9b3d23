"""`psdb restore`: a new data directory from a backup, optionally rolled forward to a later time.

The directory is marked as incomplete until everything in it is durable. No server starts on a
marked directory, and another restore may replace its content.
"""

from __future__ import annotations

import asyncio
import shutil
import sys
from pathlib import Path

from psdb.cli.progress import Progress
from psdb.launch.data_directory import DirectoryError
from psdb.recovery import backup_files, replay, restored_layout
from psdb.recovery.times import Limit
from psdb_base.documents.values import Document
from psdb_store.engine import Engine
from psdb_store.files import manifest as manifests
from psdb_store.files.inventory import JOURNAL, RESTORING, Inventory
from psdb_store.log.hard_state import HardState
from psdb_store.options import StoreOptions
from psdb_world.files import ownership
from psdb_world.files.file_lock import lock_file
from psdb_world.real import RealDisk, real_world


def restore(directory: str, dbpath: str, replay_from: str | None, until: Limit | None) -> int:
    """Restore a backup into an empty data directory. Return the exit code."""
    source, target = Path(directory), Path(dbpath).absolute()
    if until is not None and replay_from is None:
        raise ValueError("--until needs --replayFrom, the data directory whose journal is replayed")
    index = backup_files.read_index(source)
    members = _latest_of_each_set(
        {name: backup_files.read_member(source, index, name) for name in index.members}
    )
    for other in filter(None, (directory, replay_from)):
        if Path(other).resolve().is_relative_to(target.resolve()):
            raise DirectoryError(f"{other} is inside {target}; restore into another directory")
    if replay_from is not None:
        members = replay.roll_forward(members, Path(replay_from), until)
    ownership.preserve(str(target))
    if not (target / RESTORING).exists():
        backup_files.create_empty(target)
    try:
        unlock = lock_file(str(target / RESTORING))
    except BlockingIOError:
        raise DirectoryError(f"another restore into {target} is running") from None
    try:
        _clear(target)
        _restore_all(members, target, is_cluster=index.cluster)
        (target / RESTORING).unlink()
        RealDisk().fsync_dir(str(target))
    finally:
        unlock()
    return 0


def _latest_of_each_set(members: dict[str, Inventory]) -> dict[str, Inventory]:
    """Return the members to restore.

    The backup of a stopped deployment has every member of a set. Only the most recent one is
    restored, because a set can be initiated only if its other members are empty.
    """
    chosen: dict[str, str] = {}
    for name in sorted(members, key=lambda name: members[name].recency):
        chosen[replay.set_of(name, members[name])] = name
    return {name: member for name, member in members.items() if name in chosen.values()}


def _clear(target: Path) -> None:
    """Make the mark durable, and remove what an interrupted restore has left."""
    RealDisk().fsync_dir(str(target))
    for path in target.iterdir():
        if path.name in (RESTORING, "lost+found"):
            continue
        if path.is_dir() and not path.is_symlink():
            shutil.rmtree(path)
        else:
            path.unlink()


def _restore_all(members: dict[str, Inventory], target: Path, *, is_cluster: bool) -> None:
    restored: dict[Path, Document | None] = {}
    for name, member in members.items():
        config, into = member.membership, target / name if is_cluster else target
        if is_cluster and config and name.rpartition("-")[0] == config["_id"]:
            into = target / f"{config['_id']}-0"  # `psdb up` initiates a set on this member
        with Progress("psdb restore", backup_files.data_bytes([member.manifest])) as progress:
            backup_files.copy_member(member, into, progress)
        documents = asyncio.run(_apply_log(str(into)))
        _restart_log(into)
        sys.stdout.write(f"restored {documents} documents to {into}\n")
        restored[into] = config
    restored_layout.write(target, restored)


async def _apply_log(dbpath: str) -> int:
    """Load a member, which checks it, and checkpoint its log. Return the number of documents.

    The replica set configuration is not restored, so the member has to be initiated again.
    """
    world = real_world()
    await HardState.create(world, dbpath)
    with Progress("psdb restore", 0, "documents") as progress:
        options = StoreOptions(background=False, leaves_set=True, on_loading=progress.update)
        engine = await Engine.open(world, dbpath, options=options)
    try:
        await engine.checkpoint()
        return sum(c.count for c in engine.catalog.all())
    finally:
        await engine.close()


def _restart_log(dbpath: Path) -> None:
    """Remove the checkpointed log, whose configurations new members would otherwise receive."""
    shutil.rmtree(dbpath / JOURNAL)
    manifest = manifests.read_manifest(RealDisk(), str(dbpath))
    backup_files.write_journal(dbpath, manifest, manifests.entry_format_of(manifest), ())
