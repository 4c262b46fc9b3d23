"""The states of a collection that a reader may be shown.

A plan is given a `State` and reads nothing but that, so which one it is (the latest, what is
committed, what was there at a time, what a transaction sees) is decided once, where a command
begins (`Member.state_of`), and not by every stage below.

- `Collection` itself is the latest state: plain readers pay nothing for the others.
- `Committed` leaves out what a loss of leadership may take back. Nothing is kept for it: the
  versions that the uncommitted tail superseded are there anyhow. It moves on with the commit
  point, so it stands still between two awaits only, as the latest state does. While nothing is
  uncommitted the two are the same, and the collection answers by itself.
- `Snapshot` is what was there at one time; `Staged`, its other form, what a transaction sees.
"""

from __future__ import annotations

from typing import Any, TypeAlias

from psdb_store.indexes.index import Index
from psdb_store.records.collection import Collection
from psdb_store.records.mvcc import MvccStore
from psdb_store.records.read_view import ReadView
from psdb_store.records.record import Record
from psdb_store.transactions.snapshot import Snapshot


class _Committed(ReadView):
    """The view at the time of the last committed entry, whichever that is."""

    def __init__(self, versions: MvccStore) -> None:
        self._versions: MvccStore | None = versions
        self._kept = versions

    @property
    def at(self) -> int:  # type: ignore[override]
        """That time, as a number."""
        return self._kept.committed_at


class Committed(Snapshot):
    """Reads a collection as `Collection` does, but for what is not committed."""

    __slots__ = ("_versions",)

    def __init__(self, collection: Collection, versions: MvccStore) -> None:
        super().__init__(collection, _Committed(versions))
        self._versions = versions

    @property
    def count(self) -> int:
        """Number of documents."""
        uncommitted = self._versions.tail_of(self.collection)
        grown = sum((new is not None) - (old is not None) for _, new, old in uncommitted)
        return self.collection.count - grown

    @property
    def next_rid(self) -> int:
        """The number of the next record that comes to be seen."""
        fresh = (
            new.rid
            for _, new, old in self._versions.tail_of(self.collection)
            if new is not None and old is None
        )
        return min(fresh, default=self.collection.next_rid)

    def by_id(self, id_key: bytes) -> Record | None:
        """Return the document with this `_id` key."""
        c = self.collection
        if not self._versions.tail:
            return c.by_id(id_key)
        rid = c.ids.get(id_key)
        record = None if rid is None else self.view.record_at(c, rid)
        if record is not None or not c.tombstones:
            return record
        # Deleted, and maybe inserted again: the index of `_id`s may not be built.
        for _, new, old in self._versions.tail_of(c):
            if new is None and old is not None and c.id_key_of(old) == id_key:
                return self.view.record_at(c, old.rid)
        return None

    def get(self, rid: int) -> Record | None:
        """Return a record, None when there is none."""
        if not self._versions.tail:
            return self.collection.get(rid)
        return super().get(rid)

    def warm(self, records: list[Record]) -> None:
        """Read back what is not in memory; see `Collection.warm`."""
        self.collection.warm(records)

    def scan(self, after: int | None, limit: int, reverse: bool = False) -> list[Record]:
        """Return up to `limit` records; see `Collection.scan`."""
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
        **bounds: Any,
    ) -> list[tuple[bytes, int]]:
        """Return about `limit` entries; fewer mean the end. See `Index.scan`."""
        if not self._versions.tail:
            return index.scan(low, high, after=after, limit=limit, **bounds)
        return super().index_scan(index, low, high, after=after, limit=limit, **bounds)


State: TypeAlias = Collection | Snapshot
"""What a plan reads."""
