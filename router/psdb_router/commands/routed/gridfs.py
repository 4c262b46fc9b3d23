"""`filemd5` on a bucket whose chunks are sharded, or have been moved to another shard."""

from __future__ import annotations

from typing import Any, Final

from psdb_base.errors import Code, MongoError
from psdb_router import pipelines
from psdb_router.catalog.chunk_map import ChunkMap
from psdb_router.catalog.routing_table import on_primary_shard
from psdb_router.passthrough import Passthrough
from psdb_router.server import Router
from psdb_server.dispatch.command import Request
from psdb_server.execution.gridfs import CHUNK_ORDER, chunks_collection, digest_of

_SHARD_KEYS: Final = ({"files_id": 1}, CHUNK_ORDER)


async def file_md5(request: Request[Router]) -> Any:
    """Hash a file on the router, unless the primary shard has all of its bucket."""
    router, db = request.node, request.db
    name = chunks_collection(db, request.body)
    placement = await router.routing.find(db, name)
    if on_primary_shard(placement):
        return NotImplemented
    if isinstance(placement, ChunkMap) and placement.pattern.spec not in _SHARD_KEYS:
        raise MongoError(
            Code.ILLEGAL_OPERATION,
            "The GridFS fs.chunks collection must be sharded on either {files_id:1} or "
            "{files_id:1, n:1}",
        )
    pipeline = [{"$match": {"files_id": request.target}}, {"$sort": CHUNK_ORDER}]
    ports = router.pipeline_ports(Passthrough.of(request))
    return await digest_of(
        pipelines.execution.run_pipeline(
            ports, {"aggregate": name, "pipeline": pipeline, "$db": db}
        )
    )
