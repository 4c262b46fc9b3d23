"""The placement of a collection at the time of a snapshot read that a migration has overtaken.

A migrated document carries the time of its copy, so its new shard cannot show it to an earlier
snapshot, and refuses the read. Its former shard still has the version. The router then finds each
chunk's owner at that time in the history of `config.chunks`, and sends each owner its ranges. The
requests have the current shard versions, so a migration that the router has missed is detected.
"""

from __future__ import annotations

from typing import Any, Final

from bson.timestamp import Timestamp

from psdb_base.documents.values import Document
from psdb_base.sharding.shard_versions import RoutingMetadata
from psdb_router.catalog.chunk_map import ChunkMap
from psdb_router.catalog.routing_table import RoutingTable

_CHUNKS_MAX: Final = 1_000_000


class PastChunkMap(ChunkMap):
    """A map in which the chunks of `current` have their former owners, by their lower bounds."""

    def __init__(self, current: ChunkMap, owners: dict[bytes, str]) -> None:
        chunks = zip(current.lows, current.chunks, strict=True)
        super().__init__(
            current.row, (one | {"shard": owners.get(low, one["shard"])} for low, one in chunks)
        )
        self.seems_down, self.has_moved = current.seems_down, bool(owners)
        for shard in self.owners:
            ranges = [{"min": low, "max": high} for *_, low, high in self.ranges_of(shard)]
            self._routed[shard] = RoutingMetadata(
                current.routed(shard).shard, None, ranges, is_past=True
            )


async def placement_at(routing: RoutingTable, ns: str, time: Timestamp) -> PastChunkMap | None:
    """Return a sharded collection's map at a time, or None if the catalog has forgotten it.

    The catalog keeps a chunk's recent owners, but none from before `mergeChunks` or a resharding.
    """
    db, _, name = ns.partition(".")
    current = await routing.find(db, name)
    while isinstance(current, ChunkMap) and current.row["timestamp"] <= time:
        query = {"uuid": current.row["uuid"], "onCurrentShardSince": {"$gt": time}}
        command = {"find": "chunks", "filter": query, "batchSize": _CHUNKS_MAX}
        cursor = (await routing.config.from_any_member("config", command)).reply["cursor"]
        moved: list[Document] = cursor["firstBatch"]
        # The two reads describe the same chunks unless one of these has changed between them.
        if any(chunk["lastmod"] > current.version for chunk in moved):
            current = await routing.find_latest(db, name)
            continue
        key = current.pattern.bound_key
        owners = {key(chunk["min"]): _owner_at(chunk, time) for chunk in moved}
        return None if cursor["id"] or None in owners.values() else PastChunkMap(current, owners)
    return None


def _owner_at(chunk: Document, time: Timestamp) -> Any:
    history = chunk.get("history", ())  # the latest owner is first
    return next((entry["shard"] for entry in history if entry["validAfter"] <= time), None)
