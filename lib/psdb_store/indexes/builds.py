"""Building an index over a live collection: slices of records while writes go on.

The index under construction stands among the collection's `building` ones, so every write keeps
it up. The builder gathers the entries of all records in slices, and then adds them in their order,
but for those that a write has taken out meanwhile; entering is idempotent. What the index cannot
take yet (a duplicate, parallel arrays) is only noted: it may be gone by the end, when it is looked
at again.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import Final, TypeAlias

from psdb_base.errors import Code, MongoError
from psdb_base.limits import YIELD_DOCUMENTS
from psdb_base.values import Document
from psdb_store.indexes.arrays import refusal
from psdb_store.indexes.entries import Runs
from psdb_store.indexes.index import Index, duplicate_key_error
from psdb_store.indexes.keys import MultikeyPaths
from psdb_store.records.collection import Collection
from psdb_store.records.record import Record

_TURNS: Final = 16
"""Turns of the loop within one slice. A write takes several turns, and keys of a document (words,
array elements, paths) cost more than a look at it."""
Progress: TypeAlias = Callable[[int, int], None] | None
"""Told how many records of how many were looked at; what it raises ends the build."""


async def build(
    c: Collection, index: Index, slice_documents: int, progress: Progress = None
) -> None:
    """Fill an index from a collection's records; entries and writes mix freely."""
    index.ready = False
    index.conflicts, index.skipped = {}, {}
    c.building[index.name] = index
    c.index_list_changed()
    index.removed = removed = set[bytes]()
    runs, done = Runs(), 0
    step = max(1, slice_documents // _TURNS)
    for records in c.batches(slice_documents):
        for start in range(0, len(records), step):
            some = records[start : start + step]
            runs.extend(_latest_entries(index, c, some))
            done += len(some)
            if progress is not None:
                progress(done, max(done, c.count))
            await asyncio.sleep(0)
            check_wanted(c, index)
    for entries in runs.drain(slice_documents):
        index.add_all([entry for entry in entries if entry not in removed] if removed else entries)
        if index.unique:
            _note_conflicts(index, entries)
        if progress is not None:
            progress(done, max(done, c.count))
        await asyncio.sleep(0)
        check_wanted(c, index)
    index.removed = None


def check_wanted(c: Collection, index: Index) -> None:
    """Raise 276 when a build has to end: somebody dropped the index or its collection."""
    if c.dropped:
        raise _aborted(index, "collection dropped")
    if index.stopped is not None:
        raise index.stopped.copy()


async def stop(index: Index) -> None:
    """End the build of an index that is dropped meanwhile, and wait until it has ended."""
    index.stopped = _aborted(index, "collection dropIndexes command")
    await index.finished


def _aborted(index: Index, reason: str) -> MongoError:
    return MongoError(Code.INDEX_BUILD_ABORTED, f"Index build aborted: '{index.name}': {reason}")


def _latest_entries(index: Index, c: Collection, records: list[Record]) -> list[bytes]:
    """Compute the entries of records as they are now."""
    latest = list(filter(None, [c.get(record.rid) for record in records]))
    docs, rids = [record.peek() for record in latest], [record.rid for record in latest]
    return index.simple_entries(docs, rids) or [
        entry for doc, rid in zip(docs, rids, strict=True) for entry in _entries_of(index, doc, rid)
    ]


def _entries_of(index: Index, doc: Document, rid: int) -> list[bytes]:
    try:
        keys, paths = _new_keys(index, doc)
    except MongoError:
        assert index.skipped is not None
        index.skipped[rid] = None
        return []
    index.note_paths(paths)
    tail = rid.to_bytes(8, "big")
    return [key + tail for key in keys]


def _note_conflicts(index: Index, entries: list[bytes]) -> None:
    """Note the keys of entries, just added in their order, that several records have."""
    assert index.conflicts is not None
    # A key that is known for it may have any number of records: they are not passed again.
    fresh = [entry for entry in entries if entry[:-8] not in index.conflicts]
    if fresh:
        index.conflicts.update(dict.fromkeys(index.repeated(fresh[0], fresh[-1])))


def _new_keys(index: Index, doc: Document) -> tuple[list[bytes], MultikeyPaths | None]:
    """Return the keys of a document that the index has to take, or raise why it does not."""
    keys, paths = index.keys_and_paths(doc)
    refused = refusal(index, doc, paths)
    if refused is not None:
        raise refused
    return keys, paths


def lenient_keys(index: Index, doc: Document, rid: int) -> tuple[list[bytes], MultikeyPaths | None]:
    """Keys for an index being built: what it cannot take is noted and looked at at its end."""
    try:
        keys, paths = _new_keys(index, doc)
    except MongoError:
        if index.skipped is not None:
            index.skipped[rid] = None
        return [], None
    if index.conflicts is not None and index.unique:
        held = index.conflict(keys, rid)
        if held is not None:
            index.conflicts[held] = None
    return keys, paths


def keys_or_none(index: Index, doc: Document) -> list[bytes]:
    """Keys of a document; none where an index being built could not take it."""
    try:
        return index.keys_of(doc)
    except MongoError:
        if index.ready:
            raise
        return []


def check_finished(c: Collection, index: Index) -> None:
    """Raise what would make the finished index wrong: 11000, 171, 16766.

    The caller has the collection exclusively.
    """
    for rid in index.skipped or ():
        record = c.records.get(rid)
        if record is not None:
            keys, paths = _new_keys(index, record.document())
            index.note_paths(paths)
            index.add(keys, rid)
    for key in index.conflicts or ():
        held = index.scan(key, key, limit=2)
        if len(held) > 1:
            raise duplicate_key_error(c.ns, index, c.records[held[1][1]].document())
    index.conflicts = index.skipped = None


def abandon(c: Collection, index: Index) -> None:
    """Take an index off the list of those under construction, finished or not."""
    if c.building.get(index.name) is index:
        del c.building[index.name]
        c.index_list_changed()
    index.finished.open()


def index_entries(c: Collection, index: Index) -> list[bytes]:
    """Compute an index's entries for all records at once."""
    return [one for records in c.batches(YIELD_DOCUMENTS) for one in record_entries(index, records)]


def record_entries(index: Index, records: list[Record]) -> list[bytes]:
    """Compute the entries of some records, and note where they have arrays."""
    rids = [record.rid for record in records]
    entries, arrays = index.entries_of([record.peek() for record in records], rids)
    for paths in arrays:
        index.note_paths(paths)
    return entries


def check_index(c: Collection, index: Index) -> list[str]:
    """Compare an index with the records; return what differs, empty when nothing does."""
    wanted: dict[bytes, None] = {}
    for records in c.batches(YIELD_DOCUMENTS):
        for record in records:
            tail = record.rid.to_bytes(8, "big")
            for one in index.keys_of(record.peek()):
                wanted[one + tail] = None
    found = dict.fromkeys(index.entries())
    missing = sum(1 for entry in wanted if entry not in found)
    extra = sum(1 for entry in found if entry not in wanted)
    problems = []
    if missing:
        problems.append(f"{missing} entries missing in index {index.name}")
    if extra:
        problems.append(f"{extra} entries too many in index {index.name}")
    return problems
