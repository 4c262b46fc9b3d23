"""Durable file operations: atomic replacement, directory creation, one-line metadata files."""

from __future__ import annotations

import posixpath
from collections.abc import Iterable
from contextlib import suppress
from typing import Any

import orjson

from psdb_store.errors import StorageDamagedError, newer_format
from psdb_store.log.lines import has_valid_checksum, seal
from psdb_world.ports import Disk


def make_durable_dirs(disk: Disk, path: str) -> None:
    """Create a directory and its missing parents, and fsync the parent of each."""
    missing: list[str] = []
    while path and not disk.exists(path):
        missing.append(path)
        path = posixpath.dirname(path)
    if missing:
        disk.make_dirs(missing[0])
    for name in reversed(missing):
        disk.fsync_dir(posixpath.dirname(name) or ".")


def write_file(disk: Disk, path: str, blocks: Iterable[bytes]) -> None:
    """Create a file, and make it and the directories above it durable."""
    make_durable_dirs(disk, posixpath.dirname(path))
    file = disk.open(path)
    try:
        for block in blocks:
            file.write(block)
        file.fdatasync()
    finally:
        file.close()
    disk.fsync_dir(posixpath.dirname(path))


def replace_file(disk: Disk, path: str, data: bytes) -> None:
    """Replace a file atomically: write a temporary file, fsync, rename, fsync the directory."""
    temporary = f"{path}.tmp"
    file = disk.open(temporary)
    try:
        file.truncate(0)
        file.write(data)
        file.fdatasync()
    except OSError:
        file.close()
        with suppress(OSError):
            disk.remove(temporary)
        raise
    finally:
        file.close()
    disk.rename(temporary, path)
    disk.fsync_dir(posixpath.dirname(path))


def read_metadata_file(
    disk: Disk, path: str, kind: str, known_format: int
) -> dict[str, Any] | None:
    """Read a file that consists of one checksummed line; return None if it does not exist.

    Raises StorageDamagedError if it is corrupt, or UnsupportedFormat (12) for a newer format.
    """
    if not disk.exists(path):
        return None
    data = disk.read(path)
    line, newline, rest = data.partition(b"\n")
    if not newline or rest:
        raise StorageDamagedError(path, 1, "the file is damaged (checksum)")
    return parse_metadata_line(path, line, kind, known_format)


def parse_metadata_line(path: str, line: bytes, kind: str, known_format: int) -> dict[str, Any]:
    """Parse a metadata file's line, without its newline. Raises like `read_metadata_file`."""
    if not has_valid_checksum(line):
        raise StorageDamagedError(path, 1, "the file is damaged (checksum)")
    content: dict[str, Any] = orjson.loads(line)
    if content.get("psdb") != kind:
        raise StorageDamagedError(path, 1, f"this is not a {kind} file")
    if content.get("format") not in range(1, known_format + 1):
        raise newer_format(path, content.get("format"), known_format)
    return content


def metadata_line(kind: str, format_: int, fields: dict[str, Any]) -> bytes:
    """Return the checksummed line of a metadata file."""
    return seal(orjson.dumps({"psdb": kind, "format": format_, **fields})[1:])
