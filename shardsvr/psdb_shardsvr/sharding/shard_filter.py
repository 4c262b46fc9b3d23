"""Orphan filtering: the shard filter hides documents in ranges that the shard does not own.

Invariant: every document of a sharded collection lies in an owned range or in a range listed in
`config.rangeDeletions`. A collection without range deletions therefore needs no filtering.

A migrated range is deleted after a delay, once it has no readers on the primary. Secondaries may
still have some. The range is therefore recorded in `config.cache.deletions` before its first
document is deleted, and an affected cursor fails with QueryPlanKilled (175) on its next batch.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Final

from psdb_base.documents.values import Document
from psdb_base.errors import Code, MongoError
from psdb_base.sharding.shard_keys import KeyPattern, Ranges
from psdb_shardsvr.sharding import documents as names
from psdb_shardsvr.sharding.ownership import Ownership
from psdb_shardsvr.sharding.state import ShardingState

DELETED_MAX: Final = 16
"""The number of deletions recorded per collection. A cursor that missed as many is killed."""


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
    ) -> None:
        self._in_past = in_past
        self._state = state
        self.ownership = ownership
        self._filters = rows is not None
        self._own = ownership.ranges
        self._former: list[tuple[KeyPattern, Ranges]] = []
        self.paths = frozenset(ownership.pattern.names)
        if rows is not None:
            self._own = ownership.pattern.ranges(r for r in rows if "min" in r).within(self._own)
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
        known = () if self._deleted is None else self._deleted.document()["ranges"]
        before = {bytes(row["id"]) for row in known}
        rows = deleted.document()["ranges"]
        fresh = [row for row in rows if bytes(row["id"]) not in before]
        pattern = self.ownership.pattern
        if len(fresh) == DELETED_MAX or any(
            self._own.overlaps(*pattern.range_around(row)) for row in fresh
        ):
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
        if self.passes_all():
            return True
        return self._own.contains(self.ownership.pattern.key(document)) and all(
            ranges.contains(pattern.key(document)) for pattern, ranges in self._former
        )

    def select(self, documents: list[Any]) -> list[Any]:
        """Return the visible documents, in order."""
        if not documents or self.passes_all():
            return documents
        for pattern, ranges in self._former:
            documents = [
                document for document in documents if ranges.contains(pattern.key(document))
            ]
        key, contains = self.ownership.pattern.key, self._own.contains
        return [document for document in documents if contains(key(document))]
