"""A collection as one search sees it: its up-to-date index, its orphans and its documents."""

from __future__ import annotations

from collections.abc import Mapping
from functools import partial
from typing import TYPE_CHECKING, Any

from psdb_base.documents.values import Document
from psdb_base.limits import YIELD_DOCUMENTS
from psdb_base.numpy_support import has_numpy
from psdb_query.search import model
from psdb_shardsvr import search
from psdb_shardsvr.catalog.collections import dropped
from psdb_shardsvr.pipelines.ports import Ports
from psdb_shardsvr.search.registry import SearchIndexes
from psdb_store.records.collection import Collection

if TYPE_CHECKING:
    from psdb_query.search.segments.contents import SegmentedContents


class LocalSource:
    """The `SearchSource` of a collection on this member.

    Args:
        shard: The name of this shard, or "".
    """

    def __init__(
        self, indexes: SearchIndexes, ports: Ports, collection: Collection, shard: str
    ) -> None:
        self._indexes = indexes
        self._ports = ports
        self._collection = collection
        self._shard = shard
        self._state = ports.state_of(collection)
        scope = ports.scope
        self._guard = None
        if scope is not None and scope.is_of(collection.ns):
            self._guard = scope.shard_filter()

    async def open(
        self,
        name: str,
        index_type: str,
        *,
        limit: int | None,
        is_partial: bool,
        synonyms: bool | Mapping[str, list[Document]],
    ) -> tuple[SegmentedContents, model.SearchScope] | None:
        """See `SearchSource.open`."""
        collection = self._collection
        # The orphans are listed first, so that the index learns of those deleted meanwhile.
        orphans = None
        if self._guard is not None and has_numpy():
            orphans = search.orphans.Orphans(collection, self._guard)
            await orphans.list_stored(self._pause)
        while True:
            index = self._indexes.of(collection).get(name)
            if index is None or index.is_pending:
                return None
            if index.spec["type"] != index_type:
                raise model.search_error(
                    f"Cannot execute a query of type {index_type} over the {index.spec['type']} "
                    f"index '{name}'"
                )
            await index.catch_up(self._pause)
            if synonyms is True and index.opened is not None:
                find = partial(self._ports.runner.storage.engine.collection, collection.db)
                await index.opened.synonyms.read(find, self._pause)
            if (opened := index.opened) is not None:
                break
            if not index.is_closed:  # otherwise another has replaced it
                raise model.search_error(f"The search index '{name}' has failed. {index.failure}")
        if not isinstance(synonyms, bool):
            opened.synonyms.supply(synonyms)
        excluded = () if orphans is None else orphans.ids()
        return opened.contents, model.SearchScope(
            excluded, self._shard if is_partial else "", limit
        )

    async def _pause(self) -> None:
        await self._ports.yield_point(YIELD_DOCUMENTS)

    def fetch(self, keys: list[int]) -> list[Document | None]:
        """See `SearchSource.fetch`. Raises QueryPlanKilled (175) if the collection was dropped."""
        if self._collection.dropped:
            raise dropped(self._collection)
        guard = self._guard
        if guard is not None:
            guard.verify()
        records = [self._state.get(key) for key in keys]
        self._collection.warm([record for record in records if record is not None])
        documents = [None if record is None else record.peek() for record in records]
        if guard is None:
            return documents
        return [doc if doc is not None and guard.matches(doc) else None for doc in documents]

    def key_of(self, identifier: Any) -> int | None:
        return self._collection.rid_of(self._collection.id_key(identifier))
