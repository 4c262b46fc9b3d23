"""A transaction's view of a collection: its snapshot overlaid with its own staged writes.

Inserted records get temporary ids until the commit assigns final ones. Temporary ids are greater
than all others, so the records come last in natural order, as ordinary inserts do. The index
entries of staged writes are kept in small separate trees, built when a plan first scans an index.
"""

from __future__ import annotations

import sys
from bisect import bisect_left, bisect_right
from collections.abc import Container
from typing import TYPE_CHECKING, Any, Final

from sortedcontainers import SortedSet

from psdb_base.documents.values import Document
from psdb_base.limits import YIELD_DOCUMENTS
from psdb_base.scheduling.paced_sort import paced_sorted
from psdb_base.scheduling.pausing import chunks, paced, pausable
from psdb_query.bounds.ranges import PREFIX_END
from psdb_store.indexes.index import Index, duplicate_key_error
from psdb_store.indexes.maintenance import checked_keys
from psdb_store.records.collection import Collection
from psdb_store.records.past_entries import keyed_part
from psdb_store.records.read_view import entry_of, up_to
from psdb_store.records.record import Record
from psdb_store.records.rows import Rows
from psdb_store.transactions.snapshot import Snapshot
from psdb_store.transactions.write_intents import IntentConflictError, WriteIntents, write_conflict
from psdb_world.collector import release_later

if TYPE_CHECKING:
    from psdb_store.transactions.transaction import Transaction

FIRST_TEMPORARY_RID: Final = 1 << 62
"""The first temporary record id."""
_FEW_KEYS: Final = 16
_MANY_INTENTS: Final = 10_000


class StagedCollection(Snapshot):
    """One collection as seen by one transaction.

    Attributes:
        records: The latest staged version of each record written; None marks a deletion.
    """

    __slots__ = ("_by_index", "_ids", "_inserted", "_keys", "_rids", "_transaction", "records")

    def __init__(self, collection: Collection, transaction: Transaction) -> None:
        super().__init__(collection, transaction.view)
        self._transaction = transaction
        self.records: dict[int, Record | None] = {}
        self._inserted: list[int] = []
        self._ids: dict[bytes, int] = {}
        self._by_index: dict[str, Any] = {}
        self._keys: dict[tuple[str, bytes], None] = {}
        self._rids: dict[int, None] = {}

    # -- reading ---------------------------------------------------------------------------------

    def _overlay(self, record: Record | None) -> Record | None:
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
        return self._overlay(super().by_id(id_key)) if rid is None else self.records[rid]

    def scan(self, after: int | None, limit: int, reverse: bool = False) -> list[Record]:
        self._transaction.check()
        if reverse:
            if after is None or after >= FIRST_TEMPORARY_RID:
                end = len(self._inserted) if after is None else bisect_left(self._inserted, after)
                from_staged = self._scan_inserted(self._inserted[:end][::-1], limit)
                if from_staged:
                    return from_staged
                after = None
            return self._scan_snapshot(after, limit, reverse=True)
        if after is None or after < FIRST_TEMPORARY_RID:
            found = self._scan_snapshot(after, limit, reverse=False)
            if found:
                return found
            after = FIRST_TEMPORARY_RID - 1
        return self._scan_inserted(self._inserted[bisect_right(self._inserted, after) :], limit)

    def _scan_inserted(self, rids: list[int], limit: int) -> list[Record]:
        records = (self.records[rid] for rid in rids)
        return [record for record in records if record is not None][:limit]

    def _scan_snapshot(self, after: int | None, limit: int, *, reverse: bool) -> list[Record]:
        """Scan the snapshot's records with staged writes applied. An empty list signals the end."""
        while found := super().scan(after, limit, reverse):
            after = found[-1].rid
            visible = [record for record in map(self._overlay, found) if record is not None]
            if visible:
                return visible
        return []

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
        self._transaction.check()
        staged = self.records
        if not staged:
            return super().index_scan(index, low, high, after=after, limit=limit, reverse=reverse)
        from_staged = index.scan(
            low, high, after=after, limit=limit, tree=self._entries(index), reverse=reverse
        )
        # A source that filled its batch may have more entries, so the merged result is complete
        # only up to the earliest such last entry.
        edges = [from_staged[-1]] if len(from_staged) == limit else []
        found: list[tuple[bytes, int]] = []
        while len(found) < limit:
            more = super().index_scan(index, low, high, after=after, limit=limit, reverse=reverse)
            found += [pair for pair in more if pair[1] not in staged]
            if len(more) < limit:
                break
            after = more[-1]
        else:
            assert after is not None
            edges.append(after)
        if edges:
            edge = (max if reverse else min)(edges, key=entry_of)
            found, from_staged = (
                up_to(pairs, edge, reverse=reverse) for pairs in (found, from_staged)
            )
        return sorted(found + from_staged, key=entry_of, reverse=reverse)

    def is_behind(self, index: Index) -> bool:
        is_long = len(self.records) > YIELD_DOCUMENTS and index.name not in self._by_index
        return is_long or self._transaction.has_large_steps or super().is_behind(index)

    def _differences(self, index: Index) -> tuple[list[Any], Container[int]]:
        self._transaction.check()
        trees = self.view.old_entries(self.collection, index)
        if self.records and (staged := self._entries(index)):
            trees.append(staged)
        return trees, self.records

    @pausable
    def _entries(self, index: Index) -> Any:
        """Return the staged writes' entries for an index."""
        tree = self._by_index.get(index.name)
        if tree is None:
            tree = SortedSet()
            for record in paced(list(self.records.values())):
                if record is not None:
                    _change_entries(tree, index, record.rid, None, keyed_part(index, record))
            self._transaction.check()
            self._by_index[index.name] = tree
        return tree

    # -- staging ---------------------------------------------------------------------------------

    @pausable
    def claim(self, rows: Rows, at: int) -> bytes:
        """Check one of some rows against the indexes, and acquire its intents.

        Return the `_id` key of an insert, or else b"". Raises DuplicateKey (11000), or
        WriteConflict (112) if the conflicting write is not visible to this transaction. Each key is
        claimed as it is checked, so pauses do no harm. Raises IntentConflictError if the caller
        must first wait for a prepared transaction that adds or removes the key.
        """
        c, rid, id_key = self.collection, rows.rids[at], b""
        if rows.olds:
            self._acquire_record_intent(rid)
        else:  # as in MongoDB, a conflict on `_id` precedes a duplicate in another index
            self._claim_id(id_key := c.key_of(rows.docs[at], rid), rows.docs[at])
        for index in c.secondary if rows.raws else ():
            doc, old = rows.docs[at], rows.old_docs[at] if rows.olds else None
            if not (index.ready and index.depends_on(rows.names)):
                continue
            if old is None or not index.has_same_keys(old, doc):
                keys, paths = checked_keys(index, doc, old)
                index.note_paths(paths)
                if index.rejects_duplicates:
                    self._claim_keys(index, keys, rid, old, doc)
        return id_key

    def _claim_id(self, id_key: bytes, doc: Document) -> None:
        c = self.collection
        if (visible := self.by_id(id_key)) is not None:
            self._check_decided(visible.rid)
            raise duplicate_key_error(c.ns, c.indexes["_id_"], doc)
        rid = c.ids.get(id_key)
        if rid is not None and rid not in self.records:
            raise write_conflict()
        if rid is None and self.view.was_id_deleted_since(c, id_key):
            raise write_conflict()
        self._acquire_key_intent("_id_", id_key)

    @pausable
    def _claim_keys(
        self, index: Index, keys: list[bytes], rid: int, old: Document | None, doc: Document
    ) -> None:
        before = () if old is None else set(paced(index.keys_of(old)))
        if len(keys) > _FEW_KEYS:
            self._entries(index)  # built now, because `_claim_key` cannot pause
        for chunk in chunks(paced_sorted(keys), 16) if len(keys) > _FEW_KEYS else (sorted(keys),):
            for key in chunk:
                if key not in before and not self._claim_key(index, key, rid):
                    raise duplicate_key_error(self.collection.ns, index, doc, key)

    def _claim_key(self, index: Index, key: bytes, rid: int) -> bool:
        """Acquire the intent on a unique key. Return False if a visible record has the key."""
        end = key + b"\xff"
        if index.conflict([key], 0) is None and not any(
            next(tree.irange(key, end), None) for tree in self._differences(index)[0]
        ):  # no version of any record has the key
            self._acquire_key_intent(index.name, key)
            return True
        for _, holder in self.index_scan(index, key, key + PREFIX_END, after=None, limit=2):
            if holder != rid:
                self._check_decided(holder)
                return False
        for _, holder in index.scan(key, key + PREFIX_END, limit=sys.maxsize):
            if holder != rid and holder not in self.records:
                raise write_conflict()
        if self.view.was_key_added_since(self.collection, index, key):
            raise write_conflict()
        self._acquire_key_intent(index.name, key)
        return True

    @pausable
    def entries_after(self, rid: int, new: Record | None, doc: Document | None) -> dict[str, Any]:
        """Return the staged index entries as they are after a write, for `stage`.

        They are detached, and so rebuilt on demand if the write is never staged. `doc` is the new
        document, if the caller has all of its key fields.
        """
        trees, self._by_index, old = self._by_index, {}, self.records.get(rid)
        for name, tree in trees.items():
            if (index := self.collection.indexes.get(name)) is not None:
                after = keyed_part(index, new) if new is not None and doc is None else doc
                before = None if old is None else keyed_part(index, old)
                _change_entries(tree, index, rid, before, after)
        return trees

    def stage(
        self,
        rid: int,
        new: Record | None,
        doc: Document | None = None,
        id_key: bytes = b"",
        entries: dict[str, Any] | None = None,
    ) -> None:
        """Stage a claimed write; an insert has an `id_key`. `entries` is from `entries_after`."""
        if entries is not None or self._by_index:
            self._by_index = entries or self.entries_after(rid, new, doc)
        if id_key:
            self._inserted.append(rid)
            self._ids[id_key] = rid
        elif new is None and rid >= FIRST_TEMPORARY_RID and (old := self.records[rid]) is not None:
            del self._ids[self.collection.id_key_of(old)]
        self.records[rid] = new

    def restore(self, old: Record) -> None:
        """Undo the latest update or delete of a record. Its write intents remain."""
        if old.rid >= FIRST_TEMPORARY_RID:
            self._ids[self.collection.id_key_of(old)] = old.rid
        self.records[old.rid], self._by_index = old, {}

    def withdraw(self, new: Record) -> None:
        """Undo the latest insert. Its write intents remain."""
        del self.records[self._inserted.pop()], self._ids[self.collection.id_key_of(new)]
        self._by_index = {}

    # -- write intents ---------------------------------------------------------------------------

    def _intents(self) -> WriteIntents:
        c = self.collection
        if c.intents is None:
            c.intents = WriteIntents()
        return c.intents

    def _acquire_record_intent(self, rid: int) -> None:
        """Acquire the write intent on a record.

        Raises WriteConflict (112) if the record changed after the snapshot or another transaction
        holds the intent.
        """
        if rid in self.records:
            return
        self.view.latest_for_write(self.collection, rid)
        if self._intents().records.setdefault(rid, self._transaction) is not self._transaction:
            raise write_conflict()
        self._rids[rid] = None

    def _acquire_key_intent(self, name: str, key: bytes) -> None:
        intent = name, key
        holder = self._intents().keys.setdefault(intent, self._transaction)
        if holder is not self._transaction:
            is_awaited = holder.may_commit_by(self.view.at)
            raise IntentConflictError(holder) if is_awaited else write_conflict()
        self._keys[intent] = None

    def _check_decided(self, rid: int) -> None:
        """Raise IntentConflictError if a record's visible version depends on a decision."""
        intents = self.collection.intents
        holder = None if intents is None else intents.records.get(rid)
        if holder is not None and holder.may_commit_by(self.view.at):
            raise IntentConflictError(holder)
        if self._transaction.overtaken and rid not in self.records:
            self.view.latest_for_write(
                self.collection, rid
            )  # a later commit may have freed the key

    def release(self) -> None:
        """Release all write intents."""
        intents = self.collection.intents
        if intents is None:
            return
        if len(self._rids) + len(self._keys) > _MANY_INTENTS:
            release_later([intents.records, intents.keys, self._rids, self._keys])
        if len(intents.records) + len(intents.keys) == len(self._rids) + len(self._keys):
            intents.records, intents.keys = {}, {}  # no other transaction holds any
        else:
            for rid in self._rids:
                del intents.records[rid]
            for key in self._keys:
                del intents.keys[key]
        self._rids, self._keys = {}, {}
        if not intents.records and not intents.keys:
            self.collection.intents = None


@pausable
def _change_entries(
    tree: Any, index: Index, rid: int, old: Document | None, new: Document | None
) -> None:
    suffix = rid.to_bytes(8, "big")
    for doc, change in ((old, tree.discard), (new, tree.add)):
        for key in paced(() if doc is None else index.keys_of(doc), 4):
            change(key + suffix)
