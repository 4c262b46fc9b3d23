"""The `refineCollectionShardKey` coordinator, which appends fields to a shard key.

One log entry rewrites the bounds of all chunks and zones, while every shard that owns a chunk holds
the collection's critical section.
"""

from __future__ import annotations

from typing import Any

from bson.timestamp import Timestamp

from psdb_base.documents.values import Document
from psdb_base.errors import Code, MongoError
from psdb_base.sharding.shard_keys import KeyPattern
from psdb_configsvr.catalog import chunks, routing, zones
from psdb_configsvr.catalog.context import ClusterContext
from psdb_configsvr.catalog.store import COORDINATORS, Changes
from psdb_configsvr.shard_keys import time_series
from psdb_configsvr.shard_keys.key_indexes import check_unique_indexes, usable_index
from psdb_configsvr.shards.participants import block, check_not_fenced, command_on, unblock
from psdb_query.describe import text_of
from psdb_shardsvr.coordination.coordinator import Coordinator, Kind, Phase, own_lock


async def _is_new(change: Coordinator[ClusterContext]) -> bool:
    """Check that the new key extends the current one and is indexed on every owning shard.

    Returns False if the key is unchanged.
    """
    cluster, ns = change.context, change.ns
    pattern, chunk_map = KeyPattern(change.document["key"]), chunks.map_of(cluster.store, ns)
    if pattern.names == chunk_map.pattern.names:
        return False
    if list(pattern.spec.items())[: len(chunk_map.pattern.names)] != list(
        chunk_map.pattern.spec.items()
    ):
        raise MongoError(
            Code.INVALID_OPTIONS,
            f"refineCollectionShardKey shard key {text_of(pattern.spec)} must extend "
            f"the current shard key {text_of(chunk_map.pattern.spec)}",
        )
    time_series.check_key(pattern, chunk_map.row.get("timeseriesFields"))
    checked = chunk_map.row["unique"] and change.document["enforceUniquenessCheck"]
    for shard in chunk_map.owners:
        part = await command_on(cluster, shard, {"_shardsvrDescribePart": 1, "ns": ns})
        if not usable_index(ns, pattern, part, unique=checked):
            raise MongoError(
                Code.INVALID_OPTIONS,
                "Please create an index that starts with the proposed shard key before "
                "refining the shard key of the collection",
            )
        await command_on(cluster, shard, {"cleanupOrphaned": ns})
    keys = {"oldKey": chunk_map.pattern.spec, "newKey": pattern.spec}
    await cluster.store.note("refineCollectionShardKey.start", ns, keys)
    return True


async def _commit(change: Coordinator[ClusterContext]) -> None:
    cluster, ns, pattern = change.context, change.ns, KeyPattern(change.document["key"])
    owners = chunks.map_of(cluster.store, ns).owners
    identifier = await block(change, owners)
    for shard in owners:  # an index build takes no lock, and may have begun since `_is_new`
        describe = {"_shardsvrDescribePart": 1, "ns": ns, "settled": True}
        check_unique_indexes(ns, pattern, await command_on(cluster, shard, describe))
    await cluster.store.ready("chunks", "collections", "tags", routing.OUTCOMES)
    check_not_fenced(cluster.store, identifier)
    chunk_map = chunks.map_of(cluster.store, ns)
    changes: Changes = [
        ("collections", {**chunk_map.row, "key": pattern.spec, **chunks.new_epoch(cluster.store)}),
        (routing.OUTCOMES, routing.outcome_row(cluster.store, identifier, "committed", ns)),
    ]
    major = chunk_map.version.time + 1  # versions have a unique index, so avoid all current ones
    for at, chunk in enumerate(chunk_map.chunks):
        changes.append(
            ("chunks", {**chunk, **_extended(chunk, pattern), "lastmod": Timestamp(major, at)})
        )
    removals: list[tuple[str, Any]] = []
    for row in zones.zones_of(cluster.store, ns):
        bounds = _extended(row, pattern)
        removals.append(("tags", row["_id"]))
        changes.append(("tags", {**row, "_id": {"ns": ns, "min": bounds["min"]}, **bounds}))
    change.end_phase(changes, removals)


async def _release(change: Coordinator[ClusterContext]) -> None:
    await unblock(change)
    await change.context.store.note("refineCollectionShardKey.end", change.ns, {})


def _extended(row: Document, pattern: KeyPattern) -> Document:
    return {side: pattern.extended(row[side]) for side in ("min", "max")}


REFINE = Kind(
    "refineCollectionShardKey",
    "RefineCollectionShardKeyCoordinator",
    COORDINATORS,
    (Phase("commit", _commit, undo=unblock, attempts=4), Phase("release", _release)),
    begin=_is_new,
    locks=own_lock,
)
