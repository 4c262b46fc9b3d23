"""A transaction's view of a collection: its snapshot overlaid with its own staged writes.

Inserted records get temporary ids until the commit assigns final ones. Temporary ids are greater
than all others, so the records come last in natural order, as ordinary inserts do. The index
entries of staged writes are kept in small separate trees, built when a plan first scans an index.
"""

from __future__ import annotations

import sys
from bisect import bisect_left, bisect_right
from typing import TYPE_CHECKING, Any, Final

from sortedcontainers import SortedSet

from psdb_base.values import Document
from psdb_store.indexes.arrays import refusal
from psdb_store.indexes.index import Index, duplicate_key_error
from psdb_store.records.collection import Collection
from psdb_store.records.read_view import entry_of, up_to
from psdb_store.records.record import Record
from psdb_store.transactions.snapshot import Snapshot
from psdb_store.transactions.write_intents import WriteIntents, write_conflict

if TYPE_CHECKING:
    from psdb_store.transactions.transaction import Transaction

FIRST_OWN: Final = 1 << 62
"""The first temporary record id."""


class Staged(Snapshot):
    """One collection as seen by one transaction.

    Attributes:
        records: The latest staged version of each record written; None marks a deletion.
    """

    __slots__ = ("_by_index", "_fresh", "_ids", "_keys", "_rids", "_transaction", "records")

    def __init__(self, collection: Collection, transaction: Transaction) -> None:
        super().__init__(collection, transaction.view)
        self._transaction = transaction
        self.records: dict[int, Record | None] = {}
        self._fresh: list[int] = []
        self._ids: dict[bytes, int] = {}
        self._by_index: dict[str, Any] = {}
        self._keys: dict[tuple[str, bytes], None] = {}
        self._rids: dict[int, None] = {}

    # -- reading ---------------------------------------------------------------------------------

    def _shown(self, record: Record | None) -> Record | None:
        """Return the staged version of a snapshot record, or the record if there is none."""
        if record is None or not self.records:
            return record
        return self.records.get(record.rid, record)

    def get(self, rid: int) -> Record | None:
        self._transaction.check()
        if rid in self.records:
            return self.records[rid]
        return super().get(rid)

    def by_id(self, id_key: bytes) -> Record | None:
        self._transaction.check()
        rid = self._ids.get(id_key)
        return self._shown(super().by_id(id_key)) if rid is None else self.records[rid]

    def scan(self, after: int | None, limit: int, reverse: bool = False) -> list[Record]:
        self._transaction.check()
        if reverse:
            if after is None or after >= FIRST_OWN:
                end = len(self._fresh) if after is None else bisect_left(self._fresh, after)
                own = self._own(self._fresh[:end][::-1], limit)
                if own:
                    return own
                after = None
            return self._seen(after, limit, reverse=True)
        if after is None or after < FIRST_OWN:
            found = self._seen(after, limit, reverse=False)
            if found:
                return found
            after = FIRST_OWN - 1
        return self._own(self._fresh[bisect_right(self._fresh, after) :], limit)

    def _own(self, rids: list[int], limit: int) -> list[Record]:
        records = (self.records[rid] for rid in rids)
        return [record for record in records if record is not None][:limit]

    def _seen(self, after: int | None, limit: int, *, reverse: bool) -> list[Record]:
        """Scan the snapshot's records with staged writes applied. An empty list signals the end."""
        while found := super().scan(after, limit, reverse):
            after = found[-1].rid
            shown = [record for record in map(self._shown, found) if record is not None]
            if shown:
                return shown
        return []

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
        """Return about `limit` entries; fewer signal the end. See `Index.scan`."""
        self._transaction.check()
        staged = self.records
        if not staged:
            return super().index_scan(index, low, high, after=after, limit=limit, **bounds)
        reverse = bool(bounds.get("reverse", False))
        own = index.scan(low, high, after=after, limit=limit, tree=self._entries(index), **bounds)
        # A source that filled its batch may have more entries, so the merged result is complete
        # only up to the earliest such last entry.
        edges = [own[-1]] if len(own) == limit else []
        found: list[tuple[bytes, int]] = []
        while len(found) < limit:
            more = super().index_scan(index, low, high, after=after, limit=limit, **bounds)
            found += [pair for pair in more if pair[1] not in staged]
            if len(more) < limit:
                break
            after = more[-1]
        else:
            assert after is not None
            edges.append(after)
        if edges:
            edge = (max if reverse else min)(edges, key=entry_of)
            found, own = (up_to(one, edge, reverse=reverse) for one in (found, own))
        return sorted(found + own, key=entry_of, reverse=reverse)

    def _entries(self, index: Index) -> Any:
        """Return the staged writes' entries for an index."""
        tree = self._by_index.get(index.name)
        if tree is None:
            tree = self._by_index[index.name] = SortedSet()
            for record in self.records.values():
                if record is not None:
                    _enter(tree, index, record)
        return tree

    # -- staging ---------------------------------------------------------------------------------

    def put(self, record: Record, id_key: bytes, doc: Document) -> None:
        """Stage an insert.

        Raises DuplicateKey (11000), or WriteConflict (112) if the conflicting write is not visible
        to this transaction.
        """
        c = self.collection
        if self.by_id(id_key) is not None:
            raise duplicate_key_error(c.ns, c.indexes["_id_"], doc)
        rid = c.ids.get(id_key)
        if rid is not None and rid not in self.records:
            raise write_conflict()
        taken = [("_id_", id_key), *self._take(record, None, doc)]
        self._claim_keys(taken)
        self._fresh.append(record.rid)
        self._ids[id_key] = record.rid
        self._stage(record.rid, record, None)

    def replace(self, new: Record, old: Record, doc: Document) -> None:
        """Stage an update. Raises like `put`."""
        self._claim(old.rid)
        self._claim_keys(self._take(new, old, doc))
        self._stage(new.rid, new, old)

    def take_out(self, old: Record) -> None:
        """Stage a delete."""
        self._claim(old.rid)
        if old.rid >= FIRST_OWN:
            del self._ids[self.collection.id_key_of(old)]
        self._stage(old.rid, None, old)

    def _stage(self, rid: int, new: Record | None, old: Record | None) -> None:
        self.records[rid] = new
        for name, tree in self._by_index.items():
            index = self.collection.indexes.get(name)
            if index is None:
                continue
            if old is not None:
                for key in index.keys_of(old.document()):
                    tree.discard(key + rid.to_bytes(8, "big"))
            if new is not None:
                _enter(tree, index, new)

    def _take(self, new: Record, old: Record | None, doc: Document) -> list[tuple[str, bytes]]:
        """Check a version against the indexes; return the unique keys that it newly takes."""
        c, taken = self.collection, []
        for index in c.secondary:
            if not index.ready:
                continue
            keys, paths = index.keys_and_paths(doc)
            refused = refusal(index, doc, paths)
            if refused is not None:
                raise refused
            index.note_paths(paths)
            if not (index.unique or index.prepare_unique):
                continue
            before = [] if old is None else index.keys_of(old.document())
            for key in keys:
                if key not in before:
                    self._check_free(index, key, new.rid, doc)
                    taken.append((index.name, key))
        return taken

    def _check_free(self, index: Index, key: bytes, rid: int, doc: Document) -> None:
        for _, holder in self.index_scan(index, key, key, after=None, limit=2):
            if holder != rid:
                raise duplicate_key_error(self.collection.ns, index, doc, key)
        for _, holder in index.scan(key, key, limit=sys.maxsize):
            if holder != rid and holder not in self.records:
                raise write_conflict()

    # -- write intents ---------------------------------------------------------------------------

    def _claims(self) -> WriteIntents:
        c = self.collection
        if c.claims is None:
            c.claims = WriteIntents()
        return c.claims

    def _claim(self, rid: int) -> None:
        """Acquire the write intent on a record.

        Raises WriteConflict (112) if the record changed after the snapshot or another transaction
        holds the intent.
        """
        if rid in self.records:
            return
        self.view.claim(self.collection, rid)
        if self._claims().records.setdefault(rid, self._transaction) is not self._transaction:
            raise write_conflict()
        self._rids[rid] = None

    def _claim_keys(self, taken: list[tuple[str, bytes]]) -> None:
        if not taken:
            return
        held = self._claims().keys
        if any(held.get(one, self._transaction) is not self._transaction for one in taken):
            raise write_conflict()
        for one in taken:
            held[one] = self._transaction
            self._keys[one] = None

    def release(self) -> None:
        """Release all write intents."""
        claims = self.collection.claims
        if claims is None:
            return
        for rid in self._rids:
            del claims.records[rid]
        for one in self._keys:
            del claims.keys[one]
        self._rids, self._keys = {}, {}
        if not claims.records and not claims.keys:
            self.collection.claims = None


def _enter(tree: Any, index: Index, record: Record) -> None:
    for key in index.keys_of(record.document()):
        tree.add(key + record.rid.to_bytes(8, "big"))
