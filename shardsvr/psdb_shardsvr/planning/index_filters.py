"""Index filters and query settings, which restrict the indexes for a query shape.

Index filters are set by `planCacheSetFilter`, are kept only in memory, and override hints.
"""

from __future__ import annotations

from typing import Any, Final
from weakref import WeakKeyDictionary

from psdb_base.documents.values import Document
from psdb_shardsvr.planning.indexes import is_identified_by
from psdb_shardsvr.planning.query import Query, QuerySettingsHint
from psdb_shardsvr.planning.shapes import Shape, shape_of_query
from psdb_store.records.collection import Collection

_FILTERS: Final[WeakKeyDictionary[Collection, dict[Shape, Document]]] = WeakKeyDictionary()


def filters_of(collection: Collection) -> list[Document]:
    """Return a collection's index filters in the format of `planCacheListFilters`."""
    return list(_FILTERS.get(collection, {}).values())


def has_filter(collection: Collection, shape: Shape) -> bool:
    return shape in _FILTERS.get(collection, {})


def set_filter(collection: Collection, shape: Shape, index_filter: Document) -> None:
    """Store the index filter for a shape, replacing any existing one."""
    _FILTERS.setdefault(collection, {})[shape] = index_filter


def clear_filters(collection: Collection, shape: Shape | None) -> None:
    """Remove the index filter for a shape, or all filters if `shape` is None."""
    filters = _FILTERS.get(collection)
    if filters is None:
        return
    if shape is None:
        filters.clear()
    else:
        filters.pop(shape, None)


def allowed_indexes(query: Query) -> frozenset[str] | None:
    """Return the names of the indexes that an index filter allows, or None if none applies."""
    filters = _FILTERS.get(query.collection)
    if not filters:
        return None
    index_filter = filters.get(shape_of_query(query))
    if index_filter is None:
        return None
    return _names(query, index_filter["indexes"])


def apply_query_settings(query: Query) -> None:
    """Restrict a query to the indexes that its query settings allow."""
    settings_hint: QuerySettingsHint = query.hint
    query.hint, query.settings = settings_hint.hint, settings_hint.settings
    indexes = settings_hint.indexes.get(query.collection.ns)
    if indexes is not None:
        query.hint, query.allowed = None, _names(query, indexes)


def _names(query: Query, identifiers: list[Any]) -> frozenset[str]:
    return frozenset(
        index.name
        for index in query.collection.indexes.values()
        if any(is_identified_by(index, identifier) for identifier in identifiers)
    )
