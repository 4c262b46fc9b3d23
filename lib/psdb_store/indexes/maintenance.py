"""Index maintenance for writes. All keys are computed and checked before any index changes."""

from __future__ import annotations

from psdb_base.errors import MongoError
from psdb_base.values import Document
from psdb_store.indexes.arrays import refusal
from psdb_store.indexes.builds import keys_or_none, lenient_keys
from psdb_store.indexes.index import Index, duplicate_key_error
from psdb_store.indexes.keys import MultikeyPaths
from psdb_store.records.collection import Collection


def plan_keys(
    c: Collection, doc: Document, rid: int
) -> list[tuple[Index, list[bytes], MultikeyPaths | None]]:
    """Compute a new document's keys for every secondary index and check the constraints."""
    planned = []
    for index in c.secondary:
        if not index.ready:
            planned.append((index, *lenient_keys(index, doc, rid)))
            continue
        keys, paths = index.keys_and_paths(doc)
        refused = refusal(index, doc, paths)
        if refused is not None:
            raise refused
        if index.unique or index.prepare_unique:
            taken = index.conflict(keys, rid)
            if taken is not None:
                raise duplicate_key_error(c.ns, index, doc, taken)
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
            keys, paths = lenient_keys(index, doc, rid)
        elif index.is_untouched(old_doc, doc):
            continue
        else:
            old_keys, old_paths = index.keys_and_paths(old_doc)
            keys, paths = index.keys_and_paths(doc)
            refused = refusal(index, doc, paths)
            if refused is not None and refusal(index, old_doc, old_paths) is None:
                raise refused
        if keys == old_keys:
            continue
        before, now = frozenset(old_keys), frozenset(keys)
        added = [one for one in keys if one not in before]
        if index.ready and (index.unique or index.prepare_unique):
            taken = index.conflict(added, rid)
            if taken is not None:
                raise duplicate_key_error(c.ns, index, doc, taken)
        planned.append((index, [one for one in old_keys if one not in now], added, paths))
    return planned


def enter_all(indexes: list[Index], rids: list[int], docs: list[Document]) -> bool:
    """Index a batch of new documents. Return False, changing nothing, if any is rejected."""
    try:
        planned = [(index, *index.entries_of(docs, rids)) for index in indexes]
    except MongoError:
        return False
    for index, entries, _ in planned:
        if index.unique or index.prepare_unique:
            keys = [entry[:-8] for entry in entries]
            if len(set(keys)) < len(keys) or index.conflict(keys, 0) is not None:
                return False
    for index, entries, arrays in planned:
        for paths in arrays:
            index.note_paths(paths)
        index.add_all(entries)
    return True
