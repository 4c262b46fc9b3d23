"""The statement cache: everything that is prepared once for the statements on one collection.

It holds the winner of each trial, which `$planCacheStats` shows, and the prepared parts of
statements: lookups, compiled filters, projections, updates and pipelines, and candidate plans.

There is one invalidation rule: the cache is discarded when the collection's options or indexes
change, which includes an index that gets a new array path. Privileges, views, validators and shard
versions are resolved for each execution, so nothing here depends on them.

A cached winner spares the enumeration of its rivals, but is not trusted blindly: it gets
a small multiple of the work that it needed to win, and the query is replanned if that is not
enough. As in MongoDB, `explain` bypasses the cache.
"""

from __future__ import annotations

from collections import OrderedDict
from collections.abc import Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from typing import Final

from msgspec import Struct, field

from psdb_base.documents.values import Document
from psdb_query.context import CompileContext
from psdb_server.optimizations import Optimizations
from psdb_server.prepared.compiler import Compiler
from psdb_server.prepared.parts import PreparedParts, StatementMemory
from psdb_shardsvr.planning.outlines import Outline
from psdb_shardsvr.planning.query import Query
from psdb_shardsvr.planning.shapes import Shape, shape_of_query
from psdb_store.indexes.index import Index
from psdb_store.records.collection import Collection

ENTRIES_MAX: Final = 512
"""The maximum number of winners per collection."""
_ENTRY_BYTES: Final = 10_000
"""The memory of a winner, most of which is in the statistics of its trial."""
REPLAN_FACTOR: Final = 3
UNFINISHED_FACTOR: Final = 10
"""MongoDB's `internalQueryCacheEvictionRatio`."""
SLACK: Final = 64
"""A cached plan may do `REPLAN_FACTOR` times its original work, but at most this much extra, or
half as much again if that is more."""


class Entry(Struct):
    """A cached winning plan.

    Args:
        outline: The stages and indexes of the plan, from which it is built for other constants.
        work: The keys and documents that it examined to win the trial.
        creation_stats: The trial statistics that `$planCacheStats` reports.
        is_active: Whether a second query of the same shape has used the entry.
        is_unfinished: The trial ended before any plan had a batch, so `work` is a lower bound.
    """

    outline: Outline
    work: int
    creation_stats: Document = field(default_factory=dict)
    is_active: bool = False
    is_unfinished: bool = False

    @property
    def allowance(self) -> int:
        """The work that the plan may do before the query is replanned."""
        if self.is_unfinished:
            return self.work * UNFINISHED_FACTOR
        return min(self.work * REPLAN_FACTOR, self.work + max(SLACK, self.work // 2))


class StatementCache(PreparedParts):
    """The cache of one collection. Both of its tables evict the least recently used entry."""

    __slots__ = ("_entries", "_indexes", "_options", "_revision")

    def __init__(self, collection: Collection) -> None:
        super().__init__(_memory_of(collection))
        self._entries: OrderedDict[Shape, Entry] = OrderedDict()
        self._options, self._revision = collection.options, Index.revision
        self._indexes = [
            (index, index.spec, index.multikey and index.array_state)
            for index in collection.indexes.values()
        ]

    def is_valid(self, collection: Collection) -> bool:
        """Return whether the collection is still defined as it was when the cache was created.

        The collection itself discards the cache when an index is added or removed.
        """
        if self._revision != Index.revision:
            for index, spec, arrays in self._indexes:
                if index.spec is not spec or (index.multikey and index.array_state != arrays):
                    return False
            self._revision = Index.revision
        return collection.options is self._options

    def find(self, shape: Shape) -> Entry | None:
        entry = self._entries.get(shape)
        if entry is not None:
            entry.is_active = True
            self._entries.move_to_end(shape)
        return entry

    def add(self, shape: Shape, entry: Entry) -> None:
        self.evict(shape)
        if len(self._entries) >= ENTRIES_MAX:
            self.evict(next(iter(self._entries)))
        self._entries[shape] = entry
        self._account(_ENTRY_BYTES)

    def evict(self, shape: Shape) -> None:
        """Evict a winner, for example because it did not perform as expected."""
        if self._entries.pop(shape, None) is not None:
            self._account(-_ENTRY_BYTES)

    def evict_oldest(self) -> None:
        """Evict from the table that takes more memory."""
        if 2 * _ENTRY_BYTES * len(self._entries) > self.size_bytes:
            self.evict(next(iter(self._entries)))
        else:
            super().evict_oldest()

    def clear(self, shape: Shape | None = None) -> None:
        """Remove the winners for one query shape, or all winners, and all prepared parts."""
        self.discard_parts()
        for key in [key for key in self._entries if shape is None or key[0] == shape]:
            self.evict(key)

    def items(self) -> list[tuple[Shape, Entry]]:
        """Return all winners with their keys, the least recently used first."""
        return list(self._entries.items())

    def __len__(self) -> int:
        return len(self._entries)


def _memory_of(collection: Collection) -> StatementMemory | None:
    if (budget := collection.budget) is None:
        return None
    if not isinstance(memory := budget.caches.get("statements"), StatementMemory):
        budget.add("statements", memory := StatementMemory(budget.update))
    return memory


_BYPASSED: Final[ContextVar[bool]] = ContextVar("_BYPASSED", default=False)


@contextmanager
def bypass_plan_cache() -> Iterator[None]:
    """Bypass the plan cache within the block. A pause leaves other tasks unaffected."""
    token = _BYPASSED.set(True)
    try:
        yield
    finally:
        _BYPASSED.reset(token)


def cache_of(collection: Collection) -> StatementCache:
    """Return a collection's valid cache, or a temporary empty one while caching is bypassed.

    A caller that pauses keeps this object, so that outdated results go into a discarded cache.
    """
    if _BYPASSED.get():
        return StatementCache(collection)
    cache: StatementCache | None = collection.statement_cache
    if cache is None or not cache.is_valid(collection):
        cache = collection.statement_cache = StatementCache(collection)
    return cache


def compiler_for(
    optimizations: Optimizations, collection: Collection | None, context: CompileContext
) -> Compiler:
    """Return the compiler for a statement on a collection, which need not exist."""
    return Compiler(optimizations, None if collection is None else cache_of(collection), context)


def cache_key(query: Query) -> Shape:
    """Return a query's cache key: its shape plus the other options that affect the plan."""
    return (
        shape_of_query(query),
        repr(query.hint) if query.settings is None else repr(query.settings),
        query.limit is not None,
        query.count,
        query.distinct,
        query.filter.guard is None,
    )
