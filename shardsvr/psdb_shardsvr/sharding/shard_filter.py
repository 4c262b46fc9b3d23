"""Orphan filtering: the shard filter hides documents in ranges that the shard does not own.

Invariant: every document of a sharded collection lies in an owned range or in a range listed in
`config.rangeDeletions`, unless the collection is marked as having stranded documents. One without
range deletions or that mark therefore needs no filtering. Otherwise `orphan_mask` classifies most
records by their ids.

A migrated range is deleted after a delay, once it has no readers on the primary. Secondaries may
still have some. The range is therefore recorded in `config.cache.deletions` before its first
document is deleted, and an affected cursor fails with QueryPlanKilled (175) on its next batch.
"""

from __future__ import annotations

from collections.abc import Callable
from itertools import compress
from typing import Final

from psdb_base.documents.values import Document
from psdb_base.errors import Code, MongoError, without_traceback
from psdb_base.scheduling.pausing import paced, pausable
from psdb_base.sharding.shard_keys import KeyPattern, Ranges
from psdb_shardsvr.sharding import documents as names
from psdb_shardsvr.sharding import orphan_mask
from psdb_shardsvr.sharding.orphan_counts import count_unowned
from psdb_shardsvr.sharding.ownership import Ownership
from psdb_shardsvr.sharding.state import ShardingState
from psdb_store.records.collection import Collection
from psdb_store.records.record import Record
from psdb_store.records.record_mask import HIDDEN, UNKNOWN, VISIBLE
from psdb_store.records.states import State, sees_latest

DELETED_MAX: Final = 16
"""The number of deletions recorded per collection. A cursor that missed as many is killed."""
_DECODING_STEPS: Final = 5


def deleted_between(own: Ownership, before: Record | None, after: Record | None) -> Ranges:
    """Return the ranges whose deletion began between two versions of `config.cache.deletions`."""
    old, new = (() if each is None else each.document()["ranges"] for each in (before, after))
    known = {bytes(row["id"]) for row in old}
    fresh = [row for row in new if bytes(row["id"]) not in known]
    return own.ranges if len(fresh) == DELETED_MAX else Ranges(map(own.pattern.range_around, fresh))


class ShardFilter:
    """Hides the documents that the shard did not own when a statement started.

    For a write, it also rechecks the statement's versions at the moment of the write.

    Args:
        state: The shard's sharding state.
        ownership: The ownership when the statement started.
        rows: Restricts the filter to these `min`/`max` ranges; None means all owned ranges. An
            element with a former shard `key` restricts it further to that key's `ranges`.
        check: Called before documents pass. Raises if the statement is stale.
        in_past: The statement reads from a snapshot rather than the latest state.
        were_owned: `rows` were owned at that snapshot, and need not be owned now.
    """

    __slots__ = (
        "_check",
        "_deleted",
        "_filters",
        "_former",
        "_in_past",
        "_own",
        "_state",
        "ownership",
        "paths",
    )

    def __init__(
        self,
        state: ShardingState,
        ownership: Ownership,
        rows: list[Document] | None = None,
        check: Callable[[], None] | None = None,
        *,
        in_past: bool = False,
        were_owned: bool = False,
    ) -> None:
        self._in_past = in_past
        self._state = state
        self.ownership = ownership
        self._filters = rows is not None
        self._own = ownership.ranges
        self._former: list[tuple[KeyPattern, Ranges]] = []
        self.paths = frozenset(ownership.pattern.names)
        if rows is not None:
            stated = ownership.pattern.ranges(r for r in rows if "min" in r)
            self._own = stated if were_owned else stated.within(self._own)
            for row in rows:
                if "key" in row:
                    former = KeyPattern(row["key"])
                    self._former.append((former, former.ranges(row["ranges"])))
                    self.paths |= frozenset(former.names)
        self._check = check
        self._deleted = state.records.get(names.DELETED, ownership.ns)

    @property
    def hides_nothing(self) -> bool:
        """Whether there is currently nothing to hide."""
        # Filtering is always right, and cheaper than asking again while orphans await deletion.
        if not self._filters:
            self._filters = not self._state.is_clean(self.ownership, in_past=self._in_past)
        return not self._filters

    def verify(self) -> None:
        """Raise QueryPlanKilled (175) if the deletion of a visible range has started."""
        deleted = self._state.records.get(names.DELETED, self.ownership.ns)
        if deleted is self._deleted or deleted is None:
            return
        if deleted_between(self.ownership, self._deleted, deleted).within(self._own):
            raise MongoError(
                Code.QUERY_PLAN_KILLED,
                f"a range of {self.ownership.ns} migrated and was deleted during this read",
            )
        self._deleted = deleted

    def passes_all(self) -> bool:
        """Check the statement's versions, and return whether there is nothing to hide."""
        if self._check is not None:
            self._check()
        return self.hides_nothing

    def matches(self, document: Document) -> bool:
        return self.passes_all() or self._shows(document)

    def flags(self, state: State) -> bytearray | None:
        """Return a flag of `record_mask` for each record id, until the next yield.

        The result is None if there is nothing to hide, or if no mask describes this state.
        """
        if self.passes_all() or not sees_latest(state):
            return None
        return self._latest_flags(state.collection)

    def count(self, state: State) -> int | None:
        """Return the number of visible documents, if it is known without reading any."""
        if self.passes_all():
            return state.count
        if sees_latest(state) and self._uses_current():
            hidden = count_unowned(self._state, state.collection, self.ownership)
            if hidden is not None:
                return state.count - hidden
        if (flags := self.flags(state)) is None:
            return None
        owned = flags.count(VISIBLE)
        return owned if owned + flags.count(HIDDEN) == state.count else None

    @pausable
    def visible(self, state: State, records: list[Record]) -> list[Record]:
        """Return the visible records in order. Only those that the mask lacks are decoded."""
        if not records or self.passes_all():
            return records
        collection = state.collection
        if (flags := self._latest_flags(collection)) is None:
            return list(compress(records, self._decide(collection, records)))
        known = orphan_mask.flags_for(collection, flags, records)
        if UNKNOWN in known:
            unknown = [r for r, flag in zip(records, known, strict=True) if flag == UNKNOWN]
            are_owned = self._decide(collection, unknown)
            orphan_mask.learn(collection, self.ownership, unknown, are_owned)
            decided = iter(are_owned)
            known = [next(decided) if flag == UNKNOWN else flag for flag in known]
        return list(compress(records, known))

    def _latest_flags(self, collection: Collection) -> bytearray | None:
        return orphan_mask.flags_of(collection, self.ownership) if self._uses_current() else None

    def _uses_current(self) -> bool:
        """Return whether the mask or an index may decide, which know only the current ranges."""
        own, optimizations = self.ownership, self._state.optimizations
        if self._own is not own.ranges or self._state.ownership(own.ns) is not own:
            return False
        if not optimizations.allows("orphanMask"):
            return False
        optimizations.count("orphanMask")
        return True

    @pausable
    def _decide(self, collection: Collection, records: list[Record]) -> list[bool]:
        collection.warm(records)
        fields = {path.partition(".")[0] for path in self.paths}
        return [self._shows(record.excerpt(fields)) for record in paced(records, _DECODING_STEPS)]

    def _shows(self, document: Document) -> bool:
        try:
            return self._own.contains(self.ownership.pattern.key(document)) and all(
                ranges.contains(pattern.key(document)) for pattern, ranges in self._former
            )
        except MongoError as error:  # a direct client stored an array, which is in no range
            without_traceback(error)
            return False
