"""Index maintenance: the entries that writes remove from an index and add to it."""

from __future__ import annotations

from itertools import repeat
from typing import Any

from psdb_base.documents.values import Document
from psdb_base.errors import MongoError, is_interruption
from psdb_base.scheduling.paced_sort import paced_sorted
from psdb_base.scheduling.pausing import CHUNK, chunks, paced, pausable
from psdb_store.indexes.btree import BTree
from psdb_store.indexes.index import Index
from psdb_store.indexes.keys import MultikeyPaths
from psdb_store.indexes.restrictions import restriction_error


class IndexChange:
    """The net change to the entries of one index. Only `publish` modifies the index.

    Attributes:
        removed, added: The entries, as the keys of dictionaries, or as trees after `sort`.
        passed: The entries that were added, and removed again by a later write.
    """

    __slots__ = ("_checked", "_paths", "_skipped", "added", "index", "passed", "removed")

    def __init__(self, index: Index) -> None:
        self.index = index
        self.removed: Any = {}
        self.added: Any = {}
        self.passed: list[bytes] = []
        self._paths: dict[MultikeyPaths, None] = {}
        self._skipped: tuple[int, ...] = ()
        self._checked: tuple[list[bytes], int] | None = None  # a prefix of `index.recent`

    @pausable
    def note_versions(
        self, rids: list[int], old_docs: list[Document], docs: list[Document], *, is_new: bool
    ) -> None:
        """Note that distinct records change from some versions to others. Either list may be empty.

        Raises the errors of key generation, and those of `checked_keys` if the write `is_new`.
        """
        new = self._new_entries(rids, old_docs, docs, is_new=is_new) if docs else []
        if old_docs:
            self.remove(self._old_entries(rids, old_docs))
        if new:
            self.add(new)

    @pausable
    def remove(self, entries: list[bytes]) -> None:
        """Note that entries are removed. That cancels an earlier `add`, and vice versa."""
        if not self.added and len(entries) <= CHUNK:
            self.removed.update(dict.fromkeys(entries))
            return
        for entry in paced(entries):
            if self.added.pop(entry, True):
                self.removed[entry] = None
            else:
                self.passed.append(entry)

    @pausable
    def add(self, entries: list[bytes]) -> None:
        if not self.removed and len(entries) <= CHUNK:
            self.added.update(dict.fromkeys(entries))
            return
        for entry in paced(entries):
            if self.removed.pop(entry, True):
                self.added[entry] = None

    @pausable
    def _old_entries(self, rids: list[int], docs: list[Document]) -> list[bytes]:
        index = self.index
        if len(rids) > 1 and index.ready and (found := index.batch_entries(docs, rids)):
            return found[0]
        entries: list[bytes] = []
        for rid, doc in zip(rids, docs, strict=True):
            try:
                entries += _entries(index.keys_of(doc), rid)
            except MongoError as error:  # a build has skipped this version
                if index.ready or is_interruption(error):
                    raise
        return entries

    @pausable
    def _new_entries(
        self, rids: list[int], old_docs: list[Document], docs: list[Document], *, is_new: bool
    ) -> list[bytes]:
        index = self.index
        if len(rids) > 1 and index.ready and (found := index.batch_entries(docs, rids)):
            self._paths.update(dict.fromkeys(found[1]))
            return found[0]
        entries: list[bytes] = []
        for rid, doc, old in zip(rids, docs, old_docs or repeat(None), strict=False):
            if index.ready:
                keys, paths = checked_keys(index, doc, old) if is_new else index.keys_and_paths(doc)
            else:
                keys, paths = self._keys_during_build(rid, doc)
            if paths is not None:
                self._paths[paths] = None
            entries += _entries(keys, rid)
        return entries

    @pausable
    def _keys_during_build(
        self, rid: int, doc: Document
    ) -> tuple[list[bytes], MultikeyPaths | None]:
        """Return the keys of a document, deferring any violation to the end of the build."""
        try:
            return checked_keys(self.index, doc)
        except MongoError as error:
            if is_interruption(error):
                raise
            self._skipped += (rid,)
            return [], None

    @pausable
    def sort(self) -> None:
        """Turn the entries into trees, which an index adopts without handling each entry."""
        trees = BTree([]), BTree([])
        for tree, entries in zip(trees, (self.removed, self.added), strict=True):
            for chunk in chunks(paced_sorted(entries)):
                tree.merge(chunk)
        self.removed, self.added = trees

    @pausable
    def unique_keys(self) -> list[bytes]:
        """Return the added keys if the index requires them to be unique."""
        return [entry[:-8] for entry in paced(self.added)] if self.index.rejects_duplicates else []

    def adds(self, key: bytes) -> bool:
        """Return whether an entry with this key is added. The entries must be sorted."""
        return bool(self.added.between(key, key + b"\xff"))

    @pausable
    def duplicate(self, *, watches: bool) -> bytes | None:
        """Return the lowest added key that the index already has, or that is added twice.

        After a call that `watches` the index, the next one checks only what others have added.
        """
        index, checked = self.index, self._checked
        if watches:
            recent = index.recent = [] if index.recent is None else index.recent
            self._checked = recent, len(recent)
        if checked is not None and checked[0] is index.recent:
            keys = [entry[:-8] for entry in checked[0][checked[1] :] if self.adds(entry[:-8])]
        else:
            keys = self.unique_keys()
        if len(keys) <= 1:
            return index.conflict(keys, 0)
        keys, previous = paced_sorted(keys), None
        for key in paced(keys, 4):
            if key == previous or index.conflict([key], 0) is not None:
                return key
            previous = key
        return None

    def publish(self) -> None:
        index, removed, added = self.index, self.removed, self.added
        for paths in self._paths:
            index.note_paths(paths)
        if index.skipped is not None:
            index.skipped.update(dict.fromkeys(self._skipped))
        suspects = index.conflicts if index.unique else None  # those of a build
        if type(added) is BTree:
            if suspects is not None:  # too many to look up now, so the build checks them
                suspects.update(dict.fromkeys(self.unique_keys()))
            index.change(removed, added)
            return
        if removed:
            index.discard_all(list(removed))
        if added:
            index.add_all(list(added))
        if suspects is not None:
            suspects.update(dict.fromkeys(index.conflicts_of(added)))


@pausable
def _entries(keys: list[bytes], rid: int) -> list[bytes]:
    suffix = rid.to_bytes(8, "big")
    return [keys[0] + suffix] if len(keys) == 1 else [key + suffix for key in paced(keys)]


@pausable
def checked_keys(
    index: Index, doc: Document, old: Document | None = None
) -> tuple[list[bytes], MultikeyPaths | None]:
    """Return a document's keys and multikey paths. Raises if the index rejects it.

    A document that an earlier version stored in violation of a restriction may still be updated.
    """
    keys, paths = index.keys_and_paths(doc)
    error = restriction_error(index, doc, paths)
    if error is None or (old and restriction_error(index, old, index.keys_and_paths(old)[1])):
        return keys, paths
    raise MongoError(error.code, error.message)
