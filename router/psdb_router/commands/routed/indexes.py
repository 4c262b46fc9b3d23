"""Commands that change the indexes or options of a collection that the catalog tracks.

The router checks them against the shard key, and a coordinator on the config server runs them.
"""

from __future__ import annotations

from typing import Any, Final

from psdb_base.documents import order
from psdb_base.documents.values import Document
from psdb_base.errors import Code, MongoError
from psdb_base.former_behavior import Former
from psdb_query.describe import text_of
from psdb_query.filters.operands import is_true
from psdb_router.catalog.chunk_map import ChunkMap
from psdb_router.catalog.collections import describe_parts
from psdb_router.catalog.routing_table import ShardTarget
from psdb_router.catalog.stale_retry import stale_placement
from psdb_router.commands.routed.catalog import combined, on_all, run_on_shards
from psdb_router.passthrough import Passthrough
from psdb_router.server import Router
from psdb_router.write_block import check_write_block
from psdb_server.dispatch.command import Request
from psdb_server.dispatch.error_labels import OUTAGE_CODES
from psdb_server.peers.messages import without_times

_PASSED_ON: Final = ("apiStrict", "apiVersion", "comment", "maxTimeMS", "rawData", "writeConcern")


async def unsharded_before_8_0(request: Request[Router]) -> Any:
    """Reply for an unsharded collection as for a sharded one, as MongoDB 7.0 does."""
    router, name = request.node, request.target
    if not Former.ONLY_RAW_RESULTS.applies(router.parameters.version) or type(name) is not str:
        return NotImplemented
    target = await router.routing.find(request.db, name, create=request.name == "createIndexes")
    if not isinstance(target, ShardTarget) or target.moved is not None:
        return NotImplemented
    return await router.forwarder.forward_and_rewrite(
        request, target, lambda reply: combined(router, {target.shard: reply})
    )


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
    command = Passthrough.of(request).command_fields()
    await check_write_block(request)
    return await _on_config(router, "_configsvrAlterCollection", chunk_map, command=command)


async def _on_config(router: Router, name: str, chunk_map: ChunkMap, **fields: Any) -> Document:
    reply = await router.run_ddl({name: chunk_map.ns, "uuid": chunk_map.row["uuid"], **fields})
    if not reply.get("replies"):
        raise stale_placement(chunk_map.ns)
    return combined(router, {shard: without_times(row) for shard, row in reply["replies"].items()})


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
    if request.op.transaction is not None:  # it can only confirm indexes that exist
        return await on_all(request, chunk_map)
    command = Passthrough.of(request).command_fields()
    command |= {name: request.body[name] for name in _PASSED_ON if name in request.body}
    key = chunk_map.row["key"]
    # Many programs create their indexes at every start, which must work without a coordinator.
    await router.routing.config.settle()
    if not (router.routing.config.has_lost_primary() and await _exist(router, chunk_map, specs)):
        try:
            await check_write_block(request)
            name = "_configsvrCreateIndexes"
            return await _on_config(router, name, chunk_map, command=command, key=key)
        except MongoError as error:
            is_outage = error.code in OUTAGE_CODES and router.routing.config.has_lost_primary()
            if not (is_outage and await _exist(router, chunk_map, specs)):
                raise
    return combined(router, await run_on_shards(request, chunk_map))


async def _exist(router: Router, chunk_map: ChunkMap, specs: list[Document]) -> bool:
    """Return whether every owner has indexes of these names, and so would build none of them."""
    names = ["_id_" if spec.get("key") == {"_id": 1} else str(spec.get("name")) for spec in specs]
    return all(name in found for found in await _indexes(router, chunk_map) for name in names)


async def _indexes(router: Router, chunk_map: ChunkMap) -> list[dict[str, Document]]:
    """Return each owner's indexes by name."""
    parts = await describe_parts(router.routing, chunk_map.ns, chunk_map.owners)
    return [{spec["name"]: spec for spec in part.get("indexes", ())} for part in parts.values()]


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
