"""Counts the commands by how many shards they reach, for `shardingStatistics.numHostsTargeted`."""

from __future__ import annotations

from collections import Counter
from typing import Final

from bson.int64 import Int64

from psdb_base.documents.values import Document
from psdb_router.catalog.chunk_map import ChunkMap
from psdb_router.catalog.routing_table import ShardTarget
from psdb_server.declarations.table import names_where

_REPORTED_COMMANDS: Final = sorted(names_where(lambda row: row.counts_targets))
_SCOPES: Final = ("allShards", "manyShards", "oneShard", "unsharded")


class TargetingMetrics:
    def __init__(self) -> None:
        self._counts: Counter[tuple[str, str]] = Counter()

    def count(self, command: str, placement: ShardTarget | ChunkMap, shards: int) -> None:
        """Record that a command on a collection was sent to a number of shards."""
        if not isinstance(placement, ChunkMap):
            scope = "unsharded"
        elif shards == 1:
            scope = "oneShard"
        else:
            scope = "manyShards" if shards < len(placement.owners) else "allShards"
        self._counts[command, scope] += 1

    def describe(self) -> Document:
        return {
            command: {scope: Int64(self._counts[command, scope]) for scope in _SCOPES}
            for command in _REPORTED_COMMANDS
        }
