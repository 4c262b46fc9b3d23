"""`psdb backup`: a physical copy of each member's last checkpoint and of the log after it.

The source is only read, so it may be on a full or read-only disk. A running server is copied over
the wire and keeps serving. In a sharded cluster, writes are blocked briefly while every member pins
its files, so that the backup is consistent across shards.
"""

from __future__ import annotations

import sys
from collections.abc import Callable, Iterator
from functools import partial
from pathlib import Path
from typing import Any

from pymongo import MongoClient

from psdb.cli.progress import Progress
from psdb.launch import data_directory
from psdb.launch.data_directory import DirectoryError
from psdb.recovery import backup_files
from psdb.recovery.backup_files import SINGLE, counted, write_file
from psdb.tools.connecting import arguments
from psdb_store.files import manifest as manifests
from psdb_store.files.snapshot import WITH_LOG


def backup(directory: str, uri: str, dbpath: str | None) -> int:
    """Back up the server at `uri`, or the stopped one in `dbpath`. Return the exit code."""
    target = Path(directory).absolute()
    backup_files.create_empty(target)
    log_ends = _from_files(target, Path(dbpath)) if dbpath else _from_server(target, uri)
    backup_files.write_index(target, log_ends)
    sys.stdout.write(f"backed up {', '.join(log_ends)} to {directory}\n")
    return 0


def _from_files(target: Path, dbpath: Path) -> dict[str, int]:
    """Copy a stopped member, or all members of `psdb up`. Return the end of each log.

    A member's whole log is copied, because the commit index on its disk lags behind the last
    acknowledged write.
    """
    kind = data_directory.kind_of(dbpath)
    with data_directory.stopped(dbpath, kind):
        found = data_directory.classify(dbpath, kind)
        if found.faults:
            raise found.refusal()
        if found.in_transit:
            raise DirectoryError(f"{dbpath} has unfinished work. {data_directory.remedy(dbpath)}")
        members = {name or SINGLE: member for name, member in found.members.items()}
        size = backup_files.data_bytes(member.manifest for member in members.values())
        with Progress("psdb backup", size) as progress:
            for name, member in members.items():
                backup_files.copy_member(member, target / name, progress)
    if kind == "server" and len((members[SINGLE].membership or {}).get("members", ())) > 1:
        sys.stderr.write(
            "psdb backup: this is one member of a replica set; unless it was the last primary, "
            "the other members may have later writes\n"
        )
    return {name: member.journal.end.index for name, member in members.items()}


def _from_server(target: Path, uri: str) -> dict[str, int]:
    """Copy a running member, or every member behind a router. Return the end of each log."""
    with MongoClient[dict[str, Any]](uri, serverSelectionTimeoutMS=10_000, **arguments()) as client:
        command = client.admin.command
        is_router = command("hello").get("msg") == "isdbgrid"
        begun = command("_psdbBackupBegin", WITH_LOG)
        pinned = begun["members"] if is_router else {SINGLE: begun}
        for shard, engine in begun.get("skipped", {}).items():
            sys.stderr.write(
                f"psdb backup: shard {shard} was skipped: back it up with the tools of {engine}\n"
            )
        size = sum(file["bytes"] for member in pinned.values() for file in member["files"])
        with Progress("psdb backup", size) as progress:
            return {
                name: _download(
                    partial(command, member=name) if is_router else command,
                    target / name,
                    member,
                    progress,
                )
                for name, member in pinned.items()
            }


def _download(
    command: Callable[..., Any], target: Path, pinned: dict[str, Any], progress: Progress
) -> int:
    """Copy a member's pinned files and log, release the pin, and return the end of the log."""
    number, files = pinned["backup"], pinned["files"]

    def blocks(file_number: int) -> Iterator[bytes]:
        offset = 0
        while data := command("_psdbBackupRead", number, file=file_number, offset=offset)["data"]:
            offset += len(data)
            yield data

    try:
        for file_number, file in enumerate(files):
            if not manifests.is_data_path(file["path"]):
                raise DirectoryError(f"the server sent a path outside the backup: {file['path']}")
            write_file(target / file["path"], counted(blocks(file_number), progress))
        write_file(target / manifests.NAME, [bytes(pinned["manifest"]) + b"\n"])
        manifest = manifests.read_manifest(data_directory.DISK, str(target))
        # A server of an earlier release has written a checkpoint, and sends no log.
        log = blocks(len(files)) if "logEnd" in pinned else ()
        entry_format = pinned.get("entryFormat", manifests.entry_format_of(manifest))
        backup_files.write_journal(target, manifest, entry_format, log)
        return int(pinned.get("logEnd", manifest["index"]))
    finally:
        command("_psdbBackupEnd", number)
