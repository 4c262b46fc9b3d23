"""`State`: the version of a collection that a query plan reads.

A command chooses its `State` once, when it starts, so plan stages need no knowledge of read
concerns or transactions. There are four kinds:

- `Collection` itself is the latest state, so ordinary reads have no overhead.
- `Committed` hides the writes that a step-down could roll back. It retains nothing extra, because
  the versions superseded by the uncommitted tail are kept anyway. It advances with the commit
  index, so like the latest state it is stable only between two awaits. If nothing is uncommitted,
  it delegates to the collection.
- `Snapshot` is the state at a fixed cluster time.
- `StagedCollection` is a snapshot plus the uncommitted writes of one transaction.
"""

from __future__ import annotations

from collections.abc import Sequence

from psdb_store.indexes.index import Index
from psdb_store.records.collection import Collection
from psdb_store.records.mvcc import MvccStore
from psdb_store.records.read_view import ReadView
from psdb_store.records.record import Record
from psdb_store.transactions.snapshot import Snapshot


class _Committed(ReadView):
    """A read view that always follows the last committed entry."""

    def __init__(self, versions: MvccStore) -> None:
        self._versions: MvccStore | None = versions
        self._store = versions

    @property
    def at(self) -> int:  # type: ignore[override]
        return self._store.committed_at


class Committed(Snapshot):
    """Reads a collection like `Collection`, but sees only committed writes."""

    __slots__ = ("_versions",)

    def __init__(self, collection: Collection, versions: MvccStore) -> None:
        super().__init__(collection, _Committed(versions))
        self._versions = versions

    @property
    def is_latest(self) -> bool:
        """Whether nothing is uncommitted, so that it equals the latest state."""
        return not self._versions.tail

    @property
    def hides_updates(self) -> bool:
        """Whether it has records that will change when their updates are committed."""
        uncommitted = self._versions.tail_of(self.collection)
        return any(new is not None and old is not None for _, new, old in uncommitted)

    @property
    def count(self) -> int:
        uncommitted = self._versions.tail_of(self.collection)
        grown = sum((new is not None) - (old is not None) for _, new, old in uncommitted)
        return self.collection.count - grown

    @property
    def next_rid(self) -> int:
        """The id of the next record that will become visible."""
        inserted = (
            new.rid
            for _, new, old in self._versions.tail_of(self.collection)
            if new is not None and old is None
        )
        return min(inserted, default=self.collection.next_rid)

    def by_id(self, id_key: bytes) -> Record | None:
        c = self.collection
        if not self._versions.tail:
            return c.by_id(id_key)
        rid = c.ids.get(id_key)
        record = None if rid is None else self.view.record_at(c, rid)
        if record is not None or not c.tombstones:
            return record
        # It may have been deleted, and possibly reinserted. Avoid the `_id_` index, whose tree may
        # not be built.
        for _, new, old in self._versions.tail_of(c):
            if new is None and old is not None and c.id_key_of(old) == id_key:
                return self.view.record_at(c, old.rid)
        return None

    def get(self, rid: int) -> Record | None:
        if not self._versions.tail:
            return self.collection.get(rid)
        return super().get(rid)

    def get_all(self, rids: Sequence[int]) -> list[Record]:
        return super().get_all(rids) if self._versions.tail else self.collection.get_all(rids)

    def warm(self, records: list[Record]) -> None:
        self.collection.warm(records)

    def scan(self, after: int | None, limit: int, reverse: bool = False) -> list[Record]:
        if not self._versions.tail:
            return self.collection.scan(after, limit, reverse)
        return super().scan(after, limit, reverse)

    def index_scan(
        self,
        index: Index,
        low: bytes,
        high: bytes,
        *,
        after: tuple[bytes, int] | None,
        limit: int,
        reverse: bool = False,
    ) -> list[tuple[bytes, int]]:
        """Return about `limit` entries; fewer signal the end. See `Index.scan`."""
        if not self._versions.tail:
            return index.scan(low, high, after=after, limit=limit, reverse=reverse)
        return super().index_scan(index, low, high, after=after, limit=limit, reverse=reverse)


type State = Collection | Snapshot
"""The input of a query plan."""


def sees_latest(state: State) -> bool:
    """Return whether a state is known to show the latest version of every record."""
    return state.is_latest if isinstance(state, Committed) else isinstance(state, Collection)
