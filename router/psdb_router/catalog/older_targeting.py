"""How MongoDB 7.0 targets, or refuses, a write of one document that lacks the shard key."""

from __future__ import annotations

from typing import Final

from psdb_base.documents.values import Document
from psdb_base.errors import Code
from psdb_base.former_behavior import Former
from psdb_base.sharding.shard_keys import KeyPattern
from psdb_base.version_errors import unavailable
from psdb_query.context import CompileContext
from psdb_query.filters.normalization import fold_constants
from psdb_query.filters.parse import parse_filter
from psdb_query.filters.tree import Always
from psdb_router.catalog.chunk_map import ChunkMap
from psdb_router.catalog.targeting import upsert_key

_ID: Final = KeyPattern({"_id": 1})


def shards_of_single_write(
    name: str, statement: Document, chunk_map: ChunkMap, shards: list[str], ctx: CompileContext
) -> list[str]:
    """Return the targets of a statement of the command `name`, whose filter spans `shards`."""
    spec, update = statement.get("q", statement.get("query", {})), statement.get("u")
    if type(spec) is not dict:
        return shards
    code = Code.SHARD_KEY_NOT_FOUND
    if statement.get("upsert") and (name == "update" or shards[1:]):
        is_named = all(type(spec.get(field, {})) is not dict for field in chunk_map.pattern.names)
        is_false = fold_constants(parse_filter(spec, ctx), ctx.version) == Always(value=False)
        is_exact = is_named and not is_false and ctx.collation is None
        if is_exact or upsert_key(chunk_map.pattern, spec, ctx) is not None:
            return shards
    elif not shards[1:]:
        return shards
    elif type(update) is dict and not next(iter(update), "").startswith("$"):
        return [chunk_map.shard_of(chunk_map.insert_key({"_id": spec.get("_id"), **update}))]
    elif name != "findAndModify" and upsert_key(_ID, spec, ctx) is not None:
        return shards
    elif name == "update":
        code = Code.INVALID_OPTIONS
    since = Former.SINGLE_SHARD_WRITES.changed_in
    raise unavailable(code, f"This {name} without the shard key", since, ctx.version)
