"""`psdb backup`: a physical copy of each member's last checkpoint and of the log after it.

The source is only read, so it may be on a full or read-only disk. A running server is copied over
the wire and keeps serving. In a sharded cluster, the router cuts all logs at one cluster time; see
`psdb_router.commands.admin.backup`.
"""

from __future__ import annotations

import asyncio
import sys
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import suppress
from pathlib import Path
from typing import Final

from psdb.client.target import Target
from psdb.directory import backup_files, data_directory, secured_directory
from psdb.directory.backup_files import SINGLE, Index
from psdb.directory.data_directory import DISK, DirectoryError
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
from psdb_store.files.snapshot import WITH_LOG
from psdb_world.hybrid_clock import timestamp_to_int
from psdb_world.ports import World
from psdb_world.real import real_world

type RunCommand = Callable[[Document], Awaitable[Document]]
"""Runs a command on the database `admin` of the server or router that is backed up."""
_RELEASE_SECONDS: Final = 5.0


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
    is_router = (await run({"hello": 1})).get("msg") == "isdbgrid"
    begun = await run({"_psdbBackupBegin": WITH_LOG})
    pinned: dict[str, Document] = begun["members"] if is_router else {SINGLE: begun}
    size = sum(file["bytes"] for member in pinned.values() for file in member["files"])
    with Progress("psdb backup", size) as progress:
        copies = [
            _MemberCopy(world, run, {"member": name} if is_router else {}, member, progress)
            for name, member in pinned.items()
        ]
        # All at once, because the pin of a member that waited for its turn would expire.
        tasks = [
            asyncio.ensure_future(copy.write(target, name))
            for name, copy in zip(pinned, copies, strict=True)
        ]
        try:
            log_ends = dict(zip(pinned, await asyncio.gather(*tasks), strict=True))
        finally:
            for task in tasks:
                task.cancel()
            await asyncio.gather(*tasks, return_exceptions=True)
    if is_secured is None:
        is_secured = any(reply["secured"] for reply in (begun, *pinned.values()))
    if is_secured:
        secured_mark.write(world.disk, target)
    # Like `--until`, the time of a backup is the first that it does not include.
    time = cluster_text(timestamp_to_int(begun["time"]) + 1) if "time" in begun else ""
    return await backup_files.write_index(world.disk, target, log_ends, time)


class _MemberCopy:
    """The download of one member's pinned files and log.

    Args:
        address: The fields by which a router finds the member.
        pinned: The member's reply to `_psdbBackupBegin`.
    """

    def __init__(
        self, world: World, run: RunCommand, address: Document, pinned: Document, progress: Progress
    ) -> None:
        self._world = world
        self._run = run
        self._address = address
        self._pinned = pinned
        self._progress = progress

    async def write(self, backup_directory: str, name: str) -> int:
        """Write the copy, release the pin, and return the index at which the log ends."""
        try:
            if not backup_files.is_member_name(name):
                raise DirectoryError(f"the name of the shard {name!r} cannot name a directory")
            return await self._write(f"{backup_directory}/{name}")
        finally:
            release = self._run({"_psdbBackupEnd": self._pinned["backup"], **self._address})
            with suppress(Exception):  # the pin then expires
                await asyncio.wait_for(release, _RELEASE_SECONDS)

    async def _write(self, target: str) -> int:
        disk, pinned = self._world.disk, self._pinned
        if "secured" not in pinned:
            raise DirectoryError("the server is too old; use the psdb backup of its own version")
        for number, file in enumerate(pinned["files"]):
            if not manifests.is_data_path(file["path"]):
                raise DirectoryError(f"the server sent a path outside the backup: {file['path']}")
            write_file(disk, f"{target}/{file['path']}", ())
            await self._append(f"{target}/{file['path']}", number)
        write_file(disk, f"{target}/{manifests.NAME}", [bytes(pinned["manifest"]) + b"\n"])
        manifest = manifests.read_manifest(disk, target)
        segment = backup_files.write_journal(
            self._world, target, manifest, pinned["entryFormat"], ()
        )
        await self._append(segment, len(pinned["files"]))
        return int(pinned["logEnd"])

    async def _append(self, path: str, number: int) -> None:
        file = self._world.disk.open(path)
        try:
            async for block in self._blocks(number):
                file.write(block)
                if number < len(self._pinned["files"]):  # the size of the log is not known
                    self._progress.add(len(block))
            file.fdatasync()
        finally:
            file.close()

    async def _blocks(self, number: int) -> AsyncIterator[bytes]:
        command = {"_psdbBackupRead": self._pinned["backup"], "file": number, **self._address}
        offset = 0
        while block := (await self._run({**command, "offset": offset}))["data"]:
            offset += len(block)
            yield block
