"""The collation of a read that the router runs in part, which must be that of the shards' part."""

from __future__ import annotations

from psdb_base.documents.values import Document
from psdb_router.catalog.chunk_map import ChunkMap
from psdb_router.catalog.routing_table import Target


async def with_default_collation(body: Document, placement: ChunkMap | Target) -> Document:
    """Add the default collation of its collection or view to an `aggregate` that has none."""
    name = body["aggregate"]
    if body.get("collation") or type(name) is not str:
        return body
    if isinstance(placement, ChunkMap):
        collation = placement.collation
    else:  # only its shard knows the options of an unsharded collection
        listing: Document = {"listCollections": 1, "filter": {"name": name}}
        if "$readPreference" in body:
            listing["$readPreference"] = body["$readPreference"]
        rows = (await placement.channel.command(body["$db"], listing))["cursor"]["firstBatch"]
        collation = rows[0].get("options", {}).get("collation") if rows else None
    return {**body, "collation": collation} if collation else body
