"""A collection: its records, `_id` table, indexes and dirty set.

Natural order is record id order. Ids increase with each insert and are never reused.

The methods that modify records are for `Changes`, undo and recovery. They keep the records, the
`_id` table, the natural order, the counters and the dirty set consistent. Secondary indexes are
maintained separately, because recovery fills them at the end.

The two tables are dictionaries until the collection is paged; see `pages.pager`.
"""

from __future__ import annotations

import asyncio
from array import array
from bisect import bisect_left, bisect_right
from collections.abc import Callable, Iterable, Iterator, MutableMapping, Sequence
from contextlib import contextmanager
from functools import cached_property
from itertools import chain, islice, repeat
from typing import TYPE_CHECKING, Any, Final

import orjson
from bson.binary import Binary

from psdb_base.documents import order
from psdb_base.documents.repeated_names import with_single_id
from psdb_base.documents.values import MISSING, Document
from psdb_base.limits import YIELD_DOCUMENTS
from psdb_base.memory_budget import MemoryBudget
from psdb_base.scheduling.scheduler import Release, awaited
from psdb_query.stored_definitions import upgraded
from psdb_store.files.data_file import DataFile
from psdb_store.indexes.btree import BTree
from psdb_store.indexes.index import IdIndex, Index
from psdb_store.pages.store import PageStore
from psdb_store.pages.tables import PagedRecords, TreeIds, id_entries
from psdb_store.pages.tree import PagedTree
from psdb_store.records.record import DOCUMENT_CACHE, Record
from psdb_store.records.record_mask import RecordMask
from psdb_store.records.zone_map import ZONE_RECORDS, ZoneMap

if TYPE_CHECKING:
    from psdb_store.columns.cache import ColumnCache
    from psdb_store.transactions.write_intents import WriteIntents

__all__ = ["Collection", "IdIndex", "Index", "Record"]

_ORDER_SLACK = 1024
_LOOKAHEAD_RECORDS: Final = 32
SEARCH_OPTION: Final = "searchIndexes"
"""The stored option that holds the definitions of a collection's search indexes."""
_ORDINARY_OPTIONS: Final = frozenset(
    {
        "changeStreamPreAndPostImages",
        "indexOptionDefaults",
        "storageEngine",
        "validationAction",
        "validationLevel",
        "validator",
    }
)

type Observer = Callable[[int, Record | None], None]
"""Receives the id and the new version of each changed record; None marks a deletion."""


class Collection:
    """A collection or view.

    Attributes:
        uuid: A subtype 4 binary. It changes if the collection is dropped and recreated.
        options: The options given to `create` and `collMod`.
        view_pipeline: A view's stages, in today's notation. All its readers share them.
        is_ordinary: Whether no option changes how documents are compared, ordered or evicted.
        keeps_pre_images: Whether the log records the pre-image of each update and delete.
        search_indexes: The definitions of its search indexes, as `{revision, indexes}`, or None.
        observers: Notified of every change to its records, including an undo.
        indexes: The ready indexes by name, `_id_` first.
        building: The indexes being built. Writes maintain them too.
        secondary: The ready and building indexes other than `_id_`.
        busy: Set during a catalog change and by `blocking_writes`. Writers await it, then look the
            collection up again.
        virtual: Whether it only presents data stored elsewhere, and so is never logged or saved.
        dropped: Whether it has been removed from the catalog.
        named_at, changed_at: Cluster times, as integers, of its creation or last rename, and of its
            last catalog change of any kind. They are 0 for changes before the last startup.
        indexed_at: Cluster time at which each index was added, by name.
        count: Number of documents.
        updates: Number of versions that have replaced another, including by an undo.
        data_size_bytes: Total BSON size of the documents.
        records: The latest version of each record, by record id.
        ids: Record ids by `_id` key.
        pages: The store of its tables and indexes, if it is paged.
        tombstones: The deletion time and last version of deleted records that are still visible.
        dirty: The records changed since the last checkpoint; None marks a deletion.
        saved_rid: The highest record id that a checkpoint may have saved.
        rewrite: Forces the next checkpoint to compact the data file.
        intents: The write intents of open transactions; None if there are none.
        column_cache: The columns that scans have read, or None. Every change notifies it.
        zone_map: The ranges of time of its records, if it is a time series.
        budget: The memory budget of its engine, once it is in the catalog.
        resized: `Catalog.resized`, once it is in the catalog.
        scans: Number of collection scans, maintained by the planner.
        tailable_scans: Number of tailable cursors opened, which `scans` omits.
        usage: The server's usage statistics. Reset by a rename.
        statement_cache: The server's prepared statements. Reset when the list of indexes changes.
        collation: The compiled default collation; None means binary comparison.
    """

    def __init__(
        self,
        db: str,
        name: str,
        uuid: bytes,
        options: Document,
        collation: order.Collation | None = None,
    ) -> None:
        self.set_options(options)
        self.observers: tuple[Observer, ...] = ()
        self.collation = collation
        self.is_timeseries = "timeseries" in options
        self.zone_map: ZoneMap | None = None
        if self.is_timeseries:
            self.zone_map = ZoneMap(options["timeseries"]["timeField"], ZONE_RECORDS)
            self.observers = (self.zone_map.changed,)
        self.is_clustered = "clusteredIndex" in options
        self.indexes: dict[str, Index] = {}
        self.building: dict[str, Index] = {}
        self.virtual = False
        self.busy: asyncio.Event | None = None
        self.dropped = False
        self.named_at = self.changed_at = 0
        self.indexed_at: dict[str, int] = {}
        self.intents: WriteIntents | None = None
        self.count = self.updates = 0
        self.data_size_bytes = 0
        self.column_cache: ColumnCache | None = None
        self.budget: MemoryBudget | None = None
        self.resized: dict[str, None] = {}
        self.rewrite = False
        self.scans = self.tailable_scans = 0
        self.next_rid = 1
        self.records: MutableMapping[int, Record] = {}
        self.ids: MutableMapping[bytes, int] = {} if collation is None else TreeIds(BTree([]))
        self.pages: PageStore | None = None
        self._paged_tree: Callable[[Index, BTree], PagedTree] | None = None
        self.tombstones: dict[int, tuple[int, Record]] = {}
        self.dirty: dict[int, Record | bytes | None] = {}
        self.saved_rid = 0
        self.data: DataFile | None = None
        self.secondary: list[Index] = []
        self.id_index: IdIndex | None = None
        self._order = array("q")  # if paged, only the ids that the directory may lack
        self._stale = 0
        self._first_rid = 0
        self.rename(db, name, uuid)

    def rename(self, db: str, name: str, uuid: bytes) -> None:
        """Set the name and UUID, and precompute the prefixes of log effects."""
        self.usage: Any = None
        self.statement_cache: Any = None
        self.db = db
        self.name = name
        self.ns = f"{db}.{name}"
        self.uuid = Binary(uuid, 4)
        where = b'"ns":%b,"ui":"%b"' % (orjson.dumps(self.ns), uuid.hex().encode())
        if self.is_timeseries:
            where += b',"series":true'
        self.log_insert = b'{"op":"i",%b,"rid":' % where
        self.log_update = b'{"op":"u",%b,"rid":' % where
        self.log_delete = b'{"op":"d",%b,"rid":' % where
        self.log_catalog = b'{"op":"c",%b,"o":' % where

    def __repr__(self) -> str:
        return f"Collection({self.ns}, {self.count} documents)"

    @property
    def collection(self) -> Collection:
        """The collection itself, so that it can serve as its own latest `State`."""
        return self

    @property
    def stored_options(self) -> Document:
        """The options as they are logged, saved and copied to other shards."""
        return join_options(self.options, self.search_indexes)

    def set_options(self, stored: Document) -> None:
        """Adopt options in their stored form. Every write reads the attributes derived here."""
        options, self.search_indexes = split_options(stored)
        self.options = options
        self.is_view = "viewOn" in options
        self.view_pipeline: list[Any] = upgraded(options.get("pipeline", []))
        self.has_validator = bool(options.get("validator"))
        self.is_ordinary = _ORDINARY_OPTIONS.issuperset(options)
        # Only its content identifies a measurement to a reader of the log: `_id` is not unique.
        self.keeps_pre_images = "changeStreamPreAndPostImages" in options or "timeseries" in options
        self.is_capped = bool(options.get("capped", False))

    def exceeds_cap(self, size_bytes: int, count: int) -> bool:
        """Return whether documents of this total size and number overfill a capped collection."""
        size_max, count_max = int(self.options.get("size") or 0), int(self.options.get("max") or 0)
        return 0 != size_max < size_bytes or 0 != count_max < count

    @property
    def storage_size_bytes(self) -> int:
        """Size of the data file at the last checkpoint."""
        return self.data.size if self.data is not None else 0

    @property
    def index_size_bytes(self) -> int:
        """Estimated size of the indexes."""
        return sum(index.size_bytes for index in self.indexes.values())

    def note_resized(self) -> None:
        """Have its sizes measured again for `psdb_store.totals`."""
        self.resized[self.ns] = None

    async def until_free(self) -> None:
        """Wait until it is not busy."""
        while self.busy is not None:
            await self.busy.wait()

    @contextmanager
    def blocking_writes(self) -> Iterator[None]:
        """Make writers wait until the block ends. The collection must not be busy."""
        self.busy = event = Release()
        try:
            with awaited(event.has_waiters):
                yield
        finally:
            if self.busy is event:
                self.busy = None
            event.set()

    # -- reading -------------------------------------------------------------------------------

    def id_key(self, value: Any) -> bytes:
        """Return the key of an `_id` value, for `by_id`."""
        return order.key(value, self.collation)

    def by_id(self, id_key: bytes) -> Record | None:
        """Return the latest version of the document with this `_id` key."""
        rid = self.ids.get(id_key)
        return None if rid is None else self.records[rid]

    def rid_of(self, id_key: bytes) -> int | None:
        """Return the id of the record with this `_id` key."""
        return self.ids.get(id_key)

    def get(self, rid: int) -> Record | None:
        """Return the latest version of a record, or None if it does not exist."""
        return self.records.get(rid)

    def has_write_intent(self, rid: int) -> bool:
        """Return whether an open or prepared transaction has written a record."""
        return self.intents is not None and rid in self.intents.records

    def get_all(self, rids: Sequence[int]) -> list[Record]:
        """Return the latest versions of those records that exist."""
        records = self.records
        if type(records) is PagedRecords:
            return records.get_all(rids)
        return list(filter(None, map(records.get, rids)))

    @property
    def in_memory(self) -> Callable[[int], Record | None]:
        """Looks up the latest version of a record among those that exist as objects."""
        records = self.records
        return (records.loaded if type(records) is PagedRecords else records).get

    def read_all(self, rids: Sequence[int]) -> list[Record]:
        """Like `get_all` for distinct ids, and faster if `warm` follows."""
        records = self.records
        return records.read_all(rids) if type(records) is PagedRecords else self.get_all(rids)

    def records_of(self, rids: Iterator[int], expected: int) -> Iterator[Record]:
        """Iterate over existing records, of which the caller takes up to about `expected`."""
        records = self.records
        if type(records) is not PagedRecords:
            return map(records.__getitem__, rids)
        batches = iter(lambda: list(islice(rids, min(expected, _LOOKAHEAD_RECORDS))), [])
        return chain.from_iterable(map(records.get_all, batches))

    def scan(self, after: int | None, limit: int, reverse: bool = False) -> list[Record]:
        """Return up to `limit` records in natural order, resuming after record id `after`.

        Only an empty list signals the end. Deleting records between batches does not affect the
        position.
        """
        found: list[Record] = []
        from_start = after is None and not reverse
        if from_start:
            # Skip the ids of deleted records at the front, which accumulate in capped collections
            # and queues.
            after = self._first_rid - 1
        for rids in self.rid_slices(after, limit, reverse=reverse):
            found += self.get_all(rids) if found else self.read_all(rids)
            if len(found) >= limit:
                found = found[:limit]
                break
        if from_start:
            self._first_rid = found[0].rid if found else self.next_rid
        self.warm(found)
        return found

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
        """Return up to `limit` index entries; fewer signal the end. See `Index.scan`."""
        return index.scan(low, high, after=after, limit=limit, reverse=reverse)

    def warm(self, records: list[Record]) -> None:
        """Read the evicted ones among these records back from disk, in one batch."""
        data = self.data
        if data is not None and data.cached_file.evicted_count:
            data.cached_file.read_back_all(records)

    def peek_raws(self, records: list[Record]) -> list[bytes]:
        """Return the BSON of records for a scan, which must not evict other records."""
        data = self.data
        if data is not None and data.cached_file.evicted_count:
            return data.cached_file.peek_all(records)
        return [record.raw for record in records]

    def peek_plain(self, rids: Sequence[int]) -> tuple[list[int], list[bytes]] | None:
        """Return the ids and the BSON of the records that exist, for a single pass over many.

        Return None if one is not plain, or if they do not fit in memory together.
        """
        if type(self.records) is PagedRecords:
            read = self.records.raws(found := self.records.existing(rids), {})
            return None if read is None or read[1] else (found, read[0])
        self.warm(records := self.get_all(rids))
        if not all(type(record) is Record and record.is_plain for record in records):
            return None
        return [record.rid for record in records], [record.raw for record in records]

    def batches(self, size: int) -> Iterator[list[Record]]:
        """Yield all records in natural order, `size` at a time."""
        after: int | None = None
        while records := self.scan(after, size):
            yield records
            after = records[-1].rid

    def rids_between(self, after: int, last: int) -> list[int]:
        """Return the record ids after `after` and up to `last`, including those of tombstones."""
        found: list[int] = []
        for rids in self.rid_slices(after, YIELD_DOCUMENTS):
            found += rids[: bisect_right(rids, last)]
            if rids[-1] >= last:
                break
        return found

    def rid_slices(
        self, after: int | None, size: int, *, reverse: bool = False
    ) -> Iterator[Sequence[int]]:
        """Yield batches of record ids in natural order, including ids of deleted records.

        The collection may change between batches.
        """
        while rids := self._rids_after(after, size, reverse=reverse):
            yield rids
            after = rids[-1]

    def _rids_after(self, after: int | None, size: int, *, reverse: bool) -> Sequence[int]:
        all_rids = self._order
        if reverse:
            end = len(all_rids) if after is None else bisect_left(all_rids, after)
            rids = all_rids[max(0, end - size) : end][::-1]
        else:
            start = 0 if after is None else bisect_right(all_rids, after)
            rids = all_rids[start : start + size]
        if self.pages is None or self.data is None:
            return rids
        saved = self.data.cached_file.directory.rids(after, size, reverse=reverse)
        return sorted({*saved, *rids}, reverse=reverse)[:size] if rids else saved

    # -- changing records ------------------------------------------------------------------------

    @cached_property
    def mask(self) -> RecordMask:
        """The mask with which a shard hides orphans. It observes the records from its first use."""
        mask = RecordMask()
        self.observers += (mask.changed,)
        return mask

    def unobserve(self, observer: Observer) -> None:
        self.observers = tuple(known for known in self.observers if known != observer)

    def put(self, record: Record, id_key: bytes, unsaved: Record | bytes | None) -> None:
        """Add a new record. `unsaved` is its JSON if available, otherwise the record itself."""
        rid = record.rid
        all_rids = self._order
        if not all_rids or rid > all_rids[-1]:
            all_rids.append(rid)
        else:
            position = bisect_left(all_rids, rid)
            if all_rids[position] != rid:
                all_rids.insert(position, rid)
        if rid >= self.next_rid:
            self.next_rid = rid + 1
        if rid < self._first_rid:
            self._first_rid = rid
        self.records[rid] = record
        self._link(id_key, rid)
        self.dirty[rid] = unsaved
        for observer in self.observers:
            observer(rid, record)
        self.count += 1
        self.data_size_bytes += len(record.raw)

    def extend(
        self,
        ids: dict[bytes, int],
        records: list[Record],
        unsaved: Sequence[Record | bytes],
        size: int,
    ) -> None:
        """Add records with increasing ids; equivalent to `put` for each."""
        if not records:
            return
        rids, first = ids.values(), records[0].rid
        if first >= self.next_rid:
            self._order.extend(rids)
        else:  # the ids were reserved, and later ones may be in use
            at = bisect_left(self._order, first)
            self._order[at:] = array("q", sorted({*self._order[at:], *rids}))
            if self.column_cache is not None:
                for rid in rids:
                    self.column_cache.changed(rid)
        self.records.update(zip(rids, records, strict=True))
        self.dirty.update(zip(rids, unsaved, strict=True))
        self.ids.update(ids)
        for observer in self.observers:
            for record in records:
                observer(record.rid, record)
        index = self.id_index
        if index is not None and index.needs_updates:
            index.add_all([id_key + rid.to_bytes(8, "big") for id_key, rid in ids.items()])
        self._first_rid = min(self._first_rid, first)
        self.next_rid = max(self.next_rid, records[-1].rid + 1)
        self.count += len(records)
        self.data_size_bytes += size

    def replace(self, record: Record, old: Record, line: bytes | None = None) -> None:
        """Replace the latest version of a record. `line` is its JSON, if available."""
        if old.cached_file is not None:
            old.cached_file.detach(old)
        self.records[record.rid] = record
        self.updates += 1
        if self.column_cache is not None:
            self.column_cache.changed(record.rid)
        self.dirty[record.rid] = line or record
        if self.zone_map is not None:
            self.zone_map.changed(record.rid, None)
        for observer in self.observers:
            observer(record.rid, record)
        self.data_size_bytes += len(record.raw) - len(old.raw)

    def mark_deleted(self, record: Record, id_key: bytes, at: int) -> None:
        """Delete a record. Its last version remains as a tombstone until `purge_tombstone`."""
        if record.cached_file is not None:
            record.cached_file.detach(record)
        rid = record.rid
        del self.records[rid]
        self._unlink(id_key, rid)
        self.tombstones[rid] = (at, record)
        self.dirty[rid] = None
        self.count -= 1
        self.data_size_bytes -= len(record.raw)

    def mark_all_deleted(self, ids: dict[bytes, int], at: int) -> list[Record]:
        """Delete records, given by `_id` key, and return them; like `mark_deleted` for each."""
        rids = ids.values()
        records = list(map(self.records.pop, rids))
        for record in records:
            if record.cached_file is not None:
                record.cached_file.detach(record)
        if type(self.ids) is TreeIds:
            self.ids.remove_all(ids)
        else:
            for id_key in ids:
                del self.ids[id_key]
        if (index := self.id_index) is not None and index.needs_updates:
            index.discard_all(id_entries(ids))
        if self.observers or self.column_cache is not None:
            for rid in rids:
                self._notify_deleted(rid)
        self.tombstones.update(zip(rids, zip(repeat(at), records), strict=True))
        self.dirty.update(zip(rids, repeat(None)))
        self.count -= len(records)
        self.data_size_bytes -= sum([len(record.raw) for record in records])
        return records

    def _link(self, id_key: bytes, rid: int) -> None:
        self.ids[id_key] = rid
        if self.column_cache is not None:
            self.column_cache.changed(rid)
        index = self.id_index
        if index is not None and index.needs_updates:
            index.add((id_key,), rid)

    def _unlink(self, id_key: bytes, rid: int) -> None:
        if type(self.ids) is TreeIds:
            self.ids.remove_all({id_key: rid})
        else:
            del self.ids[id_key]
        self._notify_deleted(rid)
        index = self.id_index
        if index is not None and index.needs_updates:
            index.discard((id_key,), rid)

    def _notify_deleted(self, rid: int) -> None:
        for observer in self.observers:
            observer(rid, None)
        if self.column_cache is not None:
            self.column_cache.changed(rid)

    def purge_tombstone(self, rid: int) -> None:
        """Discard the tombstone of a deleted record that no reader can see any longer."""
        if (tombstone := self.tombstones.pop(rid, None)) is not None:
            if tombstone[1].is_decoded:
                DOCUMENT_CACHE.discard(tombstone[1])
            if self.zone_map is not None:
                self.zone_map.purge(rid, self.tombstones.keys())
            self._stale += 1
            if self._stale > _ORDER_SLACK and self._stale * 2 > len(self._order):
                if self.pages is None:
                    self._compact_order()

    def _compact_order(self) -> None:
        """Remove the ids of purged records from the natural order, and release their memory."""
        records, tombstones = self.records, self.tombstones
        self._order = array("q", [n for n in self._order if n in records or n in tombstones])
        for table in (records, self.ids, tombstones):
            if type(table) is dict:
                _shrink(table)
        self._stale = 0

    def undo_put(self, record: Record, id_key: bytes) -> None:
        """Undo a `put`. Puts must be undone in reverse order."""
        rid = record.rid
        del self.records[rid]
        self._unlink(id_key, rid)
        all_rids = self._order
        if all_rids and all_rids[-1] == rid:
            all_rids.pop()
        else:
            self._stale += 1
        self.dirty[rid] = None
        self.count -= 1
        self.data_size_bytes -= len(record.raw)

    def undo_delete(self, record: Record, id_key: bytes) -> None:
        """Undo a deletion."""
        rid = record.rid
        del self.tombstones[rid]
        if rid < self._first_rid:
            self._first_rid = rid
        self.records[rid] = record
        self._link(id_key, rid)
        self.dirty[rid] = record
        for observer in self.observers:
            observer(rid, record)
        self.count += 1
        self.data_size_bytes += len(record.raw)

    def id_key_of(self, record: Record) -> bytes:
        """Return the `_id` key of a record."""
        return self.key_of(record.excerpt(("_id",)), record.rid)

    def key_of(self, doc: Document, rid: int) -> bytes:
        """Return a document's key in `ids`, which is normally the key of its `_id`.

        Time series measurements may share an `_id`, so they are keyed by record id instead.
        """
        if self.is_timeseries:
            return rid.to_bytes(8, "big")
        return order.key(with_single_id(doc).get("_id", MISSING), self.collation)

    def keys_of(self, docs: list[Document], rids: list[int], *, are_plain: bool) -> list[bytes]:
        """Return the `key_of` each of some documents."""
        if len(docs) == 1 or self.is_timeseries or not are_plain:
            return list(map(self.key_of, docs, rids))
        return order.keys([doc.get("_id", MISSING) for doc in docs], self.collation)

    def load(self, records: dict[int, Record], ids: Iterable[tuple[bytes, int]]) -> None:
        """Install all records of a data file, and their `_id` keys."""
        self.records, self._order = records, array("q", sorted(records))
        self.ids.update(ids)
        self.count = len(records)
        self.data_size_bytes = sum([len(record.raw) for record in records.values()])

    # -- paging ----------------------------------------------------------------------------------

    def use_pages(
        self,
        store: PageStore,
        records: PagedRecords,
        ids: TreeIds,
        paged_tree: Callable[[Index, BTree], PagedTree],
    ) -> None:
        """Replace the tables with paged ones, and move the indexes into pages."""
        self.pages, self.records, self.ids, self._paged_tree = store, records, ids, paged_tree
        self.column_cache = self.statement_cache = None  # they may refer to the old tables
        records.gone.update([rid for rid, unsaved in self.dirty.items() if unsaved is None])
        self.reorder(())
        self.note_resized()
        if self.id_index is not None:
            self.id_index.share_tree(ids, ids.tree)
        self._page_indexes()

    def new_tree(self, index: Index) -> BTree | PagedTree:
        """Return an empty tree that is suitable for one of its indexes."""
        return BTree([]) if self._paged_tree is None else self._paged_tree(index, BTree([]))

    def replace_tree(self, index: Index, tree: BTree | PagedTree) -> None:
        """Give an index a tree from `new_tree`. The collection may have been paged since."""
        index.replace(tree)
        self.note_resized()
        if self._paged_tree is not None:
            index.page_out(self._paged_tree)

    def _page_indexes(self) -> None:
        if self._paged_tree is not None:
            for index in self.secondary:
                index.page_out(self._paged_tree)

    def reorder(self, saving: Iterable[int]) -> None:
        """List the ids that the directory may lack while a checkpoint saves these, or afterward."""
        if self.pages is not None:
            self._order = array("q", sorted({*saving, *self.dirty, *self.tombstones}))

    # -- indexes -------------------------------------------------------------------------------

    def index_list_changed(self) -> None:
        """Recompute `secondary` after a change to `indexes` or `building`."""
        ready = [index for name, index in self.indexes.items() if name != "_id_"]
        self.secondary = ready + list(self.building.values())
        self.statement_cache = None
        self._page_indexes()


def join_options(options: Document, search_indexes: Document | None) -> Document:
    """Return the stored form of a collection's options and search indexes.

    As an option, the definitions are preserved by members that run a release without search.
    """
    return options if search_indexes is None else {**options, SEARCH_OPTION: search_indexes}


def split_options(stored: Document) -> tuple[Document, Document | None]:
    """Return the options and the search indexes of a stored form; the inverse of `join_options`."""
    if SEARCH_OPTION not in stored:
        return stored, None
    options = dict(stored)
    return options, options.pop(SEARCH_OPTION)


def _shrink(table: dict[Any, Any]) -> None:
    """Release a dictionary's unused capacity, which deletions alone never do."""
    content = dict(table)
    table.clear()
    table.update(content)
