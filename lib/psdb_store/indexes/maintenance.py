"""Index maintenance: the stage that plans a write. It checks all keys before any index changes.

A document's errors have one order: its `_id` is taken, then for each index in turn it has no valid
keys or a key is taken, and last a transaction holds a write intent on one of its keys.
"""

from __future__ import annotations

from typing import TypeAlias

from psdb_base.documents.values import Document
from psdb_base.errors import MongoError, is_interruption
from psdb_base.scheduling.pausing import pausable
from psdb_store.indexes.index import Index, duplicate_key_error
from psdb_store.indexes.keys import MultikeyPaths
from psdb_store.indexes.restrictions import restriction_error
from psdb_store.records.collection import Collection

KeyChange: TypeAlias = tuple[Index, list[bytes], list[bytes], MultikeyPaths | None]
"""An index, the keys that a write removes from it and adds to it, and the new multikey paths."""


class RestrictionError(MongoError):
    """An index could hold a document, but rejects it; see `restrictions`."""


def plan_write(
    c: Collection, rid: int, old: Document | None, doc: Document, id_key: bytes = b"", by: str = ""
) -> list[KeyChange]:
    """Check an update, or an insert with its `id_key`, and return its secondary index changes."""
    intents = c.intents
    if old is None and id_key in c.ids:
        raise duplicate_key_error(c.ns, c.indexes["_id_"], doc)
    if intents is not None and old is None:
        intents.check_keys(c.indexes["_id_"], (id_key,), by)
    elif intents is not None:
        intents.check_record(rid, by)
    planned: list[KeyChange] = []
    for index in c.secondary:
        if not index.ready:
            added, paths = keys_during_build(index, doc, rid)
        elif old is not None and index.has_same_keys(old, doc):
            continue
        else:
            added, paths = checked_keys(index, doc, old)
        removed = [] if old is None else keys_or_none(index, old)
        if removed:
            kept = set(removed).intersection(added)
            removed = [key for key in removed if key not in kept]
            added = [key for key in added if key not in kept]
        if index.ready and index.rejects_duplicates:
            if (duplicate := index.conflict(added, rid)) is not None:
                raise duplicate_key_error(c.ns, index, doc, duplicate)
        planned.append((index, removed, added, paths))
    if intents is not None:
        for index, _, added, _ in planned:
            intents.check_keys(index, added, by)
    return planned


def may_meet_intents(c: Collection, rids: list[int], indexes: list[Index]) -> bool:
    """Return whether a batch that changes some records and indexes might meet a write intent."""
    if (intents := c.intents) is None:
        return False
    adds_unique_keys = any(index.rejects_duplicates for index in indexes)
    return (adds_unique_keys and bool(intents.keys)) or not intents.records.keys().isdisjoint(rids)


def change_keys(planned: list[KeyChange], rid: int) -> None:
    """Apply a result of `plan_write`."""
    for index, removed, added, paths in planned:
        index.note_paths(paths)
        if removed:
            index.discard(removed, rid)
        if added:
            index.add(added, rid)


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
    raise RestrictionError(error.code, error.message)


def keys_during_build(
    index: Index, doc: Document, rid: int
) -> tuple[list[bytes], MultikeyPaths | None]:
    """Return the keys for an index being built, deferring any violation to the end of the build."""
    try:
        keys, paths = checked_keys(index, doc)
    except MongoError as error:
        if is_interruption(error):
            raise
        if index.skipped is not None:
            index.skipped[rid] = None
        return [], None
    if index.conflicts is not None and index.unique:
        index.conflicts.update(dict.fromkeys(index.conflicts_of(keys, rid)))
    return keys, paths


@pausable
def keys_or_none(index: Index, doc: Document) -> list[bytes]:
    """Return a document's keys; none if the index is being built and cannot index it."""
    try:
        return index.keys_of(doc)
    except MongoError as error:
        if index.ready or is_interruption(error):
            raise
        return []


def index_batch(indexes: list[Index], rids: list[int], docs: list[Document]) -> bool:
    """Index a batch of new documents. Return False, changing nothing, if any is rejected."""
    try:
        planned = [(index, *index.entries_of(docs, rids)) for index in indexes]
    except MongoError:
        return False
    if not all(_stays_unique(index, entries) for index, entries, _ in planned):
        return False
    # The restriction of a wildcard index depends only on the multikey paths.
    planned = [(index, entries, list(dict.fromkeys(arrays))) for index, entries, arrays in planned]
    if any(restriction_error(index, {}, paths) for index, _, arrays in planned for paths in arrays):
        return False
    for index, entries, arrays in planned:
        for paths in arrays:
            index.note_paths(paths)
        index.add_all(entries)
    return True


def reindex_batch(
    indexes: list[Index], rids: list[int], old_docs: list[Document], docs: list[Document]
) -> bool:
    """Update the entries of a batch of changed documents, which have distinct record ids.

    Return False, changing nothing, if any is rejected. A unique key that moves from one document to
    another counts as rejected, because the outcome then depends on their order.
    """
    planned = []
    for index in indexes:
        try:
            old = dict.fromkeys(index.entries_of(old_docs, rids)[0])
            entries, arrays = index.entries_of(docs, rids)
        except MongoError:
            return False
        new = dict.fromkeys(entries)
        added = [entry for entry in new if entry not in old]
        if not _stays_unique(index, added):
            return False
        planned.append((index, [entry for entry in old if entry not in new], added, arrays))
    for index, removed, added, arrays in planned:
        for paths in arrays:
            index.note_paths(paths)
        index.discard_all(removed)
        index.add_all(added)
    return True


def _stays_unique(index: Index, added: list[bytes]) -> bool:
    """Return whether an index that requires unique keys would still have them with new entries."""
    if not index.rejects_duplicates:
        return True
    keys = [entry[:-8] for entry in added]
    return len(set(keys)) == len(keys) and index.conflict(keys, 0) is None
