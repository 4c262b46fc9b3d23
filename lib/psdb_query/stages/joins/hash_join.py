"""The hash table for equality joins, with the semantics of the filter `{path: value}`.

Keys come from `psdb_query.accumulators.keys`. Null and a missing field share the key None, because
a filter on null matches both. With `undefined_is_null`, as in MongoDB 7.0, an undefined foreign
value has that key too.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Callable, Iterable
from typing import Any

from psdb_base.documents import paths
from psdb_base.documents.values import MISSING, UNDEFINED, Document
from psdb_base.scheduling.pausing import pace, paced
from psdb_query.accumulators.keys import key_of, keys_of
from psdb_query.context import Collation
from psdb_query.sizes import sizes_of
from psdb_query.sorting import column_of
from psdb_query.stages.model import Run, close
from psdb_query.stages.ports import Batch


def local_values(doc: Document, parts: tuple[str, ...]) -> list[Any]:
    """Return the join values of a local document.

    An array at the end of the path contributes its elements. Without any value, the result is null.
    """
    found: list[Any] = []
    for value in paths.values_along(doc, parts, expand_leaf=False):
        if type(value) is list:
            found += value
        elif value is not MISSING:
            found.append(value)
    return found or [None]


def foreign_keys(
    doc: Document, parts: tuple[str, ...], collation: Collation | None, undefined_is_null: bool
) -> Iterable[Any]:
    """Return the distinct keys of all values that a filter on the path would compare."""
    if len(parts) == 1:
        value = doc.get(parts[0], MISSING)
        if type(value) is not list and value is not UNDEFINED:
            return (None if value is MISSING else key_of(value, collation),)
    found: dict[Any, None] = {}
    for value in paced(paths.values_along(doc, parts)):
        found[None if value is MISSING else key_of(value, collation)] = None
        if value is UNDEFINED and undefined_is_null:
            found[None] = None
    return found


def single_values(batch: Batch, parts: tuple[str, ...]) -> list[Any] | None:
    """Return the one join value of each document, or None if some may have several."""
    if len(parts) > 1:
        return None
    column = column_of(batch, parts[0], None)
    return column if {list, type(MISSING)}.isdisjoint(map(type, column)) else None


def keys_by_position(
    batch: Batch,
    parts: tuple[str, ...],
    collation: Collation | None,
    undefined_is_null: bool,
    start: int = 0,
) -> Iterable[tuple[int, Any]]:
    """Return the `foreign_keys` of all documents, each with the position of its document."""
    column = single_values(batch, parts)
    if column is not None and not (undefined_is_null and type(UNDEFINED) in map(type, column)):
        return enumerate(paced(keys_of(column, collation)), start)
    documents = enumerate(paced(batch), start)
    return (
        (at, key)
        for at, doc in documents
        for key in foreign_keys(doc, parts, collation, undefined_is_null)
    )


class _SearchCache(dict[Any, Batch]):
    """A cache of search results that fills itself on a miss.

    It does not refer to its table: a cycle would keep the documents until a garbage collection.
    """

    __slots__ = ("_documents", "_positions")

    def __init__(self, documents: Batch, positions: dict[Any, list[int]]) -> None:
        self._documents = documents
        self._positions = positions

    def __missing__(self, key: Any) -> Batch:
        documents = self._documents
        found = self[key] = [documents[at] for at in self._positions.get(key, ())]
        return found


class HashTable:
    """Documents indexed by join key, in insertion order."""

    __slots__ = ("_cache", "_collation", "_parts", "_positions", "_undefined_is_null", "documents")

    def __init__(
        self, path: str, collation: Collation | None, undefined_is_null: bool = False
    ) -> None:
        self._undefined_is_null = undefined_is_null
        self._parts = paths.split(path)
        self._collation = collation
        self._positions: dict[Any, list[int]] = {}
        self.documents: Batch = []
        self._cache = _SearchCache(self.documents, self._positions)

    def keys_of(self, doc: Document) -> Iterable[Any]:
        return foreign_keys(doc, self._parts, self._collation, self._undefined_is_null)

    def add(self, batch: Batch) -> None:
        positions = self._positions
        self._cache.clear()
        for at, key in keys_by_position(
            batch, self._parts, self._collation, self._undefined_is_null, len(self.documents)
        ):
            positions.setdefault(key, []).append(at)
        self.documents += batch

    async def load(
        self,
        source: AsyncIterator[Batch],
        run: Run,
        keys: set[Any] | None,
        bytes_max: float,
        select: Callable[[Batch], Batch] = list,
    ) -> HashTable | None:
        """Add a scan's documents, or those with some keys. Return None if they do not fit."""
        try:
            async for batch in source:
                await run.ports.yield_point(len(batch))
                kept = select(batch)
                if keys is not None:
                    kept = [doc for doc in kept if not keys.isdisjoint(self.keys_of(doc))]
                self.add(kept)
                if (bytes_max := bytes_max - sizes_of(kept)) < 0:
                    return None
        finally:
            await close(source)
        return self

    def find_one(self, key: Any) -> Batch:
        """Return the documents with a key. The list is shared and must not be modified."""
        return self._cache[key]

    def find_each(self, keys: list[Any]) -> list[Batch]:
        """Return the result of `find_one` for each key."""
        return list(map(self._cache.__getitem__, keys))

    def find(self, keys: list[Any]) -> Batch:
        """Return the documents that have any of the keys, once each and in insertion order."""
        if len(keys) == 1:
            return self.find_one(keys[0])
        documents = self.documents
        chosen: dict[int, None] = {}
        for key in paced(keys):
            if positions := self._positions.get(key):
                chosen.update(dict.fromkeys(positions))
                pace(len(positions) // 16)
        return [documents[at] for at in sorted(chosen)]
