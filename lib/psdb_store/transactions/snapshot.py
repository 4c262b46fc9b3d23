"""A collection as it was at the time of a view: what snapshot reads see.

It has the methods of `Collection` that plans call, so a plan does not know the difference.
"""

from __future__ import annotations

from typing import Any

from psdb_store.indexes.index import Index
from psdb_store.records.collection import Collection
from psdb_store.records.read_view import ReadView
from psdb_store.records.record import Record


class Snapshot:
    """Reads a collection at a view, which somebody else closes.

    Attributes:
        collection: The collection.
        view: The view.

    """

    __slots__ = ("collection", "view")

    def __init__(self, collection: Collection, view: ReadView) -> None:
        self.collection = collection
        self.view = view

    @property
    def dropped(self) -> bool:
        """Whether the collection is no longer in the catalog."""
        return self.collection.dropped

    @property
    def ns(self) -> str:
        """Its namespace."""
        return self.collection.ns

    @property
    def indexes(self) -> dict[str, Index]:
        """Its ready indexes."""
        return self.collection.indexes

    @property
    def count(self) -> int:
        """Number of documents; they are counted one by one."""
        return sum(
            self.get(rid) is not None
            for rids in self.collection.rid_slices(None, 4096)
            for rid in rids
        )

    @property
    def next_rid(self) -> int:
        """The number of the next record that comes to be seen: none does."""
        return self.collection.next_rid

    def by_id(self, id_key: bytes) -> Record | None:
        """Return the document with this `_id` key."""
        return self.view.by_id(self.collection, id_key)

    def rid_of(self, id_key: bytes) -> int | None:
        """Return the number of the record with this `_id` key."""
        record = self.by_id(id_key)
        return None if record is None else record.rid

    def get(self, rid: int) -> Record | None:
        """Return a record, None when there is none."""
        return self.view.record_at(self.collection, rid)

    def warm(self, records: list[Record]) -> None:
        """Read back what is not in memory; see `Collection.warm`."""
        self.collection.warm([record for record in records if record.home is not None])

    def scan(self, after: int | None, limit: int, reverse: bool = False) -> list[Record]:
        """Return up to `limit` records; see `Collection.scan`."""
        return self.view.scan(self.collection, after, limit, reverse)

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
        found: list[tuple[bytes, int]] = []
        while len(found) < limit:
            more = self.view.index_scan(
                self.collection, index, low, high, after=after, limit=limit, **bounds
            )
            if not more:
                break
            found += more
            after = found[-1]
        return found
