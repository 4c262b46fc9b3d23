"""A backup or a stopped deployment of several servers, detached so that one process can read it.

As stored, its servers would wait for their replica sets and contact the original's addresses. The
most recent member of each set therefore gets the changes of a restore, with all servers in one
process. Those changes are made on an `OverlayDisk` that is never committed.
"""

from __future__ import annotations

import asyncio
import re
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Final

import msgspec
from msgspec.structs import replace

from psdb.directory import backup_files, data_directory
from psdb.directory.backup_files import SINGLE
from psdb.directory.data_directory import BACKUP_INDEX, CONFIG
from psdb.directory.members import latest_members, stopped_members
from psdb.directory.new_cluster import NewCluster, Placement, detach
from psdb.launch.cluster import host_of
from psdb_store.engine import Engine
from psdb_store.files.inventory import JOURNAL, Inventory, take_inventory
from psdb_store.log.hard_state import HardState
from psdb_store.options import StoreOptions
from psdb_world.files.overlay_disk import OverlayDisk
from psdb_world.ports import World
from psdb_world.real import real_world

_SHARD_NAME: Final = re.compile(rb'"shardName":("(?:[^"\\]|\\.)*")')
_OPTIONS: Final = StoreOptions(background=False, leaves_set=True)


class _InProcess(NewCluster):
    def host_string(self, name: str) -> str:
        return host_of(name)


@contextmanager
def opened(
    source: Path, disk: OverlayDisk, warn: Callable[[str], None]
) -> Iterator[dict[str, Inventory]]:
    """Yield each server as it was stored, by the name of its shard, and keep others out.

    `warn` receives the reasons why the directory may lack data.
    """
    world = replace(real_world(), disk=disk)
    with ExitStack() as locks:
        members = _members(source, locks, warn)
        asyncio.run(_detach(world, members, warn))
        yield members


def _members(source: Path, locks: ExitStack, warn: Callable[[str], None]) -> dict[str, Inventory]:
    if (source / BACKUP_INDEX).exists():
        index = backup_files.read_index(source)
        return latest_members(
            {name: backup_files.read_member(source, index, name) for name in index.members}
        )

    def members_of(path: Path, kind: data_directory.Kind) -> dict[str, Inventory]:
        locks.enter_context(data_directory.stopped(path, kind))
        with stopped_members(path, kind, warn) as members:
            return members

    kind = data_directory.kind_of(source)
    if kind != "one process":
        return latest_members(members_of(source, kind))
    names = data_directory.servers_in(source)
    servers = [members_of(source / name, "server")[SINGLE] for name in names]
    servers.sort(key=lambda member: member.recency)
    return latest_members({name: member for member in servers if (name := _shard_name(member))})


def _shard_name(member: Inventory) -> str | None:
    """Return a server's name in its cluster. Its operator has chosen that of its directory."""
    if data_directory.has_shards(member):
        return CONFIG
    texts = data_directory.shard_identities(Path(member.dbpath), member)
    names = _SHARD_NAME.findall(b"".join(texts))
    return msgspec.json.decode(names[-1], type=str) if names else None


async def _detach(world: World, members: dict[str, Inventory], warn: Callable[[str], None]) -> None:
    cluster = _InProcess(world.random.object_id(), dict.fromkeys(members), Placement(), warn)
    for name, member in members.items():
        await _become_new_member(world, member)
        if CONFIG not in members and not data_directory.is_in_cluster(member):
            continue
        engine = await Engine.open(world, member.dbpath, options=_OPTIONS)
        try:
            if CONFIG in members:
                await cluster.rewrite(name, engine)
            else:
                warn(
                    f"{member.dbpath} is only a part of a sharded cluster: it lacks the documents "
                    "of the other servers, and may have outdated copies of some. Name the "
                    "directory of `psdb up`, or a backup that was made through a router"
                )
                await detach(engine)
        finally:
            await engine.close()


async def _become_new_member(world: World, member: Inventory) -> None:
    """Replace `member.json`, and the journal if its files do not end where the inventory does."""
    await HardState.create(world, member.dbpath)
    log, directory = member.journal, f"{member.dbpath}/{JOURNAL}"
    # A backup of format 1 has no journal, and that of a delayed member has unapplied entries.
    if (
        not log.segments
        or log.end != (await take_inventory(world.disk, member.dbpath, 0)).journal.end
    ):
        backup_files.clear(world.disk, directory)
        backup_files.copy_journal(member, world, member.dbpath)
