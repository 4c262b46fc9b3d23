"""Snapshot reads: a collection as of a read view.

`Snapshot` has the read methods of `Collection`, so query plans work on either.
"""

from __future__ import annotations

from collections.abc import Container, Iterable, Iterator, Sequence
from itertools import islice
from typing import Any, Final

from psdb_base.scheduling.pausing import pausable
from psdb_store.indexes.index import Index
from psdb_store.records.collection import Collection
from psdb_store.records.read_view import ReadView
from psdb_store.records.record import Record

_MERGED_ENTRIES: Final = 16


class Snapshot:
    """Reads a collection through a read view. The caller owns the view and closes it."""

    __slots__ = ("_was_dropped", "collection", "view")

    def __init__(self, collection: Collection, view: ReadView) -> None:
        self.collection = collection
        self.view = view
        self._was_dropped = collection.dropped

    @property
    def dropped(self) -> bool:
        """Whether the collection was dropped during the read; see `CatalogHistory` for earlier."""
        return self.collection.dropped and not self._was_dropped

    @property
    def ns(self) -> str:
        return self.collection.ns

    @property
    def indexes(self) -> dict[str, Index]:
        """The current indexes that already existed at the view's time."""
        c, at = self.collection, self.view.at
        if c.changed_at <= at:
            return c.indexes
        return {name: index for name, index in c.indexes.items() if c.indexed_at.get(name, 0) <= at}

    @property
    def count(self) -> int:
        """Number of visible documents. This scans all record ids."""
        self.view.check()
        return sum(
            self.get(rid) is not None
            for rids in self.collection.rid_slices(None, 4096)
            for rid in rids
        )

    @property
    def next_rid(self) -> int:
        """The collection's next record id. No new record ever becomes visible."""
        return self.collection.next_rid

    def by_id(self, id_key: bytes) -> Record | None:
        return self.view.by_id(self.collection, id_key)

    def rid_of(self, id_key: bytes) -> int | None:
        record = self.by_id(id_key)
        return None if record is None else record.rid

    def get(self, rid: int) -> Record | None:
        return self.view.record_at(self.collection, rid)

    def get_all(self, rids: Sequence[int]) -> list[Record]:
        return list(filter(None, map(self.get, rids)))

    def warm(self, records: list[Record]) -> None:
        self.collection.warm([record for record in records if record.cached_file is not None])

    def scan(self, after: int | None, limit: int, reverse: bool = False) -> list[Record]:
        return self.view.scan(self.collection, after, limit, reverse)

    @pausable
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
        found: list[tuple[bytes, int]] = []
        while len(found) < limit:
            more = self.view.index_scan(
                self.collection, index, low, high, after=after, limit=limit, reverse=reverse
            )
            if not more:
                break
            found += more
            after = found[-1]
        return found

    def is_behind(self, index: Index) -> bool:
        """Return whether `index_records` has too much work for a caller that cannot pause."""
        return self.view.is_behind(self.collection, index)

    def _differences(self, index: Index) -> tuple[list[Any], Container[int]]:
        """Return the sets of entries that the index lacks, and the ids of the staged records."""
        return self.view.old_entries(self.collection, index), ()

    def index_records(
        self, index: Index, ranges: Iterable[tuple[bytes, bytes]], *, reverse: bool
    ) -> Iterator[Record]:
        """Iterate over the records in ranges [low, high) of an index, while nothing changes.

        A range is read like one of the latest state until it has an entry of another version.
        """
        trees, staged = self._differences(index)
        latest, at = self.collection.records, self.view.at
        for low, high in ranges:
            taken = 0
            if not (trees and any(next(tree.irange(low, high), None) for tree in trees)):
                for rid in index.rids(low, high, reverse=reverse):
                    record = latest[rid]
                    if record.at > at or rid in staged:
                        break
                    taken += 1
                    yield record
                else:
                    continue
            yield from islice(self._merged_records(index, low, high, reverse=reverse), taken, None)

    def _merged_records(
        self, index: Index, low: bytes, high: bytes, *, reverse: bool
    ) -> Iterator[Record]:
        after = None
        while pairs := self.index_scan(
            index, low, high, after=after, limit=_MERGED_ENTRIES, reverse=reverse
        ):
            yield from filter(None, [self.get(rid) for _, rid in pairs])
            after = pairs[-1]
