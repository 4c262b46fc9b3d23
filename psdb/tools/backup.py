"""`psdb backup` and `psdb restore`: physical, point-in-time copies of each member's data.

A backup is a directory:

| Path | Content |
|---|---|
| `backup.json` | `{psdb: "backup", format: 1, cluster, members: [name, …]}`; written last |
| `<member>/manifest.json` | The manifest of a checkpoint |
| `<member>/data/…`, `<member>/sessions/…` | The files and byte ranges that the manifest lists |

A running server is copied over the wire and keeps serving. In a sharded cluster, writes are blocked
briefly while every member pins a checkpoint, so that the backup is consistent across shards. A
stopped server's directory first goes through normal recovery. Both backup and restore verify the
files against the manifest's digests.
"""

from __future__ import annotations

import asyncio
import sys
from collections.abc import AsyncIterator, Callable
from pathlib import Path
from typing import Any, Final

import orjson

from psdb.cli.progress import Progress
from psdb.launch import restored_layout
from psdb.tools.connecting import arguments
from psdb_store.files.manifest import files_of, is_data_path
from psdb_world.real import real_world

FORMAT: Final = 1
INDEX: Final = "backup.json"
SINGLE: Final = "member"
"""The member name in a backup of a single server."""
_BLOCK_BYTES: Final = 8 * 1024 * 1024


class BackupError(Exception):
    """A backup or restore cannot be completed."""


# -- backup ----------------------------------------------------------------------------------------


def backup(directory: str, uri: str, dbpath: str | None) -> int:
    """Back up the server at `uri`, or the stopped one in `dbpath`. Return the exit code."""
    target = Path(directory)
    try:
        _check_empty(target)
        members = _from_files(target, Path(dbpath)) if dbpath else _from_server(target, uri)
        asyncio.run(_verify_all(target, members))
        index = {
            "psdb": "backup",
            "format": FORMAT,
            "cluster": members != [SINGLE],
            "members": members,
        }
        _write(target / INDEX, orjson.dumps(index) + b"\n")
    except BackupError as error:
        sys.stderr.write(f"psdb backup: {error}\n")
        return 1
    sys.stdout.write(f"backed up {', '.join(members)} to {target}\n")
    return 0


def _check_empty(target: Path) -> None:
    if target.exists() and (not target.is_dir() or any(target.iterdir())):
        raise BackupError(f"{target} is not an empty directory")
    target.mkdir(parents=True, exist_ok=True, mode=0o700)


def _absolute(path: Path) -> str:
    return str(path.absolute())


def _write(path: Path, data: bytes) -> None:
    path.parent.mkdir(parents=True, exist_ok=True, mode=0o700)
    path.write_bytes(data)
    path.chmod(0o600)


def _from_server(target: Path, uri: str) -> list[str]:
    """Copy a running member, or every member behind a router. Return the members' names."""
    from pymongo import MongoClient

    with MongoClient[dict[str, Any]](uri, serverSelectionTimeoutMS=10_000, **arguments()) as client:
        admin = client.admin
        if admin.command("hello").get("msg") != "isdbgrid":
            pinned = {SINGLE: admin.command("_psdbBackupBegin")}
            with Progress("psdb backup", _bytes_of(pinned)) as progress:
                _copy_member(admin.command, target / SINGLE, {}, pinned[SINGLE], progress)
            return [SINGLE]
        begun = admin.command("_psdbBackupBegin")
        for shard, engine in begun["skipped"].items():
            sys.stderr.write(
                f"psdb backup: shard {shard} was skipped: back it up with the tools of {engine}\n"
            )
        pinned = begun["members"]
        names = list(pinned)
        with Progress("psdb backup", _bytes_of(pinned)) as progress:
            for name in names:
                _copy_member(admin.command, target / name, {"member": name}, pinned[name], progress)
        return names


def _bytes_of(pinned: dict[str, Any]) -> int:
    return sum(file["bytes"] for member in pinned.values() for file in member["files"])


def _copy_member(
    command: Callable[..., Any],
    target: Path,
    member_field: dict[str, Any],
    pinned: dict[str, Any],
    progress: Progress,
) -> None:
    """Copy a member's pinned manifest and files, then release the pin."""
    number = pinned["backup"]
    try:
        for file_number, file in enumerate(pinned["files"]):
            path = target / _checked_path(file["path"])
            path.parent.mkdir(parents=True, exist_ok=True, mode=0o700)
            with path.open("wb") as out:
                offset = 0
                while offset < file["bytes"]:
                    reply = command(
                        "_psdbBackupRead", number, file=file_number, offset=offset, **member_field
                    )
                    if not reply["data"]:
                        raise BackupError(f"{file['path']} ended early")
                    out.write(reply["data"])
                    offset += len(reply["data"])
                    progress.add(len(reply["data"]))
            path.chmod(0o600)
        _write(target / "manifest.json", bytes(pinned["manifest"]) + b"\n")
    finally:
        command("_psdbBackupEnd", number, **member_field)


def _checked_path(path: str) -> str:
    if not is_data_path(path):
        raise BackupError(f"the manifest contains a path outside the data directory: {path}")
    return path


def _from_files(target: Path, dbpath: Path) -> list[str]:
    """Copy a stopped member's directory, or all members in the directory of `psdb up`."""
    members = _members_below(dbpath)
    if not members:
        raise BackupError(f"{dbpath} is not a data directory")
    for name, path in members.items():
        asyncio.run(_copy_stopped(path, target / name))
    return list(members)


def _members_below(dbpath: Path) -> dict[str, Path]:
    if (dbpath / "journal").is_dir():
        return {SINGLE: dbpath}
    if not dbpath.is_dir():
        return {}
    return {path.name: path for path in sorted(dbpath.iterdir()) if (path / "journal").is_dir()}


async def _copy_stopped(dbpath: Path, target: Path) -> None:
    """Recover a data directory, write a checkpoint and copy it."""
    from psdb_store.engine import Engine
    from psdb_store.files import snapshot
    from psdb_store.files.manifest import read_manifest
    from psdb_store.options import StoreOptions

    world = real_world()
    source = _absolute(dbpath)
    # A replica set member's backup includes only the entries that it knows are committed.
    alone = read_manifest(world.disk, source)["membership"] is None
    options = StoreOptions(background=False, alone=alone)
    engine = await Engine.open(world, source, options=options)
    try:
        await engine.checkpoint()
        pinned = await snapshot.pin(engine)
        with Progress("psdb backup", sum(file["bytes"] for file in pinned.files)) as progress:
            for file in pinned.files:
                path = target / _checked_path(file["path"])
                path.parent.mkdir(parents=True, exist_ok=True, mode=0o700)
                with path.open("wb") as out:
                    async for block in _blocks(pinned, file):
                        progress.add(out.write(block))
                path.chmod(0o600)
        _write(target / "manifest.json", pinned.line + b"\n")
        pinned.release()
    finally:
        await engine.close()


async def _blocks(pinned: Any, file: dict[str, Any]) -> AsyncIterator[bytes]:
    offset = 0
    while offset < file["bytes"]:
        block = await pinned.read(file, offset, _BLOCK_BYTES)
        offset += len(block)
        yield block


async def _verify_all(target: Path, members: list[str]) -> None:
    for name in members:
        await _verify(target / name)


async def _verify(directory: Path) -> dict[str, Any]:
    """Verify a member's files against its manifest, and return the manifest."""
    from psdb_store.files.data_file import verify
    from psdb_store.files.manifest import read_manifest
    from psdb_store.options import StoreOptions

    disk = real_world().disk
    path = _absolute(directory)
    if not disk.exists(f"{path}/manifest.json"):
        raise BackupError(f"{path}/manifest.json is missing")
    manifest = read_manifest(disk, path)
    for file in files_of(manifest):
        await verify(
            disk, f"{path}/{_checked_path(file['path'])}", file, StoreOptions().block_bytes
        )
    return manifest


# -- restore ---------------------------------------------------------------------------------------


def restore(directory: str, dbpath: str) -> int:
    """Restore a backup into an empty data directory. Return the exit code."""
    source, target = Path(directory), Path(dbpath)
    try:
        index = _read_index(source)
        _check_empty(target)
        restored = {}
        for name, config in _members_to_restore(source, index["members"]).items():
            into = target / name if index["cluster"] else target
            if index["cluster"] and config and name.rpartition("-")[0] == config["_id"]:
                into = target / f"{config['_id']}-0"  # `psdb up` initiates a set on this member
            documents = asyncio.run(_restore_member(source / name, into))
            sys.stdout.write(f"restored {documents} documents to {into}\n")
            restored[into] = config
        restored_layout.write(target, restored)
    except BackupError as error:
        sys.stderr.write(f"psdb restore: {error}\n")
        return 1
    return 0


def _members_to_restore(source: Path, names: list[str]) -> dict[str, dict[str, Any] | None]:
    """Return the members to restore, each with its replica set configuration or None.

    The backup of a stopped deployment has every member of a set. Only the most recent one is
    restored, because a set can be initiated only if its other members are empty.
    """
    from psdb_store.files.manifest import read_manifest

    manifests = {name: read_manifest(real_world().disk, _absolute(source / name)) for name in names}
    chosen: dict[str, str] = {}
    for name in sorted(names, key=lambda name: manifests[name]["index"]):
        config = manifests[name]["membership"]
        chosen[f"{config['_id']}/" if config else name] = name
    return {name: manifests[name]["membership"] for name in names if name in chosen.values()}


def _read_index(source: Path) -> dict[str, Any]:
    try:
        index = orjson.loads((source / INDEX).read_bytes())
    except (FileNotFoundError, NotADirectoryError):
        raise BackupError(f"{source} is not a complete backup: it has no {INDEX}") from None
    except orjson.JSONDecodeError as error:
        raise BackupError(f"{source / INDEX} is damaged: {error}") from None
    if index.get("psdb") != "backup" or index.get("format") != FORMAT:
        raise BackupError(f"{source / INDEX} is not a backup index of format {FORMAT}")
    for name in index["members"]:
        if "/" in name or name.startswith("."):
            raise BackupError(f"{source / INDEX} contains an invalid member name")
    return dict(index)


async def _restore_member(source: Path, target: Path) -> int:
    """Copy a member's files, create an empty journal, and open the store to check it.

    The replica set configuration is not restored, so the member has to be initiated again. Returns
    the number of documents.
    """
    from psdb_store.engine import Engine
    from psdb_store.files.manifest import NAME, entry_format_of, position_of
    from psdb_store.log.lines import seal
    from psdb_store.log.segments import Segment, header_line, segment_name
    from psdb_store.options import StoreOptions

    manifest = await _verify(source)
    world = real_world()
    files = files_of(manifest)
    with Progress("psdb restore", sum(file["bytes"] for file in files)) as progress:
        for file in files:
            path = target / _checked_path(file["path"])
            path.parent.mkdir(parents=True, exist_ok=True, mode=0o700)
            with (source / file["path"]).open("rb") as data, path.open("wb") as out:
                while block := data.read(_BLOCK_BYTES):
                    progress.add(out.write(block))
            path.chmod(0o600)
    before = position_of(manifest)
    segment = Segment(
        segment_name(before.index + 1),
        before,
        None,
        world.clock.now_ms(),
        format=entry_format_of(manifest),
    )
    _write(target / "journal" / segment.name, header_line(segment))
    fields = {name: value for name, value in manifest.items() if name != "c"}
    _write(target / NAME, seal(orjson.dumps({**fields, "membership": None})[1:]))
    engine = await Engine.open(world, _absolute(target), options=StoreOptions(background=False))
    documents = sum(c.count for c in engine.catalog.all())
    await engine.close()
    return documents
