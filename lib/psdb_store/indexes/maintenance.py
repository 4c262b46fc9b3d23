"""Index maintenance for writes. All keys are computed and checked before any index changes."""

from __future__ import annotations

from psdb_base.documents.values import Document
from psdb_base.errors import MongoError
from psdb_store.indexes.builds import keys_during_build, keys_or_none
from psdb_store.indexes.index import Index, duplicate_key_error
from psdb_store.indexes.keys import MultikeyPaths
from psdb_store.indexes.restrictions import restriction_error
from psdb_store.records.collection import Collection


def plan_keys(
    c: Collection, doc: Document, rid: int
) -> list[tuple[Index, list[bytes], MultikeyPaths | None]]:
    """Compute a new document's keys for every secondary index and check the constraints."""
    planned = []
    for index in c.secondary:
        if not index.ready:
            planned.append((index, *keys_during_build(index, doc, rid)))
            continue
        keys, paths = index.keys_and_paths(doc)
        error = restriction_error(index, doc, paths)
        if error is not None:
            raise error
        if index.unique or index.prepare_unique:
            duplicate = index.conflict(keys, rid)
            if duplicate is not None:
                raise duplicate_key_error(c.ns, index, doc, duplicate)
        planned.append((index, keys, paths))
    return planned


def plan_change(
    c: Collection, old_doc: Document, doc: Document, rid: int
) -> list[tuple[Index, list[bytes], list[bytes], MultikeyPaths | None]]:
    """Compute the keys that an update removes from and adds to each secondary index."""
    planned = []
    for index in c.secondary:
        if not index.ready:
            old_keys = keys_or_none(index, old_doc)
            keys, paths = keys_during_build(index, doc, rid)
        elif index.has_same_keys(old_doc, doc):
            continue
        else:
            old_keys, old_paths = index.keys_and_paths(old_doc)
            keys, paths = index.keys_and_paths(doc)
            error = restriction_error(index, doc, paths)
            if error is not None and restriction_error(index, old_doc, old_paths) is None:
                raise error
        if keys == old_keys and paths is None:
            continue
        before, after = frozenset(old_keys), frozenset(keys)
        added = [key for key in keys if key not in before]
        if index.ready and (index.unique or index.prepare_unique):
            duplicate = index.conflict(added, rid)
            if duplicate is not None:
                raise duplicate_key_error(c.ns, index, doc, duplicate)
        planned.append((index, [key for key in old_keys if key not in after], added, paths))
    return planned


def index_batch(indexes: list[Index], rids: list[int], docs: list[Document]) -> bool:
    """Index a batch of new documents. Return False, changing nothing, if any is rejected."""
    try:
        planned = [(index, *index.entries_of(docs, rids)) for index in indexes]
    except MongoError:
        return False
    if not all(_stays_unique(index, entries) for index, entries, _ in planned):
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
    if not (index.unique or index.prepare_unique):
        return True
    keys = [entry[:-8] for entry in added]
    return len(set(keys)) == len(keys) and index.conflict(keys, 0) is None
