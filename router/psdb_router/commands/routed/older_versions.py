"""The pipelines that a router of an older version rejects because of where their data lies."""

from __future__ import annotations

from typing import Any, Final

from psdb_base.errors import Code
from psdb_base.former_behavior import Restriction
from psdb_query.stages.namespaces import foreign_names
from psdb_query.stages.table import row_of
from psdb_router.catalog.chunk_map import ChunkMap
from psdb_router.reads.collection_options import options_of
from psdb_router.server import Router
from psdb_server.dispatch.command import Request

_SHARDED_JOIN: Final = 28769
_LOOKUP_OF_VIEW: Final = 3904800
_GRAPH_LOOKUP_OF_VIEW: Final = 3904801


async def check_placements(request: Request[Router], pipeline: list[Any]) -> None:
    """Raise the selected version's error for a pipeline that it could not distribute."""
    version = request.node.parameters.version
    if request.generic.autocommit is not None and Restriction.SHARDED_JOIN.applies(version):
        for stage in pipeline:
            await _check_join(request, stage)
    match pipeline:
        case [{"$documents": _}, *rest] if Restriction.DOCUMENTS_ON_SHARD.applies(version):
            for stage in rest:
                if await _needs_shard(request, stage):
                    raise Restriction.DOCUMENTS_ON_SHARD.error(Code.ILLEGAL_OPERATION, version)


async def _check_join(request: Request[Router], stage: Any) -> None:
    """Reject a stage that reads a sharded collection, directly or through views."""
    router = request.node
    pending = [(ns, _SHARDED_JOIN) for ns in foreign_names([stage], request.db)]
    while pending:
        (db, name), code = pending.pop()
        placement = await router.routing.find(db, name)
        if isinstance(placement, ChunkMap):
            raise Restriction.SHARDED_JOIN.error(code, router.parameters.version)
        options = await options_of(placement, db, name, {})
        if "viewOn" in options:
            code = _GRAPH_LOOKUP_OF_VIEW if "$graphLookup" in stage else _LOOKUP_OF_VIEW
            pending.append(((db, options["viewOn"]), code))


async def _needs_shard(request: Request[Router], stage: Any) -> bool:
    """Return whether 7.0 runs a stage on a shard, where `$documents` cannot precede it."""
    match stage:
        case {"$unionWith": _}:
            return True
        case {"$lookup": _} | {"$graphLookup": _}:
            names = foreign_names([stage], request.db)
            return not names or not isinstance(await request.node.routing.find(*names[0]), ChunkMap)
    return row_of(stage).writes
