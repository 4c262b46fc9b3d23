"""The options of a collection or view that a router's part of a read depends on."""

from __future__ import annotations

from psdb_base.documents.values import Document
from psdb_router.catalog.chunk_map import ChunkMap
from psdb_router.catalog.routing_table import ShardTarget


async def with_default_collation(body: Document, placement: ChunkMap | ShardTarget) -> Document:
    """Add the default collation of its collection or view to an `aggregate` that has none."""
    name = body["aggregate"]
    if body.get("collation") or type(name) is not str:
        return body
    collation = (await options_of(placement, body["$db"], name, body)).get("collation")
    return {**body, "collation": collation} if collation else body


async def options_of(
    placement: ChunkMap | ShardTarget, db: str, name: str, body: Document
) -> Document:
    if isinstance(placement, ChunkMap):
        return {"collation": placement.collation}
    # Only its shard knows the options of an unsharded collection.
    listing: Document = {"listCollections": 1, "filter": {"name": name}}
    if "$readPreference" in body:
        listing["$readPreference"] = body["$readPreference"]
    rows = (await placement.channel.command(db, listing))["cursor"]["firstBatch"]
    return dict(rows[0].get("options", ())) if rows else {}
