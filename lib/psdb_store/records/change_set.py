"""Changes to records and indexes that are computed in slices, and then published at once.

A write must become visible in one iteration of the event loop. Most of its cost, however, lies in
pure computations such as generating and sorting index keys. A `ChangeSet` does those beforehand,
with pause points, so that publishing only updates dictionaries and merges sorted entries.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import NamedTuple

from psdb_base.paced_sort import paced_sorted
from psdb_base.pausing import pace, paced, pausable
from psdb_base.values import Document
from psdb_store.indexes.builds import keys_or_none
from psdb_store.indexes.index import Index
from psdb_store.indexes.keys import MultikeyPaths
from psdb_store.indexes.restrictions import restriction_error
from psdb_store.records.collection import Collection
from psdb_store.records.mvcc import Applied
from psdb_store.records.record import NOT_PLAIN, Record


class NotPlannableError(Exception):
    """The changes need the ordinary write path. Nothing has been changed."""


class Version(NamedTuple):
    """A new version of a document. `line` is its JSON, if that is known."""

    raw: bytes
    document: Document
    is_plain: bool
    line: bytes | None = None


class _IndexChanges:
    """The net change to the entries of one index."""

    def __init__(self, index: Index) -> None:
        self.index = index
        self.counts: dict[bytes, int] = {}
        self.paths: dict[MultikeyPaths, None] = {}
        self.removed: list[bytes] = []
        self.added: list[bytes] = []

    @pausable
    def note(self, rid: int, old: Document | None, new: Document | None) -> None:
        index, counts, suffix = self.index, self.counts, rid.to_bytes(8, "big")
        if old is not None and new is not None and index.has_same_keys(old, new):
            return
        for key in paced(() if old is None else keys_or_none(index, old)):
            counts[key + suffix] = counts.get(key + suffix, 0) - 1
        if new is not None:
            keys, paths = index.keys_and_paths(new)
            if restriction_error(index, new, paths) is not None:
                raise NotPlannableError
            if paths is not None:
                self.paths[paths] = None
            for key in paced(keys):
                counts[key + suffix] = counts.get(key + suffix, 0) + 1

    @pausable
    def finish(self) -> None:
        counts, self.counts = self.counts, {}
        self.removed = paced_sorted([entry for entry, count in paced(counts.items()) if count < 0])
        self.added = paced_sorted([entry for entry, count in paced(counts.items()) if count > 0])


class ChangeSet:
    """A sequence of inserts, updates and deletes. It checks no constraint between documents.

    Adding a change can pause. It raises NotPlannableError, or the MongoError of key generation.
    """

    def __init__(self) -> None:
        self._indexes: dict[Collection, tuple[list[Index], list[_IndexChanges]]] = {}
        self._changes: list[tuple[Collection, int, bytes | None, bytes | None, object, object]] = []

    @pausable
    def add(self, c: Collection, rid: int, old: Document | None, new: Version | None) -> None:
        """Add a change. `old` is None for an insert, and `new` is None for a delete."""
        pace(10)
        if c not in self._indexes:
            if c.building or c.is_capped:
                raise NotPlannableError
            self._indexes[c] = c.secondary, list(map(_IndexChanges, c.secondary))
        document = None if new is None else new.document
        for changes in self._indexes[c][1]:
            changes.note(rid, old, document)
        if new is None:
            assert old is not None
            self._changes.append((c, rid, c.key_of(old, rid), None, None, None))
        else:
            id_key = c.key_of(new.document, rid) if old is None else None
            cached = None if new.is_plain else NOT_PLAIN
            self._changes.append((c, rid, id_key, new.raw, cached, new.line))

    @pausable
    def finish(self) -> None:
        """Sort the index entries, after the last change has been added."""
        for changes in list(self._all_indexes()):
            changes.finish()

    @property
    def is_current(self) -> bool:
        """Whether the collections still have the indexes for which the changes were computed."""
        return all(
            c.secondary is known and not c.dropped for c, (known, _) in self._indexes.items()
        )

    @property
    def may_conflict(self) -> bool:
        """Whether a new `_id` or unique key is taken, or a transaction holds a write intent."""
        for c, rid, id_key, raw, _, _ in self._changes:
            if raw is not None and id_key in c.ids:
                return True
            held = c.intents
            if held is not None and (rid in held.records or ("_id_", id_key) in held.keys):
                return True
        for c, (_, all_changes) in self._indexes.items():
            for changes in all_changes:
                index = changes.index
                if index.unique or index.prepare_unique:
                    keys = [entry[:-8] for entry in changes.added]
                    if index.conflict(keys, 0) is not None:
                        return True
                    if c.intents and any((index.name, key) in c.intents.keys for key in keys):
                        return True
        return False

    def publish(self, at: int) -> list[Applied]:
        """Apply the changes with timestamp `at`. The set must be finished and current."""
        applied: list[Applied] = []
        for c, rid, id_key, raw, cached, line in self._changes:
            if id_key is None:
                assert raw is not None
                old = c.records[rid]
                new = Record(rid, raw, at, old, cached)
                c.replace(new, old)
                applied.append((c, new, old))
            elif raw is None:
                old = c.records[rid]
                c.mark_deleted(old, id_key, at)
                applied.append((c, None, old))
            else:
                new = Record(rid, raw, at, None, cached)
                c.put(new, id_key, line or new)  # type: ignore[arg-type]
                applied.append((c, new, None))
        for changes in self._all_indexes():
            for paths in changes.paths:
                changes.index.note_paths(paths)
            changes.index.discard_all(changes.removed)
            changes.index.add_all(changes.added)
        return applied

    def _all_indexes(self) -> Iterator[_IndexChanges]:
        return (changes for _, all_changes in self._indexes.values() for changes in all_changes)
