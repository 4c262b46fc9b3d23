"""Changes to records and indexes that are computed in slices, and then published at once.

A write must become visible in one iteration of the event loop. Most of its cost, however, lies in
pure computations such as generating and sorting index keys. A `ChangeSet` does those beforehand,
with pause points, so that publishing only updates dictionaries and hands trees to the indexes.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from itertools import repeat

from msgspec import Struct

from psdb_base.documents.values import Document
from psdb_base.errors import MongoError, is_interruption
from psdb_base.scheduling.paced_sort import paced_sorted
from psdb_base.scheduling.pausing import chunks, pace, paced, pausable
from psdb_store.indexes.btree import BTree
from psdb_store.indexes.index import Index, duplicate_key_error
from psdb_store.indexes.keys import MultikeyPaths
from psdb_store.indexes.maintenance import RestrictionError, checked_keys, keys_or_none
from psdb_store.records.collection import Collection
from psdb_store.records.mvcc import Applied, PlannedEffects
from psdb_store.records.record import NOT_PLAIN, Record
from psdb_world import collector


class NotPlannableError(Exception):
    """The changes need the ordinary write path. Nothing has been changed."""


class Version(Struct, gc=False):
    """A version of a document.

    Attributes:
        document: If the version has its JSON, the collection's key fields suffice.
        line, diff: A new version has one of them: its JSON, or that of its diff from the old one.
    """

    raw: bytes
    document: Document
    is_plain: bool
    line: bytes | None = None
    diff: bytes | None = None

    @classmethod
    def of(cls, record: Record, document: Document) -> Version:
        return cls(record.raw, document, record.is_plain)

    def record(self, rid: int, at: int, prev: Record | None = None) -> Record:
        return Record(rid, self.raw, at, prev, None if self.is_plain else NOT_PLAIN)


class _IndexChanges:
    """The net change to the entries of one index."""

    def __init__(self, index: Index) -> None:
        self.index = index
        self._counts: dict[bytes, int] = {}
        self._paths: dict[MultikeyPaths, None] = {}
        self._removed, self._added = BTree([]), BTree([])
        self._checked: tuple[list[bytes], int] | None = None  # a prefix of `index.recent`

    @pausable
    def note(self, rid: int, old: Document | None, new: Document | None) -> None:
        index, counts, suffix = self.index, self._counts, rid.to_bytes(8, "big")
        if old is not None and new is not None and index.has_same_keys(old, new):
            return
        for key in paced(() if old is None else keys_or_none(index, old)):
            counts[key + suffix] = counts.get(key + suffix, 0) - 1
        if new is not None:
            keys, paths = checked_keys(index, new, old)
            if paths is not None:
                self._paths[paths] = None
            for key in paced(keys):
                counts[key + suffix] = counts.get(key + suffix, 0) + 1

    @pausable
    def note_ids(self, ids: dict[bytes, int], sign: int) -> None:
        """Note inserts (1) or deletes (-1) for the `_id` index."""
        for key, rid in paced(ids.items()):
            entry = key + rid.to_bytes(8, "big")
            self._counts[entry] = self._counts.get(entry, 0) + sign

    @pausable
    def finish(self) -> None:
        counts, self._counts = self._counts, {}
        for tree, sign in ((self._removed, -1), (self._added, 1)):
            entries = [entry for entry, count in paced(counts.items()) if count * sign > 0]
            for chunk in chunks(paced_sorted(entries)):
                tree.merge(chunk)

    @property
    def unique_count(self) -> int:
        return self._added.count if self.index.rejects_duplicates else 0

    def unique_keys(self) -> Iterator[bytes]:
        """Iterate over the added keys if the index requires them to be unique."""
        return (entry[:-8] for entry in (self._added if self.index.rejects_duplicates else ()))

    @pausable
    def duplicate(self) -> bytes | None:
        """Return an added unique key that is taken. A repeated call checks only newer entries."""
        index, checked = self.index, self._checked
        if not (index.rejects_duplicates and index.ready):
            return None
        recent = index.recent = [] if index.recent is None else index.recent
        end, keys = len(recent), self.unique_keys()
        if checked is not None and checked[0] is recent:
            keys = filter(self.adds, [entry[:-8] for entry in recent[checked[1] :]])
        for chunk in chunks(keys, 4):
            if (key := index.conflict(chunk, 0)) is not None:
                return key
        self._checked = recent, end
        return None

    def adds(self, key: bytes) -> bool:
        """Return whether an entry with this key is added."""
        return self._added.between(key, key + b"\xff") > 0

    def copy(self) -> tuple[Index, BTree, BTree]:
        """Return the index and the entries to remove and to add, which `publish` consumes."""
        return self.index, self._removed.copy(), self._added.copy()

    def publish(self) -> None:
        index = self.index
        for paths in self._paths:
            index.note_paths(paths)
        if index.conflicts is not None:  # the build checks them
            index.conflicts.update(dict.fromkeys(self.unique_keys()))
        index.change(self._removed, self._added)


class _Inserts:
    """Consecutive inserts, which are published as a batch."""

    def __init__(self) -> None:
        self.ids: dict[bytes, int] = {}
        self.records: list[Record] = []
        self.unsaved: list[bytes | Record] = []
        self.applied: list[Applied] = []
        self.size = 0


class CollectionChanges:
    """The changes to one collection.

    Attributes:
        rids: The ids of the records that change.
    """

    def __init__(self, c: Collection) -> None:
        self.collection = c
        self.rids: list[int] = []
        self._id_keys: list[bytes] = []
        self._step_keys: list[bytes] = []  # see `PlannedEffects.id_keys`
        self._known = c.secondary
        self._indexes = list(map(_IndexChanges, c.secondary))
        # Consecutive inserts, an update's new version, or consecutive deletes by `_id` key.
        self._steps: list[_Inserts | Record | dict[bytes, int]] = []
        self._lines: dict[Record, bytes] = {}  # of updates
        self._id_changes: _IndexChanges | None = None

    @pausable
    def add(self, rid: int, old: Document | None, new: Version | None) -> None:
        c, steps = self.collection, self._steps
        self._note_keys(rid, old, None if new is None else new.document)
        self.rids.append(rid)
        if new is None:
            assert old is not None
            self._step_keys.append(c.key_of(old, rid))
            if not steps or not isinstance(deletes := steps[-1], dict):
                steps.append(deletes := {})
            deletes[self._step_keys[-1]] = rid
            return
        record = new.record(rid, 0)
        if old is not None:
            self._step_keys.append(b"")
            steps.append(record)
            if new.line is not None:
                self._lines[record] = new.line
            return
        inserts = steps[-1] if steps else None
        if not isinstance(inserts, _Inserts) or rid < inserts.records[-1].rid:
            steps.append(inserts := _Inserts())
        self._id_keys.append(c.key_of(new.document, rid))
        self._step_keys.append(self._id_keys[-1])
        inserts.ids[self._id_keys[-1]] = rid
        inserts.records.append(record)
        inserts.unsaved.append(new.line or record)
        inserts.applied.append((c, record, None))
        inserts.size += len(new.raw)

    @pausable
    def _note_keys(self, rid: int, old: Document | None, new: Document | None) -> None:
        """Compute the index changes, leaving it to the ordinary path to choose among errors."""
        c = self.collection
        for at, changes in enumerate(self._indexes):
            try:
                changes.note(rid, old, new)
            except MongoError as error:
                is_id_taken = old is None and new is not None and c.key_of(new, rid) in c.ids
                has_rival = is_id_taken or any(e.rejects_duplicates for e in self._known[:at])
                may_be_accepted = not changes.index.ready or type(error) is RestrictionError
                if (has_rival or may_be_accepted) and not is_interruption(error):
                    raise NotPlannableError from error
                raise

    @pausable
    def finish(self) -> None:
        for changes in self._indexes:
            changes.finish()
        index = self.collection.id_index
        if index is not None and index.needs_updates:
            changes = _IndexChanges(index)
            for step in paced(self._steps):
                if not isinstance(step, Record):
                    changes.note_ids(*((step, -1) if isinstance(step, dict) else (step.ids, 1)))
            changes.finish()
            self._id_changes = changes

    @property
    def is_current(self) -> bool:
        return self.collection.secondary is self._known and not self.collection.dropped

    def unique_keys(self) -> list[tuple[str, bytes]]:
        """Return the unique keys that the changes take, in the form of write intents."""
        keys = list(zip(repeat("_id_"), self._id_keys))
        for changes in self._indexes:
            keys += zip(repeat(changes.index.name), changes.unique_keys())
        return keys

    @pausable
    def _duplicate(self) -> tuple[Index, bytes | None] | None:
        """Return the first index in which a new unique key is taken, and a secondary one's key."""
        c = self.collection
        if not c.ids.keys().isdisjoint(self._id_keys):
            return c.indexes["_id_"], None
        for changes in self._indexes:
            if (key := changes.duplicate()) is not None:
                return changes.index, key
        return None

    @pausable
    def may_conflict(self) -> bool:
        if self._duplicate() is not None:
            return True
        c = self.collection
        if c.intents is None:
            return False
        # Look up the members of the smaller set in the larger one.
        held = c.intents.keys
        if len(held) < sum(changes.unique_count for changes in self._indexes):
            by_name = {changes.index.name: changes for changes in self._indexes}
            is_held = any(("_id_", key) in held for key in self._id_keys) or any(
                name in by_name and by_name[name].adds(key) for name, key in held
            )
        else:
            is_held = not held.keys().isdisjoint(self.unique_keys())
        return is_held or not c.intents.records.keys().isdisjoint(self.rids)

    @pausable
    def check_unique(self, document: Document) -> None:
        """Raise DuplicateKey (11000) if a unique key of the only new document is taken."""
        if (found := self._duplicate()) is not None:
            raise duplicate_key_error(self.collection.ns, found[0], document, found[1])

    def move_to(self, c: Collection) -> None:
        """Direct the changes to another empty collection with the same options and indexes."""
        self.collection, self._known = c, c.secondary
        for changes in self._indexes:
            changes.index = c.indexes[changes.index.name]

    def publish(self, at: int, applied: PlannedEffects) -> None:
        c = self.collection
        applied.index_lists.append((c, c.secondary))
        applied.id_keys += self._step_keys
        applied.entries += [changes.copy() for changes in self._indexes]
        id_index, ids = c.id_index, self._id_changes
        if ids is not None and ids.index is id_index and id_index.needs_updates:
            c.id_index = None  # so that the collection does not maintain it entry by entry
            ids.publish()
        try:
            self._publish_records(at, applied)
        finally:
            c.id_index = id_index
        for changes in self._indexes:
            changes.publish()

    def _publish_records(self, at: int, applied: list[Applied]) -> None:
        c = self.collection
        for step in self._steps:
            if isinstance(step, Record):
                old = c.records[step.rid]
                step.at, step.prev = at, old
                c.replace(step, old, self._lines.get(step))
                applied.append((c, step, old))
            elif isinstance(step, dict):
                applied += zip(repeat(c), repeat(None), c.mark_all_deleted(step, at))
            else:
                for record in step.records:
                    record.at = at
                c.extend(step.ids, step.records, step.unsaved, step.size)
                is_moved = step.applied[0][0] is not c
                applied += zip(repeat(c), step.records, repeat(None)) if is_moved else step.applied


class ChangeSet:
    """A sequence of inserts, updates and deletes. It checks no constraint between documents.

    Adding a change can pause. It raises NotPlannableError, or the MongoError of key generation.
    """

    def __init__(self) -> None:
        self._parts: dict[Collection, CollectionChanges] = {}

    def __iter__(self) -> Iterator[CollectionChanges]:
        return iter(self._parts.values())

    def of(self, c: Collection) -> CollectionChanges:
        """Return the changes to a collection. They depend on its indexes at the first call."""
        if c not in self._parts:
            self._parts[c] = CollectionChanges(c)
        return self._parts[c]

    @pausable
    def add(self, c: Collection, rid: int, old: Document | None, new: Version | None) -> None:
        """Add a change. `old` is None for an insert, and `new` is None for a delete."""
        self.of(c).add(rid, old, new)
        pace(10)

    @pausable
    def finish(self) -> None:
        """Sort the index entries, after the last change has been added."""
        for part in self:
            part.finish()

    @property
    def is_current(self) -> bool:
        """Whether the collections still have the indexes for which the changes were computed."""
        return all(part.is_current for part in self)

    @pausable
    def may_conflict(self) -> bool:
        """Return whether a new `_id` or unique key is taken, or a transaction holds an intent.

        Only a call without pauses is conclusive. An earlier call with pauses makes it cheap.
        """
        return any(part.may_conflict() for part in self)

    def adopt(self, by_uuid: Mapping[bytes, Collection]) -> None:
        """Replace the private collections of a transaction with those that its commit created."""
        for part in self:
            c = by_uuid[bytes(part.collection.uuid)]
            if c is not part.collection:
                part.move_to(c)

    def publish(self, at: int) -> list[Applied]:
        """Apply the changes, once, with timestamp `at`. The set must be finished and current."""
        applied = PlannedEffects()
        with collector.paused():  # one collection afterward is faster than many meanwhile
            for part in self:
                part.publish(at, applied)
        return applied
