"""`cluster.json`: the names, roles and ports of the processes of a multi-process cluster."""

from __future__ import annotations

import json
from collections.abc import Iterable
from pathlib import Path
from typing import Any, Final

import msgspec
from msgspec import Struct

from psdb.terminal.errors import UsageError
from psdb.terminal.exit_codes import EXIT_FAILED
from psdb_store.errors import StorageDamagedError
from psdb_store.files.durable import replace_file
from psdb_world.real import RealDisk

FILE: Final = "cluster.json"
KEY_FILE: Final = "cluster.key"
FORMAT: Final = 1
_UNFINISHED: Final = "unfinished-growth"
"""The format during `psdb up --grow`. Earlier releases refuse it, and print it as their reason."""
HOST: Final = "127.0.0.1"


class Process(Struct, frozen=True):
    """One server process of the cluster.

    Attributes:
        name: The base name of its data directory and log file.
        role: Its subcommand: `shardsvr`, `configsvr` or `router`.
        replica_set: The name of its replica set; empty for a router.
    """

    name: str
    role: str
    replica_set: str
    port: int

    @property
    def address(self) -> str:
        return f"{HOST}:{self.port}"


def read(dbpath: Path) -> dict[str, Process]:
    """Return the processes by name; none if the file does not exist.

    Raises StorageDamagedError, or UsageError for a newer format.
    """
    return _read(dbpath)[0]


def is_unfinished(dbpath: Path) -> bool:
    """Return whether a directory is between the commit point and the end of its growth."""
    try:
        return _read(dbpath)[1]
    except StorageDamagedError, ValueError, OSError:  # reported when the directory is verified
        return False


def _read(dbpath: Path) -> tuple[dict[str, Process], bool]:
    path = dbpath / FILE
    try:
        document = msgspec.json.decode(path.read_bytes(), type=dict[str, Any])
        if document["format"] not in (FORMAT, _UNFINISHED):
            message = f"{path} has format {document['format']}, not {FORMAT}"
            raise UsageError(message, exit_code=EXIT_FAILED)
        rows = msgspec.convert(document["processes"], list[Process])
    except FileNotFoundError:
        return {}, False
    except msgspec.DecodeError, KeyError, UnicodeDecodeError:
        raise StorageDamagedError(str(path), 0, "the file is damaged") from None
    return {process.name: process for process in rows}, document["format"] == _UNFINISHED


def write(dbpath: Path, processes: Iterable[Process], *, is_finished: bool = True) -> None:
    """Replace the file durably."""
    rows = msgspec.to_builtins(list(processes))
    document = {"format": FORMAT if is_finished else _UNFINISHED, "processes": rows}
    replace_file(RealDisk(), str(dbpath / FILE), f"{json.dumps(document, indent=1)}\n".encode())
