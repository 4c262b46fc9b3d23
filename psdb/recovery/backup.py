"""`psdb backup`: a physical copy of each member's last checkpoint and of the log after it.

The source is only read, so it may be on a full or read-only disk. A running server is copied over
the wire and keeps serving. In a sharded cluster, the router cuts all logs at one cluster time; see
`psdb_router.commands.admin.backup`.
"""

from __future__ import annotations

import asyncio
import sys
from contextlib import ExitStack, closing, suppress
from pathlib import Path

from psdb.archive.pinned import Pieces, Pinned, RunCommand
from psdb.client.target import Target
from psdb.directory import backup_files, data_directory, secured_directory
from psdb.directory.backup_files import Index
from psdb.directory.data_directory import DISK
from psdb.directory.members import stopped_members
from psdb.embedded import lease
from psdb.embedded.directory import EXISTING, READ_ONLY, TOOL
from psdb.recovery.external_shards import external_databases
from psdb.recovery.times import cluster_text
from psdb.terminal.exit_codes import EXIT_FAILED
from psdb.terminal.progress import Progress
from psdb_base.documents.values import Document
from psdb_base.errors import Code, MongoError
from psdb_store.files import manifest as manifests
from psdb_store.files import secured_mark
from psdb_store.files.durable import write_file
from psdb_world.ports import World
from psdb_world.real import real_world


def backup(directory: str, source: Target, *, skips_external: bool = False) -> int:
    """Back up a running server, or the files of a data directory. Return the exit code."""
    target, world = Path(directory).absolute(), real_world()
    backup_files.create_empty(target)
    try:
        if source.directory:
            index = _from_directory(world, target, Path(source.directory))
        else:
            index = _from_server(world, target, source)
    except BaseException:
        with suppress(OSError):  # so that the same command can be repeated
            backup_files.clear(world.disk, str(target))
        raise
    when = f", as of {index.time}" if index.time else ""
    sys.stdout.write(f"backed up {', '.join(index.members)} to {directory}{when}\n")
    omitted = external_databases(target, index)
    for shard, names in omitted.items():
        _warn(f"the backup lacks the databases of the external shard {shard}: {', '.join(names)}")
    if omitted and not skips_external:
        _warn("back them up with their server's tools, and add --skipExternalShards")
        return EXIT_FAILED
    return 0


def _warn(text: str) -> None:
    sys.stderr.write(f"psdb backup: {text}\n")


def _from_directory(world: World, target: Path, dbpath: Path) -> Index:
    """Copy the files of a stopped deployment, or those of the server of `psdb.open`."""
    is_secured = bool(secured_directory.marks(dbpath))
    try:
        return _from_files(world, target, dbpath, is_secured=is_secured)
    except MongoError as error:
        if error.code != Code.DB_PATH_IN_USE:
            raise
    held = lease.acquire(dbpath, flags=[TOOL, EXISTING, READ_ONLY])
    try:  # that server always requires its own login, which says nothing about the directory
        return _from_server(world, target, Target.parse(held.uri), is_secured=is_secured)
    finally:
        held.release()


def _from_files(world: World, target: Path, dbpath: Path, *, is_secured: bool) -> Index:
    """Copy a stopped member, or all members of `psdb up`."""
    with stopped_members(dbpath, data_directory.kind_of(dbpath), _warn) as members:
        size = backup_files.data_bytes(member.manifest for member in members.values())
        with Progress("psdb backup", size) as progress:
            for name, member in members.items():
                backup_files.copy_member(DISK, member, world, f"{target}/{name}", progress)
    log_ends = {name: member.journal.end.index for name, member in members.items()}
    if is_secured:
        secured_mark.write(world.disk, str(target))
    return asyncio.run(backup_files.write_index(world.disk, str(target), log_ends))


def _from_server(
    world: World, target: Path, source: Target, *, is_secured: bool | None = None
) -> Index:
    with source.client() as client:

        async def run(command: Document) -> Document:
            return await asyncio.to_thread(client.admin.command, command)

        return asyncio.run(download(world, run, str(target), is_secured=is_secured))


async def download(
    world: World, run: RunCommand, target: str, *, is_secured: bool | None = None
) -> Index:
    """Back up a running member, or every member behind a router, into an empty directory.

    The backup is marked as secured if one of the servers is, unless `is_secured` decides that.
    """
    pinned = await Pinned.begin(run)

    async def write(pieces: Pieces) -> None:
        """Write the files of one member, which arrive one after another."""
        with ExitStack() as current:
            name = ""
            async for path, block in pieces:
                if path != name:
                    current.close()
                    write_file(world.disk, f"{target}/{(name := path)}", ())
                    file = current.enter_context(closing(world.disk.open(f"{target}/{path}")))
                    current.callback(file.fdatasync)
                file.write(block)
                if manifests.is_data_path(path.partition("/")[2]):  # the log's size is not known
                    progress.add(len(block))

    with Progress("psdb backup", pinned.size) as progress:
        await pinned.copy(write, world.clock.now_ms())
    if pinned.is_secured if is_secured is None else is_secured:
        secured_mark.write(world.disk, target)
    time = cluster_text(pinned.time) if "time" in pinned.reply else ""
    return await backup_files.write_index(world.disk, target, pinned.log_ends, time)
