"""Index maintenance: the entries that writes remove from an index and add to it."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, Final

from psdb_base.documents.values import Document
from psdb_base.errors import MongoError, is_interruption
from psdb_base.scheduling.paced_sort import paced_sorted
from psdb_base.scheduling.pausing import chunks, paced, pausable
from psdb_store.indexes.btree import BTree
from psdb_store.indexes.index import Index
from psdb_store.indexes.keys import MultikeyPaths
from psdb_store.indexes.restrictions import restriction_error

_FEW_KEYS: Final = 32
"""So many keys are not worth counting as steps."""
_NO_ENTRIES: Final[tuple[list[bytes], list[MultikeyPaths]]] = [], []


class IndexChange:
    """The net change to the entries of one index. Only `publish` modifies the index.

    Attributes:
        removed, added: The entries, as the keys of dictionaries, or as trees after `sort`.
        passed: The entries that were added, and removed again by a later write.
    """

    # Most changes never set these.
    passed: Any = ()
    _paths: Any = ()
    _skipped: tuple[int, ...] = ()
    _checked: tuple[list[bytes], int] | None = None  # a prefix of `index.recent`

    def __init__(self, index: Index) -> None:
        self.index = index
        self.removed: Any = {}
        self.added: Any = {}

    @pausable
    def note_versions(
        self, rids: list[int], old_docs: list[Document], docs: list[Document], is_new: bool
    ) -> None:
        """Note that distinct records change from some versions to others. Either list may be empty.

        Raises the errors of key generation, and those of `checked_keys` if the write `is_new`.
        """
        index = self.index
        if len(rids) > 1 and index.ready and self._note_batch(rids, old_docs, docs):
            return
        for at, rid in enumerate(rids):
            old = old_docs[at] if old_docs else None
            doc = docs[at] if docs else None
            if not index.ready:
                old_keys, (keys, paths) = self._keys_during_build(rid, old, doc)
            else:
                old_keys = () if old is None else index.keys_and_paths(old)[0]
                if doc is None:
                    keys, paths = (), None
                else:
                    keys, paths = (
                        checked_keys(index, doc, old) if is_new else index.keys_and_paths(doc)
                    )
            if paths is not None:
                self._note_paths((paths,))
            self.note(old_keys, keys, rid.to_bytes(8, "big"))

    @pausable
    def _note_batch(self, rids: list[int], old_docs: list[Document], docs: list[Document]) -> bool:
        """Note the versions with one pass for each indexed field, if that is possible."""
        old = self.index.batch_entries(old_docs, rids) if old_docs else _NO_ENTRIES
        new = self.index.batch_entries(docs, rids) if docs and old else _NO_ENTRIES
        if old is None or new is None:
            return False
        self._note_paths(new[1])
        if (old[0] and new[0]) or self.removed or self.added:
            self.note(old[0], new[0])
        else:  # nothing can cancel out
            self.removed, self.added = dict.fromkeys(old[0]), dict.fromkeys(new[0])
        return True

    @pausable
    def note(self, old: Sequence[bytes], new: Sequence[bytes], suffix: bytes = b"") -> None:
        """Note that entries are removed, and then others added. Opposite changes cancel out."""
        removed, added = self.removed, self.added
        for key in old if len(old) <= _FEW_KEYS else paced(old):
            if added.pop(entry := key + suffix, True):
                removed[entry] = None
            else:
                self.passed = self.passed or []
                self.passed.append(entry)
        for key in new if len(new) <= _FEW_KEYS else paced(new):
            if removed.pop(entry := key + suffix, True):
                added[entry] = None

    def _note_paths(self, found: Sequence[MultikeyPaths]) -> None:
        self._paths = self._paths or {}
        self._paths.update(dict.fromkeys(found))

    @pausable
    def _keys_during_build(
        self, rid: int, old: Document | None, doc: Document | None
    ) -> tuple[Sequence[bytes], tuple[Sequence[bytes], MultikeyPaths | None]]:
        """Return the keys of both versions, deferring any violation to the end of the build."""
        old_keys: Sequence[bytes] = ()
        try:
            old_keys = () if old is None else self.index.keys_of(old)
        except MongoError as error:  # the build has skipped that version
            if is_interruption(error):
                raise
        try:
            return old_keys, ((), None) if doc is None else checked_keys(self.index, doc)
        except MongoError as error:
            if is_interruption(error):
                raise
            self._skipped += (rid,)
            return old_keys, ((), None)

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
        if self._skipped and index.skipped is not None:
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
def checked_keys(
    index: Index, doc: Document, old: Document | None = None
) -> tuple[list[bytes], MultikeyPaths | None]:
    """Return a document's keys and multikey paths. Raises if the index rejects it.

    A document that an earlier version stored in violation of a restriction may still be updated.
    """
    keys, paths = index.keys_and_paths(doc, is_new=True)
    error = restriction_error(index, doc, paths)
    if error is None or (old and restriction_error(index, old, index.keys_and_paths(old)[1])):
        return keys, paths
    raise MongoError(error.code, error.message)
