"""Changes to the search indexes of a sharded collection.

The primary shard validates and orders the changes. The router then copies the complete list of
definitions to the other shards. That step is idempotent, and it also follows a rejected command, so
repeating an interrupted command makes the shards agree again.
"""

from __future__ import annotations

from typing import Final

from psdb_base.documents.values import Document
from psdb_base.errors import Code, MongoError
from psdb_router.catalog.chunk_map import ChunkMap
from psdb_router.catalog.stale_retry import retry_on_stale, stale_placement
from psdb_router.commands.routed.catalog import on_all, run_on_shards
from psdb_router.server import Router
from psdb_server.dispatch.command import Request

_ALREADY_DONE: Final = (Code.INDEX_ALREADY_EXISTS, Code.INDEX_NOT_FOUND)


async def change(request: Request[Router], chunk_map: ChunkMap) -> Document:
    """Run `createSearchIndexes`, `updateSearchIndex` or `dropSearchIndex`."""
    primary = await request.node.routing.primary_target(request.db, create=False)
    if not primary.exists:
        raise stale_placement(chunk_map.ns)
    try:
        replies = await run_on_shards(request, chunk_map, shards=[primary.shard], primary=primary)
    except MongoError as error:
        if error.code in _ALREADY_DONE:
            await _copy_definitions(request, chunk_map.ns)
        raise
    await _copy_definitions(request, chunk_map.ns)
    return replies[primary.shard]


async def _copy_definitions(request: Request[Router], ns: str) -> None:
    routing = request.node.routing

    async def attempt() -> None:
        placement = await routing.find(request.db, request.target)
        chunk_map = placement if isinstance(placement, ChunkMap) else placement.moved
        if chunk_map is None:
            return
        primary = await routing.primary_target(request.db, create=False)
        part = await primary.channel.command("admin", {"_shardsvrDescribePart": 1, "ns": ns})
        if not part["exists"]:  # the database has moved meanwhile, or the collection was dropped
            routing.forget(request.db)
            raise stale_placement(ns)
        if (definitions := part["options"].get("searchIndexes")) is not None:
            command = {"_shardsvrAdoptSearchIndexes": request.target, "searchIndexes": definitions}
            await on_all(request, chunk_map, command)

    await retry_on_stale(routing, ns, attempt)
