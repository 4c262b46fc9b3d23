"""Commands for the plan cache and index filters, such as `planCacheClear`."""

from __future__ import annotations

from typing import Any, Final

from bson.int64 import Int64

from psdb_base.documents.values import Document
from psdb_base.errors import Code, MongoError
from psdb_query.filters import compile_filter
from psdb_query.projection import compile_projection
from psdb_query.sorting import compile_sort
from psdb_server.dispatch.command import Reply, Request, bind
from psdb_shardsvr.catalog.collections import not_on_view
from psdb_shardsvr.commands.targets import find_collection, name_of
from psdb_shardsvr.member import Member
from psdb_shardsvr.planning.index_filters import clear_filters, filters_of, has_filter, set_filter
from psdb_shardsvr.planning.shapes import Shape, hash_text, key_text, shape_of
from psdb_shardsvr.planning.statement_cache import cache_of
from psdb_store.records.collection import Collection

_SHAPE_PARTS: Final = ("query", "sort", "projection", "collation")


def _parts(request: Request[Member]) -> Document:
    """Return a command's query shape fields. An array counts as an object; null is rejected."""
    parts: Document = {}
    for name in _SHAPE_PARTS:
        if name not in request.body:
            continue
        value = request.body[name]
        if type(value) is list:
            value = {str(at): item for at, item in enumerate(value)}
        kind = "required" if name == "query" else "optional"
        if type(value) is not dict:
            raise MongoError(Code.BAD_VALUE, f"{kind} field {name} must be an object")
        if name == "collation" and not value:
            raise MongoError(Code.BAD_VALUE, "optional field collation cannot be an empty object")
        parts[name] = value
    return parts


def _collection(request: Request[Member]) -> Collection | None:
    name_of(request)
    collection = find_collection(request)
    if collection is not None and (collection.is_view or collection.is_timeseries):
        raise not_on_view(collection)
    return collection


def _shape(request: Request[Member], collection: Collection) -> Shape | None:
    """Return the query shape that a command describes, or None if it has no query."""
    args = _parts(request)
    if "query" not in args:
        for name in ("sort", "projection", "collation"):
            if name in args:
                raise MongoError(
                    Code.BAD_VALUE, "sort, projection or collation without a query cannot be used"
                )
        return None
    collation = args.get("collation") or collection.options.get("collation")
    context = request.node.contexts.without_client(collation, scripts=False)
    chosen = compile_filter(args["query"], context)
    sorter = compile_sort(args["sort"], context) if args.get("sort") else None
    projection = None
    if args.get("projection"):
        projection = compile_projection(args["projection"], context, chosen)
    return shape_of(chosen.tree, sorter, projection, context.collation)


async def clear(request: Request[Member]) -> Reply:
    """Clear a collection's cached plans, or those of one query shape."""
    collection = _collection(request)
    if collection is not None:
        cache_of(collection).clear(_shape(request, collection))
    return {}


async def list_filters(request: Request[Member]) -> Reply:
    """List a collection's index filters."""
    collection = _collection(request)
    return {"filters": [] if collection is None else filters_of(collection)}


async def set_filters(request: Request[Member]) -> Reply:
    """Set the indexes that queries of a shape may use."""
    collection = _collection(request)
    if collection is None:
        raise MongoError(Code.BAD_VALUE, f"no such collection: {request.op.ns}")
    args = _parts(request)
    if "query" not in args:
        raise MongoError(Code.BAD_VALUE, "required field query missing")
    indexes = _checked_indexes(request.body.get("indexes"))
    shape = _shape(request, collection)
    assert shape is not None
    shown: Document = {
        "query": args["query"],
        "sort": args.get("sort", {}),
        "projection": args.get("projection", {}),
    }
    if "collation" in args:
        shown["collation"] = args["collation"]
    set_filter(collection, shape, {**shown, "indexes": indexes})
    cache_of(collection).clear(shape)
    return {}


def _checked_indexes(indexes: Any) -> list[Any]:
    if indexes is None:
        raise MongoError(Code.BAD_VALUE, "required field indexes missing")
    if type(indexes) is not list:
        raise MongoError(Code.BAD_VALUE, "required field indexes must be an array")
    if not indexes:
        raise MongoError(Code.BAD_VALUE, "required field indexes must contain at least one index")
    for index in indexes:
        if type(index) not in (dict, str):
            raise MongoError(Code.BAD_VALUE, "each item in indexes must be an object or a string")
        if index == {}:
            raise MongoError(Code.BAD_VALUE, "index specification cannot be empty")
    return indexes


async def clear_filter(request: Request[Member]) -> Reply:
    """Remove the index filter of one query shape, or all filters."""
    collection = _collection(request)
    if collection is not None:
        shape = _shape(request, collection)
        clear_filters(collection, shape)
        cache_of(collection).clear(shape)
    return {}


def describe_cache(collection: Collection) -> list[Document]:
    """Return the plan cache as `$planCacheStats` shows it."""
    rows: list[Document] = []
    for key, entry in cache_of(collection).items():
        shape, story = key[0], entry.creation_stats
        shape_hash = hash_text(shape)
        row: Document = {
            "version": "1",
            "queryHash": shape_hash,
            "planCacheShapeHash": shape_hash,
            "planCacheKey": key_text(shape, collection),
            "isActive": entry.is_active,
            "works": Int64(entry.work),
            "worksType": "works",
            **story,
            "indexFilterSet": has_filter(collection, shape),
        }
        row["estimatedSizeBytes"] = Int64(len(repr(row)))
        rows.append(row)
    return rows


# These commands declare no fields because MongoDB ignores unknown ones here.

COMMANDS = (
    bind("planCacheClear", clear),
    bind("planCacheClearFilters", clear_filter),
    bind("planCacheListFilters", list_filters),
    bind("planCacheSetFilter", set_filters),
)
