"""Command aliases: the lowercase spellings that some drivers and shells send."""

from __future__ import annotations

from typing import Final

from psdb_base.documents.values import Document

ALIASES: Final[dict[str, str]] = {
    "addshard": "addShard",
    "buildinfo": "buildInfo",
    "collstats": "collStats",
    "datasize": "dataSize",
    "dbhash": "dbHash",
    "dbstats": "dbStats",
    "enablesharding": "enableSharding",
    "findandmodify": "findAndModify",
    "flushrouterconfig": "flushRouterConfig",
    "hostinfo": "hostInfo",
    "ismaster": "isMaster",
    "mapreduce": "mapReduce",
    "movechunk": "moveChunk",
    "moveprimary": "movePrimary",
    "removeshard": "removeShard",
    "shardcollection": "shardCollection",
}


def with_canonical_name(name: str, body: Document) -> Document:
    """Return the command body with an alias replaced by the canonical command name."""
    canonical = ALIASES.get(name, name)
    if canonical == name:
        return body
    return {canonical if key == name else key: value for key, value in body.items()}
