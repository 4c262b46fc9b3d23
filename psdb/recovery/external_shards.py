"""The databases that a backup lacks, because its catalog places them on external shards."""

from __future__ import annotations

import asyncio
from pathlib import Path

from msgspec.structs import replace

from psdb.directory import backup_files
from psdb.directory.backup_files import Index
from psdb.directory.data_directory import CONFIG, by_set
from psdb.directory.stored_addresses import documents
from psdb_store.engine import Engine
from psdb_store.log.hard_state import HardState
from psdb_store.options import StoreOptions
from psdb_world.files.overlay_disk import OverlayDisk
from psdb_world.real import real_world


def external_databases(backup: Path, index: Index) -> dict[str, list[str]]:
    """Return the names of the databases on each external shard that has any."""
    names = [CONFIG] if CONFIG in index.members else by_set(index.members, "processes").get(CONFIG)
    if not names:
        return {}
    copies = [backup_files.read_member(backup, index, name) for name in names]
    return asyncio.run(_read_catalog(max(copies, key=lambda copy: copy.recency).dbpath))


async def _read_catalog(dbpath: str) -> dict[str, list[str]]:
    world = replace(real_world(), disk=OverlayDisk())
    await HardState.create(world, dbpath)
    options = StoreOptions(background=False, leaves_set=True)
    engine = await Engine.open(world, dbpath, options=options)
    try:
        external = {row["_id"] for row in documents(engine, "config", "shards") if "engine" in row}
        found: dict[str, list[str]] = {}
        for row in documents(engine, "config", "databases"):
            if row["primary"] in external:
                found.setdefault(row["primary"], []).append(row["_id"])
        return found
    finally:
        await engine.close(save=False)
