"""`server.json`: where the server that holds a directory's lock listens, and which process it is.

A tool compares `processId` with that in `hello`, because an address is no proof of identity. The
file outlives a crash, and `cp` copies it. It therefore also names its lock, by the inode and the
process id, and counts only beside that one.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Final

import msgspec
from msgspec import Struct

from psdb_store.files.durable import replace_file
from psdb_store.files.inventory import LOCK_NAME
from psdb_world.real import RealDisk

FILE: Final = "server.json"
_FORMAT: Final = 1
_LOOPBACK: Final = {"0.0.0.0": "127.0.0.1", "::": "::1"}  # noqa: S104


class RunningServer(Struct, frozen=True, rename="camel"):
    """The content of the file. In a single-process cluster, it describes the router."""

    format: int
    addresses: list[str]
    process_id: str
    pid: int | None
    lock_inode: int


def lock_holder(directory: Path) -> int | None:
    """Return the process id in a directory's lock, which may be that of another container."""
    with suppress(OSError, ValueError):  # Windows refuses to read a locked range
        return int((directory / LOCK_NAME).read_text(encoding="ascii"))
    return None


def read(directory: Path) -> RunningServer | None:
    """Return the server of a locked directory; None if it is starting, or writes no such file."""
    with suppress(FileNotFoundError, msgspec.DecodeError):
        found = msgspec.json.decode((directory / FILE).read_bytes(), type=RunningServer)
        if (found.format, found.pid, found.lock_inode) == (_FORMAT, *_lock_of(directory)):
            return found
    return None


@contextmanager
def published(
    directories: Sequence[Path], hosts: Sequence[str], port: int, process_id: str
) -> Iterator[None]:
    """Keep the file in directories whose locks this process holds."""
    reachable = (_LOOPBACK.get(host, host) for host in hosts)
    addresses = [f"[{host}]:{port}" if ":" in host else f"{host}:{port}" for host in reachable]
    for directory in directories:
        with suppress(OSError):  # a server starts on a full disk too; a tool then needs --uri
            server = RunningServer(_FORMAT, addresses, process_id, *_lock_of(directory))
            content = msgspec.json.encode(server) + b"\n"
            replace_file(RealDisk(durable=False), (directory / FILE).as_posix(), content)
    try:
        yield
    finally:
        for directory in directories:
            with suppress(OSError):
                (directory / FILE).unlink()


def _lock_of(directory: Path) -> tuple[int | None, int]:
    return lock_holder(directory), (directory / LOCK_NAME).stat().st_ino
