"""Chunk moves and merges, shared by the chunk commands and the balancer."""

from __future__ import annotations

import asyncio
from typing import Any, Final

from bson.binary import Binary

from psdb_base.errors import Code, MongoError
from psdb_base.values import Document
from psdb_configsvr.catalog import chunks, routing
from psdb_configsvr.catalog.context import ClusterContext
from psdb_configsvr.catalog.store import COORDINATORS, CatalogStore
from psdb_configsvr.catalog.zones import Zones
from psdb_configsvr.shards.participants import command_on, shard_row
from psdb_query.describe import text_of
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
) -> None:
    """Have the owner of a range move it to another shard, and write the change log.

    The range lies within one chunk of a shard.
    """
    if "provenance" in (cluster.store.find(COORDINATORS, ns) or {}):
        raise MongoError(Code.CONFLICTING_OPERATION_IN_PROGRESS, f"{ns} is being resharded")
    async with cluster.coordinators.lock(ns):
        found = chunks.map_of(cluster.store, ns)
        chunk = found.at(bounds["min"])
        donor = chunk["shard"]
        if donor == recipient:
            return
        chunks.check_may_migrate(found.row)
        target = shard_row(cluster.store, recipient)
        command: Document = {
            "_shardsvrMoveRange": 1,
            "id": Binary(cluster.store.world.random.uuid(), 4),
            "ns": ns,
            "uuid": found.row["uuid"],
            "range": bounds,
            "keyPattern": found.row["key"],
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
            reply = await _until_known(cluster, donor, command)
        except MongoError as error:
            await cluster.store.note("moveChunk.error", ns, {**details, "errmsg": error.message})
            raise
        await cluster.store.note(
            "moveChunk.commit", ns, {**details, "counts": reply.get("counts", {})}
        )


async def _until_known(cluster: ClusterContext, donor: str, command: Document) -> Document:
    """Have a donor move a range; when it fails over on the way, see how that ended.

    What was not committed then is begun once more, as a migration of its own.
    """
    end = cluster.store.world.clock.monotonic() + _RECOVERY_SECONDS
    cut_off = False
    while True:
        try:
            reply: Document = await command_on(cluster, donor, command)
        except MongoError as error:
            late = cluster.store.world.clock.monotonic() > end
            if error.code == Code.CONFLICTING_OPERATION_IN_PROGRESS and cut_off and not late:
                await asyncio.sleep(_RECOVERY_PAUSE_SECONDS)  # its new primary tidies up
                continue
            lost = error.code in RETRYABLE_CODES or bool(error.extra.get("recipientLost"))
            if late or not lost:
                raise
            if await routing.fence(cluster.store, command["id"]) == "committed":
                return {}
            command["id"] = Binary(cluster.store.world.random.uuid(), 4)
            cut_off = True
        else:
            return reply


def chunk_by(found: chunks.Map, args: Document) -> Document:
    """Return the chunk that `find` or `bounds` names."""
    by_find, bounds = args.get("find"), args.get("bounds")
    if (by_find is None) == (bounds is None):
        raise MongoError(
            Code.INVALID_OPTIONS, "need to specify either find or bounds, and not both"
        )
    if by_find is not None:
        missing = [name for name in found.pattern.names if not _has(by_find, name)]
        if missing:
            raise MongoError(
                Code.SHARD_KEY_NOT_FOUND, f"no shard key found in chunk query {text_of(by_find)}"
            )
        return found.at(found.pattern.bound(by_find))
    assert bounds is not None
    if len(bounds) != 2 or any(type(one) is not dict for one in bounds):
        raise MongoError(Code.INVALID_OPTIONS, "bounds must be two documents")
    chunk = found.exact(bounds[0], bounds[1])
    if chunk is None:
        raise MongoError(
            Code.BAD_VALUE,
            f"no chunk of {found.ns} has the bounds {text_of(bounds[0])} and {text_of(bounds[1])}",
        )
    return chunk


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
    cluster: ClusterContext, found: chunks.Map, chunk: Document, low: Any, high: Any, size: int
) -> tuple[Document, Document]:
    """Find the missing end of a range: as much of the chunk as the largest chunk may hold."""
    if low is not None:
        return low, await cut_end(cluster, found, chunk["shard"], low, chunk["max"], size)
    reply = await _cuts(cluster, found, chunk["shard"], chunk["min"], high, size)
    return (reply[-1] if reply else chunk["min"]), high


async def _cuts(
    cluster: ClusterContext,
    found: chunks.Map,
    shard: str,
    low: Document,
    high: Document,
    size: int,
    **more: Any,
) -> list[Document]:
    """Return the keys within a range that cut it into parts of a size."""
    reply = await command_on(
        cluster,
        shard,
        {
            "_shardsvrAutoSplit": 1,
            "ns": found.ns,
            "keyPattern": found.row["key"],
            "min": low,
            "max": high,
            "bytesMax": size,
            **more,
        },
    )
    return [point for point in reply["splitKeys"] if found.key(point) > found.key(low)]


async def cut_end(
    cluster: ClusterContext, found: chunks.Map, shard: str, low: Document, high: Document, size: int
) -> Document:
    """Return where a range that begins at `low` is to end so that it holds at most `size`."""
    points = await _cuts(cluster, found, shard, low, high, size, limit=1)
    return points[0] if points else high


def runs_of(owned: list[Document], zones: Zones) -> list[list[Document]]:
    """Return the runs of neighbours among a shard's chunks that one zone holds.

    Chunks that are marked as jumbo stay out.
    """
    runs: list[list[Document]] = []
    for chunk in owned:
        if chunk.get("jumbo"):
            continue
        last = runs[-1][-1] if runs else None
        if last is not None and last["max"] == chunk["min"] and (zones.of(last) == zones.of(chunk)):
            runs[-1].append(chunk)
        else:
            runs.append([chunk])
    return [run for run in runs if len(run) > 1]


def merge_runs(store: CatalogStore, ns: str, shard: str, most: int = CHUNKS_MAX) -> int:
    """Merge runs of a collection's chunks on a shard, `most` chunks in all; tell how many went."""
    found = chunks.map_of(store, ns)
    gone = 0
    for run in runs_of(found.of_shard(shard), Zones(store, found)):
        part = run[:most]
        most -= len(part)
        if len(part) > 1:
            chunks.merge(store, found, part)
            gone += len(part) - 1
    return gone
