"""Removal of outdated indexes and options from shards that own no chunks of a collection.

A shard discards them anyway before it receives a chunk. Version 0.3.0 did not, and may have left
such a shard a TTL index or a validator, so the config primary looks for them. Once it has found
every shard clean, it records that in `config.repairs`, and no later primary looks again.
"""

from __future__ import annotations

import asyncio
from contextlib import suppress
from typing import Final

from psdb_base.errors import MongoError
from psdb_configsvr.catalog.chunks import ChunkMap
from psdb_configsvr.catalog.context import ClusterContext
from psdb_configsvr.shards.participants import command_on
from psdb_configsvr.shards.source import Source

_REPAIRS: Final = "repairs"
_NAME: Final = "leftoverDefinitions"
_PAUSE_SECONDS: Final = 5.0
_RETRY_SECONDS: Final = 30.0


async def remove(cluster: ClusterContext) -> None:
    """Visit each collection that exists now, and return once none has leftovers."""
    pending = [row["_id"] for row in cluster.store.documents("collections")]
    if not pending or cluster.store.find(_REPAIRS, _NAME) is not None:
        return
    pause = _PAUSE_SECONDS  # recovery comes first
    while pending:
        await asyncio.sleep(pause)
        pending, pause = [ns for ns in pending if not await _is_clean(cluster, ns)], _RETRY_SECONDS
    with suppress(MongoError):  # the next primary then repeats the search
        await cluster.store.ready(_REPAIRS)
        cluster.store.write([(_REPAIRS, {"_id": _NAME})])


async def _is_clean(cluster: ClusterContext, ns: str) -> bool:
    """Clean up a collection. Return False if a shard is unreachable."""
    try:
        for shard in [row["_id"] for row in cluster.store.shards()]:
            if await _outdated(cluster, ns, shard) is not None:  # rare, so look without the lock
                async with cluster.coordinators.lock(ns):
                    if (source := await _outdated(cluster, ns, shard)) is not None:
                        await source.make_part(shard)
                if await _outdated(cluster, ns, shard) is not None:
                    return False
    except MongoError:
        return False
    return True


async def _outdated(cluster: ClusterContext, ns: str, shard: str) -> Source | None:
    """Return the collection if a shard without chunks has what its owners no longer have."""
    row = cluster.store.find("collections", ns)
    if row is None or ChunkMap(cluster.store, row).of_shard(shard, limit=1):
        return None
    part = await command_on(cluster, shard, {"_shardsvrDescribePart": 1, "ns": ns})
    if not part["exists"] or part["uuid"] != row["uuid"]:
        return None
    source = await Source.look_up(cluster, ns)
    current = [spec for owner in source.parts.values() for spec in owner["indexes"]]
    has_options = any(part["options"] == owner["options"] for owner in source.parts.values())
    return None if has_options and all(spec in current for spec in part["indexes"]) else source
