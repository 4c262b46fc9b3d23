"""`Changes`: the one place where writes turn into records, index entries and log effects.

Every write has two steps, whether it is single, batched, large, committed or replayed:

1. `compute` derives the keys of its `Rows`, checks them and encodes the log effects. It changes
   nothing that a reader can see, so an error needs no undo, and it may pause.
2. `publish` makes all of it visible. It neither fails nor pauses.

A write unit takes both steps at once. A `ChangeSet` lets other requests run between them, and
reports whether the result is still valid.

A document's errors have one order: its `_id` is taken, then for each index in turn it has no valid
keys or a key is taken, and last a transaction holds a write intent on one of its keys.
"""

from __future__ import annotations

from itertools import chain, groupby, repeat
from typing import TYPE_CHECKING, Final

from psdb_base.errors import MongoError, is_interruption
from psdb_base.limits import YIELD_DOCUMENTS
from psdb_base.scheduling.pausing import pace, paced, pausable
from psdb_base.sharding.shard_keys import KeyPattern
from psdb_query.bounds.ranges import PREFIX_END
from psdb_store.indexes.index import Index, duplicate_key_error, indexed_fields
from psdb_store.indexes.maintenance import IndexChange
from psdb_store.log import effects
from psdb_store.records.collection import Collection
from psdb_store.records.mvcc import Applied, ReversibleEffects
from psdb_store.records.record import NOT_PLAIN, Record, pieces_of
from psdb_store.records.rows import Rows, deletes
from psdb_store.records.stubs import NetChanges, indexes_of_stubs

if TYPE_CHECKING:
    from psdb_store.log.log_writer import LogWriter

STEPS_PER_ROW: Final = 10
_STORED_BEFORE: Final = (None, "migration", "renameCollection")
"""The origins of writes whose documents are not new, and so are exempt from new restrictions."""


class UnfitIndexError(MongoError):
    """An index cannot hold a document of a write that has already been accepted."""

    def __init__(self, c: Collection, index: Index, cause: MongoError) -> None:
        super().__init__(cause.code, cause.message)
        self.collection, self.index = c, index


class Changes:
    """A sequence of writes to one collection.

    Args:
        writer: The log for which to encode effects. None for a replay, whose rows have their ids.
        by: The origin of a new write, which must be checked. None for a replay or a commit, whose
            rows were checked when they were logged or staged.
        is_large: Other requests may write between `compute` and `publish`.

    Attributes:
        indexes: The secondary indexes for which it computes entries.
    """

    __slots__ = (
        "_by", "_entries", "_id_entries", "_is_large", "_net", "_next_rid", "_parts",
        "_shard_key", "_writer", "collection", "indexes",
    )  # fmt: skip

    def __init__(
        self,
        c: Collection,
        writer: LogWriter | None = None,
        shard_key: KeyPattern | None = None,
        by: str | None = None,
        is_large: bool = False,
    ) -> None:
        self.collection, self.indexes = c, c.secondary
        self._writer, self._shard_key, self._by, self._is_large = writer, shard_key, by, is_large
        self._next_rid = 0
        self._parts: list[tuple[Rows, list[bytes]]] = []  # with the `_id` keys that they need
        self._entries: dict[Index, IndexChange] = {}
        self._id_entries: IndexChange | None = None
        self._net: NetChanges | None = None

    # -- computing -------------------------------------------------------------------------------

    @pausable
    def compute(self, rows: Rows) -> list[bytes]:
        """Add rows, and return their log effects. After an error, discard this object."""
        c, writer, by = self.collection, self._writer, self._by
        is_insert = not rows.olds
        if is_insert and writer is not None:
            first = max(c.next_rid, self._next_rid)
            self._next_rid = first + len(rows.raws)
            rows.rids = list(range(first, self._next_rid))
            if self._is_large:
                c.next_rid = self._next_rid
        if rows.fields is not None:
            logs_whole = c.keeps_pre_images and writer is not None and not rows.raws
            rows.decode(None if logs_whole else key_fields(self.indexes, rows, self._shard_key))
        id_keys: list[bytes] = []
        if is_insert:
            id_keys = c.keys_of(rows.docs, rows.rids, are_plain=all(rows.plain))
        elif not rows.raws:
            are_plain = NOT_PLAIN not in [old.doc for old in rows.olds]
            id_keys = c.keys_of(rows.old_docs, rows.rids, are_plain=are_plain)
        if by is not None and not is_insert and c.data is not None:
            c.data.cached_file.verify_lines(rows.olds)
        if by is not None and (is_insert or c.intents is not None):
            self._check_records(rows, id_keys, by)
        if self.indexes and (rows.stubbed or self._net):
            self._compute_net_entries(rows)
        elif self.indexes:
            self._compute_entries(rows, self.indexes)
        self._parts.append((rows, id_keys))
        if writer is None:
            return []
        logged = effects.encode(rows, self._shard_key, by)
        return logged + self._evict(rows) if c.is_capped and is_insert else logged

    def _check_records(self, rows: Rows, id_keys: list[bytes], by: str) -> None:
        """Raise if an inserted `_id` is taken, or a transaction holds an `_id` or a record."""
        c, intents = self.collection, self.collection.intents
        if not rows.olds:
            if len(id_keys) == 1:
                is_taken = id_keys[0] in c.ids
            else:
                is_taken = len(set(id_keys)) < len(id_keys) or not c.ids.keys().isdisjoint(id_keys)
            if is_taken:
                if intents is not None:
                    intents.check_decided(filter(None, map(c.ids.get, id_keys)))
                raise duplicate_key_error(c.ns, c.indexes["_id_"], rows.docs[0])
            if intents is not None:
                intents.check_keys("_id_", id_keys, by)
        elif intents is not None:
            intents.check_records(rows.rids, by)

    @pausable
    def _compute_net_entries(self, rows: Rows) -> None:
        """Like `_compute_entries`, for rows that may have stubs, which keep only unique keys."""
        self._compute_entries(rows, unique := indexes_of_stubs(self.indexes))
        others = [index for index in self.indexes if index not in unique]
        self._net = self._net or NetChanges()
        for net in self._net.add(rows):
            if any(index.depends_on(net.names) for index in others):
                net.decode(key_fields(others, net))
                self._compute_entries(net, others)

    @pausable
    def _compute_entries(self, rows: Rows, indexes: list[Index]) -> None:
        c, by, names = self.collection, self._by, rows.names
        for index in indexes:
            rids, old_docs, docs = rows.rids, rows.old_docs, rows.docs
            if old_docs and docs:  # most updates leave most indexes alone
                if not index.depends_on(names) or all(map(index.has_same_keys, old_docs, docs)):
                    continue
            if (change := self._entries.get(index)) is None:
                change = self._entries[index] = IndexChange(index)
            try:
                change.note_versions(rids, old_docs, docs, by not in _STORED_BEFORE)
            except MongoError as error:
                if by is not None or is_interruption(error):
                    raise
                raise UnfitIndexError(c, index, error) from error
            if by is not None and docs and index.rejects_duplicates and index.ready:
                if (key := change.duplicate(watches=self._is_large)) is not None:
                    if c.intents is not None:
                        holders = index.scan(key, key + PREFIX_END, limit=1)
                        c.intents.check_decided(rid for _, rid in holders)
                    raise duplicate_key_error(c.ns, index, docs[0], key)
        if by is not None and (intents := c.intents) is not None:
            for index, change in self._entries.items():
                intents.check_keys(index.name, change.unique_keys(), by)

    @pausable
    def _evict(self, inserted: Rows) -> list[bytes]:
        """Delete the oldest documents of a capped collection that an insert would overfill."""
        c, (raw,) = self.collection, inserted.raws  # each insert is logged with its evictions
        size, count = c.data_size_bytes + len(raw), c.count + 1
        logged: list[bytes] = []
        after, limit = None, 1
        while c.exceeds_cap(size, count) and (oldest := c.scan(after, limit)):
            evicted = []
            for record in oldest:
                if c.exceeds_cap(size, count):
                    size, count = size - len(record.raw), count - 1
                    evicted.append(record)
            for piece in ([record] for record in evicted) if self._is_large else pieces_of(evicted):
                logged += self.compute(rows := deletes(c, piece, "capped"))
                rows.forget_documents()
                pace(STEPS_PER_ROW * len(piece))
            after, limit = oldest[-1].rid, min(2 * limit, YIELD_DOCUMENTS)
        return logged

    @pausable
    def sort(self) -> None:
        """Do in advance what `publish` would do for each entry and each part of a large change."""
        self._parts = [_joined(list(parts)) for _, parts in groupby(paced(self._parts), _kind)]
        for change in self._entries.values():
            change.sort()
        index = self.collection.id_index
        if index is not None and index.needs_updates:
            change = IndexChange(index)
            for rows, id_keys in paced(self._parts):
                pairs = paced(zip(id_keys, rows.rids, strict=False)) if id_keys else ()
                entries = [key + rid.to_bytes(8, "big") for key, rid in pairs]
                change.note(entries if rows.olds else (), () if rows.olds else entries)
            change.sort()
            self._id_entries = change

    # -- conflicts with other writes -------------------------------------------------------------

    def rids(self) -> list[int]:
        """Return the ids of the records that change."""
        return list(chain.from_iterable(rows.rids for rows, _ in self._parts))

    def versions(self) -> list[Record]:
        """Return the versions that the changes replace or delete, and those that they store."""
        return [record for rows, _ in self._parts for record in (*rows.olds, *rows.records(0))]

    def unique_keys(self) -> list[tuple[str, bytes]]:
        """Return the unique keys that the changes take, in the form of write intents."""
        keys = list(zip(repeat("_id_"), self._inserted_ids()))
        for index, change in self._entries.items():
            if index.rejects_duplicates:  # a reader of the log sees the passing keys too
                keys += [(index.name, entry[:-8]) for entry in chain(change.added, change.passed)]
        return keys

    def _inserted_ids(self) -> list[bytes]:
        return list(chain.from_iterable(keys for rows, keys in self._parts if not rows.olds))

    @pausable
    def has_conflict(self) -> bool:
        """Return whether another write has invalidated a check of these sorted changes.

        Only a call without pauses is conclusive. An earlier call with pauses makes it cheap.
        """
        c, ids = self.collection, self._inserted_ids()
        unique = {
            index.name: change
            for index, change in self._entries.items()
            if index.ready and index.rejects_duplicates
        }
        if any(c.get_all(rows.rids) != rows.olds for rows, _ in self._parts if rows.olds):
            return True
        if not c.ids.keys().isdisjoint(ids):
            return True
        if any(change.duplicate(watches=True) is not None for change in unique.values()):
            return True
        if c.intents is None:
            return False
        # Look up the members of the smaller set in the larger one.
        held = c.intents.keys
        if len(held) < sum(change.added.count for change in unique.values()):
            is_held = any(("_id_", key) in held for key in ids) or any(
                name in unique and unique[name].adds(key) for name, key in held
            )
        else:
            is_held = not held.keys().isdisjoint(self.unique_keys())
        return is_held or not c.intents.records.keys().isdisjoint(self.rids())

    # -- publishing ------------------------------------------------------------------------------

    def move_to(self, c: Collection) -> None:
        """Direct the changes to another empty collection with the same options and indexes."""
        self.collection, self.indexes, self._id_entries = c, c.secondary, None
        for change in self._entries.values():
            change.index = c.indexes[change.index.name]

    def publish(self, at: int, applied: list[Applied]) -> list[Record]:
        """Apply the changes with timestamp `at`, and append them to `applied`.

        Return the new records of the first rows.
        """
        c, ids, id_index = self.collection, self._id_entries, self.collection.id_index
        if ids is not None and ids.index is id_index and id_index.needs_updates:
            c.id_index = None  # so that the collection does not maintain it entry by entry
            ids.publish()
        c.note_resized()
        first = None
        try:
            for rows, id_keys in self._parts:
                records = _PUBLISH[rows.kind](c, rows, id_keys, at, applied)
                first = records if first is None else first
        finally:
            c.id_index = id_index
        for change in self._entries.values():
            change.publish()
        return first or []

    def note_undo(self, applied: ReversibleEffects) -> None:
        """Save what undoes these sorted changes. Call it first: `publish` consumes the trees."""
        applied.index_lists.append((self.collection, self.indexes))
        for rows, id_keys in self._parts:
            applied.id_keys += id_keys or [b""] * len(rows.rids)
        for change in self._entries.values():
            applied.entries.append((change.index, change.removed.copy(), change.added.copy()))


def key_fields(
    indexes: list[Index], rows: Rows, shard_key: KeyPattern | None = None
) -> list[str] | None:
    """Return the top-level fields that the keys of some rows need, or None if they need all."""
    indexed = indexed_fields([index for index in indexes if index.depends_on(rows.names)])
    if indexed is None:
        return None
    sharded = [path.partition(".")[0] for path in (shard_key.names if shard_key else ())]
    return ["_id", *sharded, *indexed]


def _kind(part: tuple[Rows, list[bytes]]) -> str:
    return part[0].kind


@pausable
def _joined(parts: list[tuple[Rows, list[bytes]]]) -> tuple[Rows, list[bytes]]:
    """Concatenate parts of one kind. Updates of one record may then repeat."""
    first, id_keys = parts[0][0], []
    whole = Rows(first.collection, first.kind, [], [], [], [], [], [], [])
    for rows, keys in paced(parts):
        whole.rids += rows.rids
        whole.olds += rows.olds
        whole.raws += rows.raws
        whole.plain += rows.plain
        whole.lines += rows.lines
        id_keys += keys
    return whole, id_keys


def _insert(
    c: Collection, rows: Rows, id_keys: list[bytes], at: int, applied: list[Applied]
) -> list[Record]:
    rids, lines = rows.rids, rows.lines
    if len(rids) == 1:
        record = Record(rids[0], rows.raws[0], at, None, None if rows.plain[0] else NOT_PLAIN)
        c.put(record, id_keys[0], lines[0] or record)
        applied.append((c, record, None))
        return [record]
    records = rows.records(at)
    unsaved = lines if all(lines) else [a or b for a, b in zip(lines, records, strict=True)]
    if len(ids := dict(zip(id_keys, rids, strict=True))) == len(rids):
        c.extend(ids, records, unsaved, sum(map(len, rows.raws)))
    else:  # a key repeats; see `TreeIds`
        for at_row, record in enumerate(records):
            c.put(record, id_keys[at_row], unsaved[at_row])
    applied += zip(repeat(c), records, repeat(None))
    return records


def _update(
    c: Collection, rows: Rows, _id_keys: list[bytes], at: int, applied: list[Applied]
) -> list[Record]:
    records, latest, is_diff = [], c.records, rows.kind == "diff"
    for rid, raw, plain, line in zip(rows.rids, rows.raws, rows.plain, rows.lines):  # noqa: B905
        old = latest[rid]  # after an earlier part, `rows.olds` has only an equal version
        records.append(new := Record(rid, raw, at, old, None if plain else NOT_PLAIN))
        c.replace(new, old, None if is_diff else line)
        applied.append((c, new, old))
    return records


def _delete(
    c: Collection, rows: Rows, id_keys: list[bytes], at: int, applied: list[Applied]
) -> list[Record]:
    if len(id_keys) > 1 and len(ids := dict(zip(id_keys, rows.rids, strict=True))) == len(id_keys):
        applied += zip(repeat(c), repeat(None), c.mark_all_deleted(ids, at))
    else:  # one record, or a key repeats; see `TreeIds`
        for row, rid in enumerate(rows.rids):
            c.mark_deleted(old := c.records[rid], id_keys[row], at)
            applied.append((c, None, old))
    return []


_PUBLISH: Final = {
    "delete": _delete,
    "diff": _update,
    "insert": _insert,
    "replacement": _update,
    "upsert": _insert,
}
