"""Query shapes (a query without its constants) and their hashes.

Queries with the same shape share a plan cache entry and an index filter. `planCacheShapeHash`
identifies the shape; `planCacheKey` identifies the shape together with the available indexes.
"""

from __future__ import annotations

import zlib
from typing import Any

from psdb_query.filters import tree
from psdb_query.filters.conditions import normal_form
from psdb_query.projection import Projection
from psdb_query.sorting import Sorter
from psdb_shardsvr.planning.query import Query
from psdb_store.records.collection import Collection

type Shape = tuple[Any, ...]


def shape_of(
    node: tree.Node, sort: Sorter | None, projection: Projection | None, collation: Any
) -> Shape:
    """Return the shape of a filter with its sort, projection and collation."""
    order = None if sort is None or not sort.parts else tuple(sort.spec.items())
    fields = None if projection is None or projection.is_identity else projection.spec
    return (filter_shape(node), repr(order), repr(fields), repr(collation))


def shape_of_query(query: Query) -> Shape:
    """Return the shape of a query as its client wrote it, without a shard's filter of orphans."""
    node = query.original_tree or query.filter.after_guard.tree
    return shape_of(node, query.sort, query.projection, query.collation)


def filter_shape(node: tree.Node) -> Shape:
    """Return a filter without its constants."""
    if type(node) is tree.Compare:
        return ("Compare", node.path, node.op)
    kind = type(node).__name__
    if isinstance(node, tree.ExprNode):
        return (kind, "", normal_form(node).shape)
    if isinstance(node, tree.And):
        return (kind, "", *sorted(map(filter_shape, node.children)))
    if isinstance(node, (tree.Nor, tree.Or, tree.ElemMatchValue)):
        path = getattr(node, "path", "")
        return (kind, path, *(filter_shape(child) for child in node.children))
    if isinstance(node, (tree.Not, tree.ElemMatchObject)):
        return (kind, getattr(node, "path", ""), filter_shape(node.child))
    return (kind, getattr(node, "path", ""), getattr(node, "op", ""))


def hash_text(value: Any) -> str:
    """Return a 32-bit hash in hexadecimal."""
    return f"{zlib.crc32(repr(value).encode()):08X}"


def key_text(shape: Shape, collection: Collection) -> str:
    """Return `planCacheKey`: the hash of a shape and the collection's visible indexes."""
    indexes = [
        (index.name, list(index.key_pattern.items()), index.sparse, index.partial is not None)
        for index in collection.indexes.values()
        if not index.hidden
    ]
    return hash_text((shape, indexes))
