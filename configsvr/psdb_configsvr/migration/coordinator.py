"""Chunk moves and merges, shared by the chunk commands and the balancer.

The config server only starts a migration. The donor shard runs it (see
`psdb_shardsvr.migration.donor`).
"""

from __future__ import annotations

import asyncio
from typing import Any, Final

from bson.binary import Binary
from bson.timestamp import Timestamp

from psdb_base.documents.values import Document
from psdb_base.errors import Code, MongoError
from psdb_configsvr.catalog import chunks, routing
from psdb_configsvr.catalog.context import ClusterContext
from psdb_configsvr.catalog.store import COORDINATORS, CatalogStore
from psdb_configsvr.catalog.zones import Zones
from psdb_configsvr.shards.participants import command_on, receiving_shard
from psdb_query.describe import text_of
from psdb_server.arguments.fields import CHECKS
from psdb_server.dispatch.error_labels import RETRYABLE_CODES

CHUNKS_MAX: Final = 10_000_000
_RECOVERY_SECONDS: Final = 20.0
_RECOVERY_PAUSE_SECONDS: Final = 0.2


async def move(
    cluster: ClusterContext,
    ns: str,
    bounds: Document,
    recipient: str,
    *,
    force_jumbo: bool = False,
    wait_for_delete: bool = False,
    bytes_max: int | None = None,
    planned: tuple[Timestamp, str] | None = None,
) -> None:
    """Have the owning shard migrate a range, and record the migration in `config.changelog`.

    The range must lie within one chunk. `planned` has the collection's timestamp and the donor
    that the balancer assumed, which a change that held the lock first may have outdated.
    """
    if "provenance" in (cluster.store.find(COORDINATORS, ns) or {}):
        raise MongoError(Code.CONFLICTING_OPERATION_IN_PROGRESS, f"{ns} is being resharded")
    async with cluster.coordinators.lock(ns):
        chunk_map = chunks.map_of(cluster.store, ns)
        _check_key_fields(chunk_map, bounds["min"], bounds["max"])  # the key may have been refined
        donor = chunk_map.at(bounds["min"])["shard"]
        if planned not in (None, (chunk_map.row["timestamp"], donor)):
            raise MongoError(Code.CONFLICTING_OPERATION_IN_PROGRESS, f"{ns} has changed meanwhile")
        if donor == recipient:
            return
        chunks.check_may_migrate(chunk_map.row)
        target = receiving_shard(cluster.store, recipient)
        command: Document = {
            "_shardsvrMoveRange": 1,
            "id": Binary(cluster.store.world.random.uuid(), 4),
            "ns": ns,
            "uuid": chunk_map.row["uuid"],
            "range": bounds,
            "keyPattern": chunk_map.row["key"],
            "toShard": recipient,
            "toHost": target["host"],
            "forceJumbo": force_jumbo,
            "waitForDelete": wait_for_delete,
        }
        if bytes_max is not None:
            command["bytesMax"] = bytes_max
        details: Document = {**bounds, "from": donor, "to": recipient}
        await cluster.store.note("moveChunk.start", ns, details)
        try:
            reply = await _run_migration(cluster, donor, command)
        except MongoError as error:
            await cluster.store.note("moveChunk.error", ns, {**details, "errmsg": error.message})
            await _note_sides(cluster.store, ns, {**details, "note": "aborted"})
            raise
        await cluster.store.note(
            "moveChunk.commit", ns, {**details, "counts": reply.get("counts", {})}
        )
        await _note_sides(cluster.store, ns, {**details, "note": "success"})


async def _note_sides(store: CatalogStore, ns: str, details: Document) -> None:
    """Write the entries from which `sh.status()` and exporters count migrations."""
    for side in ("to", "from"):
        await store.note(f"moveChunk.{side}", ns, details, shard=details[side])


async def _run_migration(cluster: ClusterContext, donor: str, command: Document) -> Document:
    """Run a migration on the donor, and resolve its outcome if a shard fails over.

    An interrupted migration that did not commit is fenced and retried under a new id.
    """
    end = cluster.store.world.clock.monotonic() + _RECOVERY_SECONDS
    interrupted = False
    while True:
        try:
            reply: Document = await command_on(cluster, donor, command)
        except MongoError as error:
            late = cluster.store.world.clock.monotonic() > end
            if error.code == Code.CONFLICTING_OPERATION_IN_PROGRESS and interrupted and not late:
                await asyncio.sleep(_RECOVERY_PAUSE_SECONDS)  # its new primary is cleaning up
                continue
            lost = error.code in RETRYABLE_CODES or bool(error.extra.get("recipientLost"))
            if late or not lost:
                raise
            if await routing.fence(cluster.store, command["id"]) == "committed":
                return {}
            command["id"] = Binary(cluster.store.world.random.uuid(), 4)
            interrupted = True
        else:
            return reply


def chunk_by(chunk_map: chunks.ChunkMap, args: Document) -> Document:
    """Return the chunk that a command selects with `find` or `bounds`."""
    by_find, bounds = args.get("find"), args.get("bounds")
    if (by_find is None) == (bounds is None):
        raise MongoError(
            Code.INVALID_OPTIONS, "need to specify either find or bounds, and not both"
        )
    if by_find is not None:
        missing = [name for name in chunk_map.pattern.names if not _has(by_find, name)]
        if missing:
            raise MongoError(656450, f"no shard key found in chunk query {text_of(by_find)}")
        return chunk_map.at(chunk_map.pattern.bound(_nested(by_find)))
    assert bounds is not None
    bounds = CHECKS["objects"](bounds, "bounds")
    if len(bounds) != 2:
        raise MongoError(Code.INVALID_OPTIONS, "bounds must be two documents")
    _check_key_fields(chunk_map, *bounds)
    chunk = chunk_map.exact(bounds[0], bounds[1])
    if chunk is None:
        raise MongoError(656452, f"no chunk found with the {_bounds_text(*bounds)}")
    return chunk


def _check_key_fields(chunk_map: chunks.ChunkMap, low: Document, high: Document) -> None:
    """Raise Location656451 unless both bounds have the fields of the current shard key."""
    key = chunk_map.pattern.spec
    if not list(low) == list(high) == list(key):
        raise MongoError(
            656451, f"{_bounds_text(low, high)} are not valid for shard key pattern {text_of(key)}"
        )


def _bounds_text(low: Document, high: Document) -> str:
    return f"shard key bounds [{text_of(low)},{text_of(high)})"


def _nested(query: Document) -> Document:
    """Return a query's equalities as a document: `{"a.b": 1}` becomes `{a: {b: 1}}`."""
    document: Document = {}
    for path, value in query.items():
        *parents, name = path.split(".")
        target = document
        for parent in parents:
            inner = target.get(parent)
            target[parent] = dict(inner) if type(inner) is dict else {}
            target = target[parent]
        target[name] = value
    return document


def _has(document: Document, path: str) -> bool:
    if path in document:
        return True
    value: Any = document
    for part in path.split("."):
        if type(value) is not dict or part not in value:
            return False
        value = value[part]
    return True


async def open_ended(
    cluster: ClusterContext,
    chunk_map: chunks.ChunkMap,
    chunk: Document,
    low: Any,
    high: Any,
    size: int,
) -> tuple[Document, Document]:
    """Complete a range that has only one bound, so that it holds at most `size` bytes."""
    if low is not None:
        return low, await cut_end(cluster, chunk_map, chunk["shard"], low, chunk["max"], size)
    reply = await _split_points(cluster, chunk_map, chunk["shard"], chunk["min"], high, size)
    return (reply[-1] if reply else chunk["min"]), high


async def _split_points(
    cluster: ClusterContext,
    chunk_map: chunks.ChunkMap,
    shard: str,
    low: Document,
    high: Document,
    size: int,
    **more: Any,
) -> list[Document]:
    """Return the keys that split a range into parts of at most `size` bytes."""
    reply = await command_on(
        cluster,
        shard,
        {
            "_shardsvrAutoSplit": 1,
            "ns": chunk_map.ns,
            "keyPattern": chunk_map.row["key"],
            "min": low,
            "max": high,
            "bytesMax": size,
            **more,
        },
    )
    return [point for point in reply["splitKeys"] if chunk_map.key(point) > chunk_map.key(low)]


async def cut_end(
    cluster: ClusterContext,
    chunk_map: chunks.ChunkMap,
    shard: str,
    low: Document,
    high: Document,
    size: int,
) -> Document:
    """Return the upper bound of a range that starts at `low` and holds at most `size` bytes."""
    points = await _split_points(cluster, chunk_map, shard, low, high, size, limit=1)
    return points[0] if points else high


def runs_of(
    cluster: ClusterContext, row: Document, owned: list[Document], zones: Zones
) -> list[list[Document]]:
    """Return the runs of adjacent chunks within zone bounds, for the collection of a `row`.

    They exclude jumbo chunks, and those whose former owner a snapshot may need: a merge forgets it.
    """
    runs: list[list[Document]] = []
    settled = max(row["timestamp"], cluster.oldest_snapshot())
    for chunk in owned:
        if chunk.get("jumbo") or chunk.get("onCurrentShardSince", settled) > settled:
            continue
        last = runs[-1][-1] if runs else None
        if last is not None and last["max"] == chunk["min"] and not zones.is_bound(chunk["min"]):
            runs[-1].append(chunk)
        else:
            runs.append([chunk])
    return [run for run in runs if len(run) > 1]


def merge_runs(cluster: ClusterContext, ns: str, shard: str, most: int = CHUNKS_MAX) -> int:
    """Merge at most `most` of a shard's adjacent chunks, and return how many were eliminated."""
    store, eliminated = cluster.store, 0
    chunk_map = chunks.map_of(store, ns)
    for run in runs_of(cluster, chunk_map.row, chunk_map.of_shard(shard), Zones(store, chunk_map)):
        part = run[:most]
        most -= len(part)
        if len(part) > 1:
            chunks.merge(store, chunk_map, part)
            eliminated += len(part) - 1
    return eliminated
