"""Online index builds: scan a collection in batches while writes continue.

The index is listed in `Collection.building`, so every write maintains it. The builder collects the
entries of all records, then inserts them in key order, skipping those that writes have removed
meanwhile. Insertion is idempotent. Violations, such as duplicate keys and parallel arrays, are only
recorded during the build and rechecked at the end, because later writes may resolve them.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from itertools import islice
from typing import Final, TypeAlias

from psdb_base.documents.values import Document
from psdb_base.errors import Code, MongoError
from psdb_base.limits import YIELD_DOCUMENTS
from psdb_base.scheduling.pausing import (
    LONG_SCAN_BYTES,
    LargeDocuments,
    chunks,
    hosted_for_all,
    paced,
    pausable,
    yield_point,
)
from psdb_store.indexes.btree import BTree, SortedRuns
from psdb_store.indexes.index import Index, duplicate_key_error
from psdb_store.indexes.maintenance import checked_keys
from psdb_store.records.collection import Collection
from psdb_store.records.record import Record, peek_all, pieces_of

_YIELDS_PER_BATCH: Final = 16
"""The number of yields to the event loop per batch.

A concurrent write needs several loop iterations, and generating keys (words, array elements, paths)
costs more than scanning a document.
"""
_QUIET_BATCHES: Final = 3
"""After this many batches without any write, an ordinary index is built in larger steps."""
Progress: TypeAlias = Callable[[int, int], None] | None
"""Called with (records done, total). An exception that it raises aborts the build."""


async def build(
    c: Collection,
    indexes: list[Index],
    slice_documents: int,
    log_end: Callable[[], int],
    progress: Progress = None,
) -> None:
    """Fill indexes from one scan of a collection, yielding regularly to concurrent writes.

    `log_end` returns the index of the last log entry, which shows whether there are such writes.
    """

    async def end_step() -> None:
        if progress is not None:
            progress(done, max(done, c.count))
        await yield_point()
        check_not_aborted(c, indexes)

    for index in indexes:
        index.ready = False
        index.conflicts, index.skipped, index.removed = {}, {}, set()
        c.building[index.name] = index
    c.index_list_changed()
    runs, done = [SortedRuns() for _ in indexes], 0
    quiet, last_write = 0, log_end()
    are_ordinary = all(index.is_ordinary for index in indexes)
    step = max(1, slice_documents // _YIELDS_PER_BATCH)
    for records in c.batches(slice_documents):
        quiet, last_write = quiet + 1 if log_end() == last_write else 0, log_end()
        steps = (records[start : start + step] for start in range(0, len(records), step))
        for batch in pieces_of(records) if quiet > _QUIET_BATCHES and are_ordinary else steps:
            await hosted_for_all(_collect(runs, indexes, c, batch))
            done += len(batch)
            await end_step()
    for index, collected in zip(indexes, runs, strict=True):
        await _insert_collected(index, collected, slice_documents, end_step)


async def _insert_collected(
    index: Index, runs: SortedRuns, slice_documents: int, end_step: Callable[[], Awaitable[None]]
) -> None:
    """Insert the collected entries, and leave only real duplicates in `index.conflicts`."""
    removed, conflicts = index.removed, index.conflicts
    assert conflicts is not None
    for entries in runs.drain(slice_documents):
        index.add_all([entry for entry in entries if entry not in removed] if removed else entries)
        if index.unique:
            _record_conflicts(index, entries)
        await end_step()
    index.removed = None
    suspects = iter(list(conflicts))  # a large write records all of its keys unchecked
    while (keys := list(islice(suspects, slice_documents))) or index.is_merging:
        for key in keys:
            if len(index.scan(key, key, limit=2)) < 2:
                del conflicts[key]
        await end_step()


def check_not_aborted(c: Collection, indexes: list[Index]) -> None:
    """Raise IndexBuildAborted (276) if the collection or one of the indexes has been dropped."""
    for index in indexes:
        if c.dropped:
            raise _aborted(index, "collection dropped")
        if index.stopped is not None:
            raise index.stopped.copy()


async def stop(index: Index) -> None:
    """Abort a build because its index is being dropped, and wait until it has stopped."""
    index.stopped = _aborted(index, "collection dropIndexes command")
    await index.finished


def _aborted(index: Index, reason: str) -> MongoError:
    return MongoError(Code.INDEX_BUILD_ABORTED, f"Index build aborted: '{index.name}': {reason}")


@pausable
async def _collect(
    runs: list[SortedRuns], indexes: list[Index], c: Collection, records: list[Record]
) -> None:
    """Add the entries of the current versions of these records to the runs of each index.

    `index.removed` notes the entries that go stale in a pause.
    """
    latest = list(filter(None, map(c.records.get, [record.rid for record in records])))
    targets = list(zip(indexes, runs, strict=True))
    if _has_long_documents(latest):
        for record in latest:
            doc = record.peek()
            for index, collected in targets:
                _extend(collected, _entries_of(index, doc, record.rid))
        return
    docs, rids = peek_all(latest, _key_fields(indexes)), [record.rid for record in latest]
    for index, collected in targets:
        _extend(collected, _entries_of_all(index, docs, rids))


@pausable
def _extend(runs: SortedRuns, entries: list[bytes]) -> None:
    for chunk in chunks(entries):
        runs.extend(chunk)


def _key_fields(indexes: list[Index]) -> list[str] | None:
    """Return the top-level fields that some indexes need, or None for whole documents."""
    if not all(index.is_ordinary for index in indexes):
        return None
    return [name for index in indexes for name in index.key_fields or ()]


@pausable
def _entries_of_all(index: Index, docs: list[Document], rids: list[int]) -> list[bytes]:
    """Compute the entries of some documents, deferring any violation."""
    batch = index.batch_entries(docs, rids)
    if batch is None:
        pairs = zip(docs, rids, strict=True)
        return [entry for doc, rid in pairs for entry in _entries_of(index, doc, rid)]
    for paths in batch[1]:
        index.note_paths(paths)
    return batch[0]


def _has_long_documents(records: list[Record]) -> bool:
    """Return whether records must avoid the batch path, which has no pause points."""
    return LargeDocuments.seen and any(len(record.raw) >= LONG_SCAN_BYTES for record in records)


@pausable
def _entries_of(index: Index, doc: Document, rid: int) -> list[bytes]:
    try:
        keys, paths = checked_keys(index, doc)
    except MongoError:
        assert index.skipped is not None
        index.skipped[rid] = None
        return []
    index.note_paths(paths)
    suffix = rid.to_bytes(8, "big")
    return [key + suffix for key in paced(keys)]


def _record_conflicts(index: Index, entries: list[bytes]) -> None:
    """Record the duplicate keys among sorted entries that were just inserted."""
    assert index.conflicts is not None
    # Skip keys already known to be duplicates: they may have any number of entries.
    unchecked = [entry for entry in entries if entry[:-8] not in index.conflicts]
    if unchecked:
        index.conflicts.update(dict.fromkeys(index.duplicate_keys(unchecked[0], unchecked[-1])))


def check_finished(c: Collection, index: Index) -> None:
    """Recheck the deferred violations. The caller has exclusive access to the collection.

    Raises DuplicateKey (11000), CannotIndexParallelArrays (171) or another key generation error.
    """
    for rid in index.skipped or ():
        record = c.records.get(rid)
        if record is not None:
            keys, paths = checked_keys(index, record.document())
            index.note_paths(paths)
            index.add(keys, rid)
    for key in index.conflicts or ():
        held = index.scan(key, key, limit=2)
        if len(held) > 1:
            raise duplicate_key_error(c.ns, index, c.records[held[1][1]].document())
    index.conflicts = index.skipped = None


def abandon(c: Collection, index: Index) -> None:
    """Remove an index from the builds in progress, whether or not it was completed."""
    if c.building.get(index.name) is index:
        del c.building[index.name]
        c.index_list_changed()
    index.finished.open()


def index_entries(c: Collection, index: Index) -> list[bytes]:
    """Compute an index's entries for the whole collection without yielding."""
    return [
        entry for records in c.batches(YIELD_DOCUMENTS) for entry in record_entries(index, records)
    ]


async def scanned_tree(c: Collection, index: Index, slice_documents: int) -> BTree:
    """Compute an index's entries in slices. The collection must not change meanwhile."""

    @pausable
    async def collect(records: list[Record]) -> None:
        _extend(runs, record_entries(index, records))

    runs, tree = SortedRuns(), BTree([])
    for records in c.batches(slice_documents):
        await hosted_for_all(collect(records))
        await yield_point()
    for entries in runs.drain(slice_documents):
        tree.merge(entries)
        await yield_point()
    return tree


@pausable
def record_entries(index: Index, records: list[Record]) -> list[bytes]:
    """Compute the entries of some records and update the index's multikey paths."""
    if _has_long_documents(records):
        found: list[bytes] = []
        for record in records:
            keys, paths = index.keys_and_paths(record.peek())
            index.note_paths(paths)
            suffix = record.rid.to_bytes(8, "big")
            found += [key + suffix for key in paced(keys)]
        return found
    rids = [record.rid for record in records]
    docs = peek_all(records, _key_fields([index]))
    entries, arrays = index.entries_of(docs, rids)
    for paths in arrays:
        index.note_paths(paths)
    return entries


def check_index(c: Collection, index: Index) -> list[str]:
    """Validate an index against the records; return a message for each kind of mismatch."""
    expected: dict[bytes, None] = {}
    for records in c.batches(YIELD_DOCUMENTS):
        for record in records:
            suffix = record.rid.to_bytes(8, "big")
            for key in index.keys_of(record.peek()):
                expected[key + suffix] = None
    found = dict.fromkeys(index.entries())
    missing = sum(1 for entry in expected if entry not in found)
    extra = sum(1 for entry in found if entry not in expected)
    problems = []
    if missing:
        problems.append(f"{missing} entries missing in index {index.name}")
    if extra:
        problems.append(f"{extra} extra entries in index {index.name}")
    return problems
