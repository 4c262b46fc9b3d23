"""The `returnKey` option, which returns index keys instead of documents."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from typing import Any, Final

from bson.int64 import Int64

from psdb_base.documents import order, paths
from psdb_base.documents.values import MISSING, Document
from psdb_base.errors import Code, MongoError
from psdb_base.sharding.shard_hash import hash64
from psdb_query.bounds.intervals import FieldBounds, contains
from psdb_shardsvr.planning import Plan
from psdb_shardsvr.planning.nodes import GeoNear, IdLookup, IndexScan, Node
from psdb_store.indexes.index import Index
from psdb_store.indexes.keys import is_descending


def key_reader(plan: Plan) -> Callable[[Document], Document]:
    """Return a function that computes a document's index key, or {} if the plan uses no index.

    Raises NotImplemented (238) if the key cannot be derived from the document alone.
    """
    used = list(_nodes(plan.winner))
    if any(isinstance(node, IdLookup) for node in used):
        return lambda document: {"_id": document["_id"]}
    indexes: list[Any] = [node.index for node in used if hasattr(node, "index")]
    if not indexes:
        return lambda document: {}  # noqa: ARG005
    index: Index = indexes[0]
    if index.kind == "text" or any(isinstance(node, GeoNear) for node in used):
        return lambda document: {}  # noqa: ARG005 -- as in MongoDB
    scans = [node for node in used if isinstance(node, IndexScan)]
    if (
        len(indexes) != 1
        or not scans
        or index.kind not in _SUPPORTED_KINDS
        or index.collation is not None
    ):
        raise MongoError(
            Code.NOT_IMPLEMENTED,
            "The find option 'returnKey' is not supported by PSDB over several indexes or over "
            "collated or special ones",
        )
    fields = [
        (name, paths.split(name), direction, part)
        for (name, direction), part in zip(index.key_pattern.items(), scans[0].fields, strict=True)
    ]
    last = scans[0].reverse

    def read(document: Document) -> Document:
        return {
            name: _in_key(document, parts, part, last=last != is_descending(direction))
            if direction != "hashed"
            else Int64(hash64(_value(document, parts)))
            for name, parts, direction, part in fields
        }

    return read


_SUPPORTED_KINDS: Final = ("btree", "hashed")


def _value(document: Document, parts: tuple[str, ...]) -> Any:
    value = paths.get(document, parts)
    return None if value is MISSING else value


def _in_key(document: Document, parts: tuple[str, ...], bounds: FieldBounds, *, last: bool) -> Any:
    """Return the value of the document's first index key that lies within the bounds."""
    values = [None if v is MISSING else v for v in paths.values_along(document, parts)]
    if len(values) > 1:
        values.sort(key=order.key, reverse=last)
    for value in values:
        if contains(bounds.intervals, order.key(value)):
            return value
    return _value(document, parts)


def _nodes(node: Node) -> Iterator[Node]:
    yield node
    for child in node.children:
        yield from _nodes(child)
