"""Commands that change the indexes or options of a collection that the catalog tracks.

The config server runs `collMod` and `dropIndexes`, one at a time. An index build can take hours and
must stay abortable, so the router sends `createIndexes` to the shards itself. Afterward it waits
for the config server's current change, and checks that all owners have the same indexes.
"""

from __future__ import annotations

import asyncio
import contextlib
from typing import Any

from psdb_base.documents import order
from psdb_base.documents.values import Document
from psdb_base.errors import Code, MongoError
from psdb_query.describe import text_of
from psdb_query.filters.operands import is_true
from psdb_router.catalog.chunk_map import ChunkMap
from psdb_router.catalog.collections import describe_parts
from psdb_router.catalog.stale_retry import retry_on_stale
from psdb_router.commands.routed.catalog import combined, on_all
from psdb_router.passthrough import Passthrough
from psdb_router.server import Router
from psdb_server.dispatch.command import Request
from psdb_server.peers.messages import without_times
from psdb_world.futures import shield


async def alter(request: Request[Router], chunk_map: ChunkMap) -> Any:
    """Run `collMod` or `dropIndexes` on all shards."""
    router, change = request.node, request.body.get("index")
    if request.name == "collMod" and type(change) is dict and is_true(change.get("prepareUnique")):
        for spec in (await _indexes(router, chunk_map))[0].values():
            if spec["name"] == change.get("name") or order.equal(
                spec["key"], change.get("keyPattern")
            ):
                reason = "cannot set 'prepareUnique' for index"
                _check_unique(chunk_map, spec, Code.INVALID_OPTIONS, reason)
    reply = await _on_config(router, chunk_map, Passthrough.of(request).command_fields())
    if not reply.get("replies"):
        raise _stale(chunk_map)
    return combined(router, {name: without_times(row) for name, row in reply["replies"].items()})


async def _on_config(
    router: Router, chunk_map: ChunkMap, command: Document, **options: bool
) -> Document:
    fields = {"uuid": chunk_map.row["uuid"], "command": command, **options}
    return await router.run_ddl({"_configsvrAlterCollection": chunk_map.ns, **fields})


async def create_indexes(request: Request[Router], chunk_map: ChunkMap) -> Any:
    """Create indexes on all shards or on none; a unique index must begin with the shard key."""
    router, specs = request.node, request.body.get("indexes")
    specs = [spec for spec in specs if type(spec) is dict] if type(specs) is list else []
    for spec in specs:
        is_unique = is_true(spec.get("unique", False)) or is_true(spec.get("prepareUnique", False))
        if is_unique and type(spec.get("key")) is dict:
            _check_unique(
                chunk_map,
                {**spec, "collation": spec.get("collation") or chunk_map.collation},
                Code.CANNOT_CREATE_INDEX,
                "cannot create index with 'unique' or 'prepareUnique' option over",
            )
    names = [spec["name"] for spec in specs if type(spec.get("name")) is str]
    # A failure must leave an index in which the shards already differed, unless a drop or another
    # build is why.
    if uneven := await _uneven(router, chunk_map, names):
        await router.run_ddl({"_configsvrJoinAlterations": chunk_map.ns})
        uneven = await _uneven(router, chunk_map, uneven)
    building = {name for ns, built in router.new_indexes if ns == chunk_map.ns for name in built}
    new = [name for name in names if name not in uneven or name in building]
    router.new_indexes.append((chunk_map.ns, new))
    try:
        reply = await retry_on_stale(
            router.routing, chunk_map.ns, lambda: _build(request, chunk_map)
        )
    except (MongoError, asyncio.CancelledError):
        if new:
            taken_back = router.services.keep(_take_back(router, chunk_map, new))
            if request.op.killed is None and not request.connection.closed:
                await shield(taken_back)
        raise
    finally:
        router.new_indexes.remove((chunk_map.ns, new))
    if reply is None:
        raise _stale(chunk_map)
    return reply


async def _build(request: Request[Router], original: ChunkMap) -> Document | None:
    """Build the indexes on the current owners. Return None if the collection has been replaced."""
    router = request.node
    placement = await router.routing.find(request.db, request.target)
    chunk_map = placement if isinstance(placement, ChunkMap) else placement.moved
    if chunk_map is None or chunk_map.row["timestamp"] != original.row["timestamp"]:
        return None
    reply = await on_all(request, chunk_map)
    if len(chunk_map.owners) > 1:
        # A `dropIndexes`, or the cleanup of an earlier attempt, may be under way.
        await router.run_ddl({"_configsvrJoinAlterations": chunk_map.ns})
        found = await _indexes(router, chunk_map)
        if not all(_is_everywhere(spec, found) for spec in request.body["indexes"]):
            raise _stale(chunk_map)
    return reply


def _is_everywhere(spec: Document, found: list[dict[str, Document]]) -> bool:
    """Return whether all owners have an index. One such as `_id_` can exist under another name."""
    if any(spec["name"] in indexes for indexes in found):
        return all(spec["name"] in indexes for indexes in found)
    return spec["key"] == {"_id": 1} or any(one["key"] == spec["key"] for one in found[0].values())


async def _uneven(router: Router, chunk_map: ChunkMap, names: list[str]) -> list[str]:
    """Return the names of the indexes that not all owners have alike."""
    found = await _indexes(router, chunk_map)
    return [name for name in names if any(one.get(name) != found[0].get(name) for one in found)]


async def _take_back(router: Router, chunk_map: ChunkMap, names: list[str]) -> None:
    """Drop the indexes that only some shards have. The client gets the original error."""
    command = {"dropIndexes": chunk_map.ns.partition(".")[2], "index": names}
    with contextlib.suppress(MongoError):
        await _on_config(router, chunk_map, command, partial=True)


async def _indexes(router: Router, chunk_map: ChunkMap) -> list[dict[str, Document]]:
    """Return each owner's indexes by name."""
    parts = await describe_parts(router.routing, chunk_map.ns, chunk_map.owners)
    return [{spec["name"]: spec for spec in part.get("indexes", ())} for part in parts.values()]


def _stale(chunk_map: ChunkMap) -> MongoError:
    ns = chunk_map.ns
    return MongoError(Code.STALE_CONFIG, f"{ns} was changed concurrently", extra={"ns": ns})


def _check_unique(chunk_map: ChunkMap, spec: Document, code: Code, reason: str) -> None:
    """Raise an error if the shards cannot enforce the uniqueness of an index."""
    collation = spec.get("collation") or {}
    pattern = chunk_map.pattern
    if chunk_map.row.get("unsplittable") or pattern.permits_unique_index(spec["key"], collation):
        return
    raise MongoError(
        code,
        f"{reason} {text_of(spec['key'])} with shard key pattern {text_of(pattern.spec)} "
        f"and collation {text_of(collation)}",
    )
