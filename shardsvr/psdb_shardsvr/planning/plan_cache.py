"""The plan cache: remembers the winning plan for each query shape, to avoid repeated trials.

A query's shape is the query without its constants. A cached plan is not trusted blindly: it gets a
small multiple of the work that it needed to win, and the query is replanned if that is not enough.
As in MongoDB, `explain` neither reads nor writes the cache.
"""

from __future__ import annotations

from collections import OrderedDict
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from contextvars import ContextVar
from typing import Any, Final
from weakref import WeakKeyDictionary

from msgspec import Struct, field

from psdb_base.documents.values import Document
from psdb_shardsvr.planning.query import Query
from psdb_shardsvr.planning.shapes import Shape, shape_of_query
from psdb_store.records.collection import Collection

ENTRIES_MAX: Final = 512
"""The maximum number of cached shapes per collection."""
REPLAN_FACTOR: Final = 3
SLACK: Final = 64
"""A cached plan may do `REPLAN_FACTOR` times its original work, and at most this much extra."""


class Entry(Struct):
    """A cached winning plan.

    Args:
        number: The plan's position among the candidates.
        work: The keys and documents that it examined to win the trial.
        creation_stats: The trial statistics that `$planCacheStats` reports.
        is_active: Whether a second query of the same shape has used the entry.
    """

    number: int
    work: int
    creation_stats: Document = field(default_factory=dict)
    is_active: bool = False

    @property
    def allowance(self) -> int:
        """The work that the plan may do before the query is replanned."""
        return min(self.work * REPLAN_FACTOR, self.work + SLACK)


class Cache:
    """The LRU plan cache of one collection."""

    __slots__ = ("_entries", "_indexes", "_lookups")

    def __init__(self) -> None:
        self._entries: OrderedDict[Shape, Entry] = OrderedDict()
        self._lookups: dict[Shape, Any] = {}
        self._indexes: list[tuple[Document, bool]] = []

    def _check_indexes(self, collection: Collection) -> None:
        """Clear the cache if the indexes have changed.

        Specifications are compared by identity, because `==` ignores the order of a key pattern.
        """
        indexes, known = collection.indexes.values(), self._indexes
        if len(indexes) == len(known):
            for index, (spec, multikey) in zip(indexes, known, strict=True):
                if index.spec is not spec or index.multikey is not multikey:
                    break
            else:
                return
        self.clear()
        self._indexes = [(index.spec, index.multikey) for index in indexes]

    def lookups(self, collection: Collection) -> Mapping[Shape, Any]:
        """Return the index lookups (see `lookups`) that are valid for the current indexes."""
        self._check_indexes(collection)
        return self._lookups

    def add_lookup(self, shape: Shape, lookup: Any) -> None:
        if len(self._lookups) >= ENTRIES_MAX:
            self._lookups.clear()
        self._lookups[shape] = lookup

    def find(self, collection: Collection, shape: Shape) -> Entry | None:
        """Return the entry for a shape, if it is valid for the current indexes."""
        self._check_indexes(collection)
        entry = self._entries.get(shape)
        if entry is not None:
            entry.is_active = True
            self._entries.move_to_end(shape)
        return entry

    def add(self, shape: Shape, entry: Entry) -> None:
        """Cache the winner of a trial, evicting the least recently used entry if necessary."""
        self._entries[shape] = entry
        if len(self._entries) > ENTRIES_MAX:
            self._entries.popitem(last=False)

    def evict(self, shape: Shape) -> None:
        """Evict an entry whose plan did not perform as expected."""
        self._entries.pop(shape, None)
        self._lookups.clear()

    def clear(self, shape: Shape | None = None) -> None:
        """Remove the entries for one query shape, or all entries, and all lookups."""
        self._lookups.clear()
        if shape is None:
            self._entries.clear()
            return
        for key in [key for key in self._entries if key[0] == shape]:
            del self._entries[key]

    def items(self) -> list[tuple[Shape, Entry]]:
        """Return all entries with their keys, the least recently used first."""
        return list(self._entries.items())

    def __len__(self) -> int:
        return len(self._entries)


_BYPASSED: Final[ContextVar[bool]] = ContextVar("_BYPASSED", default=False)


@contextmanager
def bypass_plan_cache() -> Iterator[None]:
    """Bypass the plan cache within the block. The block must not contain an `await`."""
    token = _BYPASSED.set(True)
    try:
        yield
    finally:
        _BYPASSED.reset(token)


_CACHES: Final[WeakKeyDictionary[Collection, Cache]] = WeakKeyDictionary()


def cache_of(collection: Collection) -> Cache:
    """Return a collection's plan cache, or a temporary empty one while caching is bypassed."""
    if _BYPASSED.get():
        return Cache()
    cache = _CACHES.get(collection)
    if cache is None:
        cache = _CACHES[collection] = Cache()
    return cache


def cache_key(query: Query, plans: int) -> Shape:
    """Return a query's cache key: its shape plus the other options that affect the plan."""
    return (
        shape_of_query(query),
        repr(query.hint) if query.settings is None else repr(query.settings),
        query.limit is not None,
        query.count,
        query.distinct,
        plans,
    )
