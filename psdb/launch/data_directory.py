"""Detection of what a data directory contains.

A command refuses a directory that holds another kind of deployment, because it would otherwise
create an empty cluster next to the user's data. If a directory holds several kinds, each command
opens its own. Unrelated files, such as `lost+found`, are ignored.
"""

from __future__ import annotations

from pathlib import Path
from typing import Final, Literal, TypeAlias

Kind: TypeAlias = Literal["server", "one process", "processes"]

CLUSTER_FILE: Final = "cluster.json"
_SERVER_FILES: Final = ("manifest.json", "member.json", "journal")
_DESCRIPTIONS: Final[dict[Kind, str]] = {
    "server": "the data of a single server: start it with `psdb shardsvr --dbpath {path}` (or "
    "`configsvr`), adding --replSet if it is a replica set member",
    "one process": "a single-process cluster: start it with `psdb up --dbpath {path}`",
    "processes": "a multi-process cluster: start it with its original topology flags "
    "(`psdb up --replicas …`)",
}


def contains(directory: Path, kind: Kind) -> bool:
    if kind == "server":
        return any((directory / name).exists() for name in _SERVER_FILES)
    if (directory / CLUSTER_FILE).exists():
        return kind == "processes"
    return kind == "one process" and any(
        contains(directory / name, "server") for name in ("shard0", "config")
    )


def has_data(directory: Path) -> bool:
    return any(contains(directory, kind) for kind in _DESCRIPTIONS)


def check(directory: Path, expected: Kind) -> None:
    """Raise ValueError if the directory has data, but none of the expected kind."""
    if contains(directory, expected):
        return
    for kind, description in _DESCRIPTIONS.items():
        if contains(directory, kind):
            content = description.format(path=directory)
            raise ValueError(f"{directory} contains {content}; or use another --dbpath")
