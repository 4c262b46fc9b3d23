"""`cluster.json`: the names, roles and ports of the processes of a multi-process cluster."""

from __future__ import annotations

import json
from collections.abc import Iterable
from pathlib import Path
from typing import Any, Final

import msgspec
from msgspec import Struct

from psdb_store.errors import StorageDamagedError
from psdb_store.files.durable import replace_file
from psdb_world.real import RealDisk

FILE: Final = "cluster.json"
KEY_FILE: Final = "cluster.key"
FORMAT: Final = 1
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

    Raises StorageDamagedError, or ValueError for a newer format.
    """
    path = dbpath / FILE
    try:
        document = msgspec.json.decode(path.read_bytes(), type=dict[str, Any])
        if document["format"] != FORMAT:
            raise ValueError(f"{path} has format {document['format']}, not {FORMAT}")
        rows = msgspec.convert(document["processes"], list[Process])
    except FileNotFoundError:
        return {}
    except (msgspec.DecodeError, KeyError, UnicodeDecodeError):
        raise StorageDamagedError(str(path), 0, "the file is damaged") from None
    return {process.name: process for process in rows}


def write(dbpath: Path, processes: Iterable[Process]) -> None:
    """Replace the file durably."""
    document = {"format": FORMAT, "processes": msgspec.to_builtins(list(processes))}
    replace_file(RealDisk(), str(dbpath / FILE), f"{json.dumps(document, indent=1)}\n".encode())
