"""MVCC read views: consistent reads of records and indexes at one cluster time."""

from __future__ import annotations

import sys
from collections.abc import Callable, Iterable
from itertools import chain
from typing import TYPE_CHECKING, Any, Self

from psdb_base.errors import Code, MongoError
from psdb_base.scheduling.pausing import pausable
from psdb_query.bounds.ranges import PREFIX_END
from psdb_store.indexes.index import Index
from psdb_store.records.collection import Collection
from psdb_store.records.past_entries import version_keys
from psdb_store.records.record import Record
from psdb_world.hybrid_clock import int_to_timestamp

if TYPE_CHECKING:
    from psdb_store.records.mvcc import MvccStore


def snapshot_too_old(at: int) -> MongoError:
    return MongoError(
        Code.SNAPSHOT_TOO_OLD,
        f"Read timestamp {int_to_timestamp(at)} is older than the oldest available timestamp.",
    )


class ReadView:
    """The state at one cluster time, readable until the view is closed or expires.

    It supports reads by record id, by `_id`, in natural order and through any index. A writer that
    depends on what it read must call `latest_for_write` first.

    Attributes:
        at: The cluster time as an integer.
        on_expired: Called when the view expires. Its reads then raise SnapshotTooOld (239).
    """

    on_expired: Callable[[], None] | None = None
    _is_expired = False
    _deleted: DeletedRecords | None = None

    def __init__(self, versions: MvccStore, at: int) -> None:
        self.at = at
        self._versions: MvccStore | None = versions

    def record_at(self, c: Collection, rid: int) -> Record | None:
        """Return the visible version of a record, if any."""
        if self._is_expired:  # `check`, without a call for each record
            raise snapshot_too_old(self.at)
        record = c.records.get(rid)
        if record is None:
            tombstone = c.tombstones.get(rid)
            if tombstone is None or tombstone[0] <= self.at:
                return None
            record = tombstone[1]
        while record is not None and record.at > self.at:
            record = record.prev
        return record

    def scan(
        self, c: Collection, after: int | None, limit: int, reverse: bool = False
    ) -> list[Record]:
        """Return up to `limit` visible records, like `Collection.scan`."""
        self.check()
        found: list[Record] = []
        for rids in c.rid_slices(after, limit, reverse=reverse):
            seen = [self.record_at(c, rid) for rid in rids]
            found += [record for record in seen if record is not None]
            if len(found) >= limit:
                found = found[:limit]
                break
        c.warm([record for record in found if record.cached_file is not None])
        return found

    def by_id(self, c: Collection, id_key: bytes) -> Record | None:
        """Return the visible version of the document with this `_id` key, if any."""
        self.check()
        rid = c.ids.get(id_key)
        record = None if rid is None else self.record_at(c, rid)
        if record is None and c.tombstones:
            # Avoid the `_id_` index, whose tree may not be built.
            versions = (self.record_at(c, rid) for rid in self._deleted_rids(c, id_key))
            record = next((version for version in versions if version is not None), None)
        return record

    @pausable
    def index_scan(
        self,
        c: Collection,
        index: Index,
        low: bytes,
        high: bytes,
        *,
        after: tuple[bytes, int] | None = None,
        reverse: bool = False,
        limit: int,
    ) -> list[tuple[bytes, int]]:
        """Return about `limit` (key, record id) pairs of the index as of the view's time.

        The arguments are those of `Index.scan`. An empty list signals the end. Entries of old
        versions can make the result exceed `limit`.
        """
        old = self.old_entries(c, index)
        while True:
            batches = [
                index.scan(low, high, after=after, limit=limit, tree=tree, reverse=reverse)
                for tree in (None, *old)
            ]
            # A full batch may have successors, so the union is complete only up to the first end.
            ends = [batch[-1] for batch in batches if len(batch) == limit]
            edge = (max if reverse else min)(ends, key=entry_of, default=None)
            pairs = latest = dict.fromkeys(batches[0])
            if old:
                pairs = dict.fromkeys(up_to(list(chain(*batches)), edge, reverse=reverse))
            found = [pair for pair in pairs if self._is_visible(c, index, pair, latest)]
            if found or edge is None:
                return sorted(found, key=entry_of, reverse=reverse) if old else found
            after = edge

    @pausable
    def old_entries(self, c: Collection, index: Index) -> list[Any]:
        """Return sorted collections with the entries that the view may see and the index lacks."""
        self.check()
        assert self._versions is not None, "the view is closed"
        old = self._versions.past.entries(c, index, self.at)
        self.check()
        if self._versions is None:  # closed during a pause
            raise MongoError(Code.NO_SUCH_TRANSACTION, "Transaction has been aborted.")
        return old

    def is_behind(self, c: Collection, index: Index) -> bool:
        """Return whether `old_entries` has too much work for a caller that cannot pause."""
        return self._versions is None or self._versions.past.is_behind(c, index, self.at)

    def _is_visible(
        self, c: Collection, index: Index, pair: tuple[bytes, int], latest: dict[Any, None]
    ) -> bool:
        """Return whether the visible version of a record has this key."""
        key, rid = pair
        record = self.record_at(c, rid)
        if record is None:
            return False
        if record is c.records.get(rid):
            return pair in latest
        return key in version_keys(index, record)

    def was_id_deleted_since(self, c: Collection, id_key: bytes) -> bool:
        """Return whether a document with this `_id` key was deleted after the view's time."""
        self.check()
        # A prepared transaction's deletion has an earlier time than the entry that commits it.
        rids = self._deleted_rids(c, id_key) if c.tombstones else ()
        return any(rid not in c.tombstones or c.tombstones[rid][0] > self.at for rid in rids)

    def was_key_added_since(self, c: Collection, index: Index, key: bytes) -> bool:
        """Return whether a superseded version that is newer than the view had this index key."""
        old = self.old_entries(c, index)
        found = (index.scan(key, key + PREFIX_END, limit=sys.maxsize, tree=tree) for tree in old)
        for _, rid in chain.from_iterable(found):
            record: Record | None = c.records[rid] if rid in c.records else c.tombstones[rid][1]
            while record is not None and record.at > self.at:
                if key in version_keys(index, record):
                    return True
                record = record.prev
        return False

    def _deleted_rids(self, c: Collection, id_key: bytes) -> Iterable[int]:
        assert self._versions is not None, "the view is closed"
        if self._deleted is None:
            self._deleted = DeletedRecords()
        return self._deleted.find(self._versions, self, c, id_key)

    def latest_for_write(self, c: Collection, rid: int) -> Record:
        """Return the latest version of a record that the caller is about to modify.

        Raises WriteConflict (112) if the record changed after the view's time.
        """
        record = c.records.get(rid)
        if record is None or record.at > self.at:
            raise MongoError(
                Code.WRITE_CONFLICT,
                "Caused by :: Write conflict during plan execution and yielding is disabled. :: "
                "Please retry your operation or multi-document transaction.",
            )
        return record

    def check(self) -> None:
        """Raise SnapshotTooOld (239) if the view has expired."""
        if self._is_expired:
            raise snapshot_too_old(self.at)

    def expire(self) -> None:
        """Close the view on behalf of the store, which cannot retain its versions any longer."""
        self._is_expired = True
        if self.on_expired is not None:
            self.on_expired()
        self.close()

    def close(self) -> None:
        """Release the versions retained for this view."""
        versions, self._versions = self._versions, None
        self.on_expired = self._deleted = None
        if versions is not None:
            versions.close_view(self)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()


class DeletedRecords:
    """The records deleted after a view's time, by `_id`. Updated on each lookup."""

    def __init__(self) -> None:
        self._known: dict[tuple[Collection, bytes], dict[int, None]] = {}
        self._upto = 0

    def find(
        self, versions: MvccStore, view: ReadView, c: Collection, id_key: bytes
    ) -> Iterable[int]:
        """Return the ids of the deleted records that had this `_id` key."""
        newest = max(self._upto, versions.commit_index)
        uncommitted = (
            (entry.index, entry.at, collection, old)
            for entry in reversed(versions.tail)
            for collection, new, old in entry.applied
            if new is None and old is not None
        )
        committed = (
            (index, at, collection, old)
            for index, at, _, collection, new, old in reversed(versions.superseded)
            if new is None and collection is not None
        )
        for index, at, collection, old in chain(uncommitted, committed):
            if index <= self._upto or at <= view.at:
                break
            self._known.setdefault((collection, collection.id_key_of(old)), {})[old.rid] = None
        self._upto = newest  # uncommitted entries may be undone, so they are rescanned
        return self._known.get((c, id_key), ())


def entry_of(pair: tuple[bytes, int]) -> bytes:
    """Encode a (key, record id) pair as an index entry, for sorting."""
    return pair[0] + pair[1].to_bytes(8, "big")


def up_to(
    pairs: list[tuple[bytes, int]], edge: tuple[bytes, int] | None, *, reverse: bool
) -> list[tuple[bytes, int]]:
    """Return the pairs that do not come after `edge` in scan order."""
    if edge is None:
        return pairs
    last = entry_of(edge)
    if reverse:
        return [pair for pair in pairs if entry_of(pair) >= last]
    return [pair for pair in pairs if entry_of(pair) <= last]
