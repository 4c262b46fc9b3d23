"""What a folder holds already, and which command goes on with it.

No command takes a folder with other data for an empty one: it would show an empty cluster inside
the user's. Where a folder has data of several kinds, each command finds its own.
"""

from __future__ import annotations

from pathlib import Path
from typing import Final

CLUSTER_FILE: Final = "cluster.json"
_SERVER_FILES: Final = ("manifest.json", "member.json", "journal")
_PARTS: Final = ("shard0", "config")


def _has_server(folder: Path) -> bool:
    return any((folder / name).exists() for name in _SERVER_FILES)


def _has_one_process(folder: Path) -> bool:
    return not (folder / CLUSTER_FILE).exists() and any(
        _has_server(folder / part) for part in _PARTS
    )


def _has_processes(folder: Path) -> bool:
    return (folder / CLUSTER_FILE).exists()


_KINDS: Final = {
    "server": _has_server,
    "one process": _has_one_process,
    "processes": _has_processes,
}
_SAID: Final = {
    "server": "the data of one server: start it with `psdb shardsvr --dbpath {path}` (or "
    "`configsvr`), and with --replSet if it has one",
    "one process": "a cluster of one process: start it with `psdb up --dbpath {path}`",
    "processes": "a cluster of several processes: start it with the numbers that it was made with "
    "(`psdb up --replicas …`)",
}


def check(folder: Path, own: str) -> None:
    """Raise ValueError where a folder has data, but none of a command's own kind."""
    if _KINDS[own](folder):
        return
    for kind, has in _KINDS.items():
        if has(folder):
            said = _SAID[kind].format(path=folder)
            raise ValueError(f"{folder} holds {said}; or take another --dbpath")
