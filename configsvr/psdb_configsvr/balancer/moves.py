"""One move of the balancer, which takes at most one chunk size of data off the start of a chunk."""

from __future__ import annotations

from typing import Final

from psdb_base.documents.values import Document
from psdb_base.errors import Code, MongoError
from psdb_configsvr.balancer.policy import Placement, Violation
from psdb_configsvr.balancer.setbacks import JUMBO, Setbacks
from psdb_configsvr.catalog import chunks
from psdb_configsvr.catalog.context import ClusterContext
from psdb_configsvr.catalog.settings import Settings
from psdb_configsvr.migration import coordinator

_OF_THE_DOCUMENTS: Final = (Code.CHUNK_TOO_BIG, Code.DUPLICATE_KEY)
"""The errors that concern only the range that was to move, and not the rest of its chunk."""


async def attempt(
    cluster: ClusterContext, placement: Placement, violation: Violation, setbacks: Setbacks
) -> bool:
    """Move the start of a chunk, or set aside what cannot move. Return whether data has moved."""
    chunk_map, chunk, recipient = placement.chunk_map, violation.chunk, violation.recipient
    assert recipient is not None
    size, bounds = placement.chunk_bytes, {"min": chunk["min"], "max": chunk["max"]}
    try:
        bounds["max"] = await coordinator.cut_end(
            cluster, chunk_map, chunk["shard"], chunk["min"], chunk["max"], size
        )
        if setbacks.is_jumbo(chunk) and bounds["max"] == chunk["max"]:
            setbacks.add(chunk, recipient, size, JUMBO)
            return False
        await coordinator.move(
            cluster,
            chunk_map.ns,
            bounds,
            recipient,
            wait_for_delete=Settings(cluster.store).waits_for_delete,
            bytes_max=_bytes_max(violation, size, moves_jumbo=setbacks.moves_jumbo),
            planned=(chunk_map.row["timestamp"], chunk["shard"]),
        )
    except MongoError as error:
        cluster.log.warning(
            21872,
            "Migration failed",
            namespace=chunk_map.ns,
            **{"from": chunk["shard"]},
            to=recipient,
            error=str(error),
        )
        is_jumbo = error.code == Code.CHUNK_TOO_BIG
        if error.code in _OF_THE_DOCUMENTS:
            chunk = await _isolate(cluster, chunk_map, bounds, is_jumbo=is_jumbo) or chunk
        reason = f"The move to shard {recipient} failed: {error.message}"
        setbacks.add(chunk, recipient, size, JUMBO if is_jumbo else reason)
        return False
    return True


def _bytes_max(violation: Violation, size: int, *, moves_jumbo: bool) -> int | None:
    if not moves_jumbo:
        return 2 * size
    # A larger chunk would only reverse an imbalance, and move back and forth for ever.
    return None if violation.surplus is None else violation.surplus - size


async def _isolate(
    cluster: ClusterContext, original: chunks.ChunkMap, bounds: Document, *, is_jumbo: bool
) -> Document | None:
    """Make a range at the start of a chunk a chunk of its own, unless the chunks have changed."""
    store = cluster.store
    async with cluster.coordinators.lock(original.ns):
        await store.ready("chunks")
        row = store.find("collections", original.ns)
        if row is None or row["timestamp"] != original.row["timestamp"]:
            return None
        chunk_map = chunks.ChunkMap(store, row)
        chunk = chunk_map.at(bounds["min"])
        if chunk["min"] == bounds["min"]:
            if chunk_map.key(bounds["max"]) < chunk_map.key(chunk["max"]):
                chunks.split(store, chunk_map, chunk, [bounds["max"]])
        found = chunk_map.exact(bounds["min"], bounds["max"])
        if found is not None and is_jumbo and not found.get("jumbo"):
            chunks.mark_jumbo(store, chunk_map, found)
        return chunk_map.exact(bounds["min"], bounds["max"])
