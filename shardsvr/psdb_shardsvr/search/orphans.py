"""The record ids that a search must exclude from its hits, counts and facets."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Sequence

from psdb_base.limits import YIELD_DOCUMENTS
from psdb_base.numpy_import import np
from psdb_query.columnar.segments import Ints
from psdb_shardsvr.sharding.shard_filter import ShardFilter
from psdb_store.records.collection import Collection
from psdb_store.records.record_mask import HIDDEN, UNKNOWN


class Orphans:
    """The orphans for one search. Only the records that the orphan mask lacks are read."""

    def __init__(self, collection: Collection, guard: ShardFilter) -> None:
        self._collection = collection
        self._guard = guard
        self._end = collection.next_rid
        self._found: list[Ints] = []

    async def list_stored(self, pause: Callable[[], Awaitable[None]]) -> None:
        if self._guard.hides_nothing:
            return
        flags = self._guard.flags(self._collection) or bytes([UNKNOWN]) * self._end
        known = np.frombuffer(flags[: self._end], np.uint8)
        self._found.append(np.flatnonzero(known == HIDDEN))
        unknown = np.flatnonzero(known == UNKNOWN)
        if self._end - len(unknown) < self._collection.count:  # otherwise those ids are unused
            for start in range(0, len(unknown), YIELD_DOCUMENTS):
                self._found.append(self._among(unknown[start : start + YIELD_DOCUMENTS].tolist()))
                await pause()

    def ids(self) -> Ints:
        """Return the listed orphans, and those that a migration has inserted since."""
        end = self._end if self._guard.hides_nothing else self._collection.next_rid
        return np.concatenate([*self._found, self._among(range(self._end, end))])

    def _among(self, rids: Sequence[int]) -> Ints:
        records = self._collection.get_all(rids)
        visible = set(self._guard.visible(self._collection, records))
        return np.array([record.rid for record in records if record not in visible], np.int64)
