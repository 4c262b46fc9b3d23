"""Online index builds: scan a collection in batches while writes continue.

The index is listed in `Collection.building`, so every write maintains it. The builder collects the
entries of all records, then inserts them in key order, skipping those that writes have removed
meanwhile. Insertion is idempotent. Violations, such as duplicate keys and parallel arrays, are only
recorded during the build and rechecked at the end, because later writes may resolve them.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterator, Sequence
from itertools import islice
from typing import Final, cast

from psdb_base.documents.values import Document
from psdb_base.encoding.bson_codec import decode_all, decode_all_plain
from psdb_base.errors import Code, MongoError
from psdb_base.scheduling.batching import cache_sized
from psdb_base.scheduling.pausing import (
    BYTES_PER_STEP,
    LONG_SCAN_BYTES,
    LargeDocuments,
    chunks,
    hosted_for_all,
    pace,
    paced,
    pausable,
    yield_point,
)
from psdb_query.bounds.ranges import PREFIX_END
from psdb_store.indexes.btree import EntrySorter
from psdb_store.indexes.index import Index, duplicate_key_error, key_fields_of
from psdb_store.indexes.maintenance import checked_keys
from psdb_store.pages.tables import PagedRecords, TreeIds, id_entries
from psdb_store.records.collection import Collection
from psdb_store.records.field_reader import excerpts_of
from psdb_store.records.record import DOCUMENT_CACHE, peek_all

_EXCERPT_SLICES: Final = 3
"""A batch of a large collection has this many slices, to spread the cost of NumPy calls."""
_KEY_STEPS: Final = 20
"""The steps of computing one document's keys by themselves, apart from its words or arrays."""
_LONG_RECORDS: Final = 16
"""If a paged batch has long documents, this many are read at once. All might exceed the cache."""
_SCAN_SHARE: Final = 0.7
_EXCERPT_DIVISOR: Final = 24
"""A large collection is scanned in larger pieces, because only the indexed fields are decoded."""
type Progress = Callable[[int, int], None] | None
"""Called with (records done, total). An exception that it raises aborts the build."""


async def build(
    c: Collection, indexes: list[Index], slice_documents: int, progress: Progress = None
) -> None:
    """Fill indexes from one scan of a collection, yielding regularly to concurrent writes."""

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
    runs, done = [_new_runs(c) for _ in indexes], 0
    fields = key_fields_of(indexes)
    slices = _EXCERPT_SLICES if fields is not None and _reads_bson(c) else 1
    after, size = None, slice_documents * slices
    try:
        while rids := next(c.rid_slices(after, size), None):
            after = rids[-1]
            for batch in _pieces(c, rids, fields):
                done += await hosted_for_all(_collect(runs, indexes, c, batch))
                await end_step()
        for index, collected in zip(indexes, runs, strict=True):
            await _insert_collected(index, collected, slice_documents, end_step)
    except MongoError:
        check_not_aborted(c, indexes)  # a read of a dropped collection's files has another error
        raise


async def _insert_collected(
    index: Index, runs: EntrySorter, slice_documents: int, end_step: Callable[[], Awaitable[None]]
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
            if len(index.scan(key, key + PREFIX_END, limit=2)) < 2:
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
    await index.finished.wait()


def _aborted(index: Index, reason: str) -> MongoError:
    return MongoError(Code.INDEX_BUILD_ABORTED, f"Index build aborted: '{index.name}': {reason}")


def _new_runs(c: Collection) -> EntrySorter:
    return EntrySorter(None if c.pages is None else c.pages.spill)


def _pieces(c: Collection, rids: Sequence[int], fields: list[str] | None) -> Iterator[list[int]]:
    """Split record ids into pieces that are decoded together, assuming the average size."""
    size = len(rids) * c.data_size_bytes // max(c.count, 1)
    has_excerpts = fields is not None and _reads_bson(c)
    return cache_sized(list(rids), size // _EXCERPT_DIVISOR if has_excerpts else size)


def _reads_bson(c: Collection) -> bool:
    """Return whether few of the documents can be cached, so that a scan has to read their BSON."""
    return c.pages is not None or not DOCUMENT_CACHE.has_room_for(c.data_size_bytes)


@pausable
def _documents(
    c: Collection, rids: Sequence[int], fields: list[str] | None
) -> Iterator[tuple[list[int], list[Document], bool]]:
    """Yield the ids and current documents of the records that exist, with at least `fields`.

    The third value is set for a single document that may be long. It must avoid the batch path,
    which has no pause points.
    """
    if type(c.records) is PagedRecords:
        if c.records.has_blocks:
            read = c.records.raws(found := c.records.existing(rids), {})
            if read and (docs := _short_documents(read[0], fields, is_plain=not read[1])):
                yield found, docs, False
                return
        elif (excerpts := c.records.excerpts(c.records.existing(rids))) is not None:
            yield *excerpts.documents(fields), False
            return
    elif fields and _reads_bson(c) and (plain := c.peek_plain(rids)):
        if docs := _short_documents(plain[1], fields, is_plain=True):
            yield plain[0], docs, False
            return
    step = max(1, len(rids)) if c.pages is None else _LONG_RECORDS
    for start in range(0, len(rids), step):
        c.warm(records := c.get_all(rids[start : start + step]))
        size = 0 if c.pages is None else sum([len(record.raw) for record in records])
        if LargeDocuments.seen and any(len(record.raw) >= LONG_SCAN_BYTES for record in records):
            for record in records:
                yield [record.rid], [record.peek()], True
        else:
            yield [record.rid for record in records], peek_all(records, fields), False
        pace(size // BYTES_PER_STEP)


@pausable
def _short_documents(
    raws: list[bytes], fields: list[str] | None, *, is_plain: bool
) -> list[Document] | None:
    """Decode at least `fields` of documents, or return None if that needs pause points."""
    raws = excerpts_of(raws, fields, is_plain=is_plain)
    if max(map(len, raws), default=0) >= LONG_SCAN_BYTES:
        return None
    return decode_all_plain(raws) if is_plain else decode_all(raws)


@pausable
async def _collect(
    runs: list[EntrySorter], indexes: list[Index], c: Collection, rids: Sequence[int]
) -> int:
    """Add the entries of the current versions of records to the runs of each index; count them.

    `index.removed` notes the entries that go stale in a pause.
    """
    count = 0
    for found, docs, is_long in _documents(c, rids, key_fields_of(indexes)):
        count += len(found)
        pace(len(found))
        for index, collected in zip(indexes, runs, strict=True):
            _extend(collected, _entries_of_all(index, docs, found, is_long=is_long))
    return count


@pausable
def _extend(runs: EntrySorter, entries: list[bytes]) -> None:
    for chunk in chunks(entries):
        runs.extend(chunk)


@pausable
def _entries_of_all(
    index: Index, docs: list[Document], rids: list[int], *, is_long: bool
) -> list[bytes]:
    """Compute the entries of some documents, deferring any violation."""
    batch = None if is_long else index.batch_entries(docs, rids)
    if batch is None:
        pairs = zip(docs, rids, strict=True)
        return [entry for doc, rid in pairs for entry in _entries_of(index, doc, rid)]
    for paths in batch[1]:
        index.note_paths(paths)
    return batch[0]


@pausable
def _entries_of(index: Index, doc: Document, rid: int) -> list[bytes]:
    pace(_KEY_STEPS)
    try:
        keys, paths = checked_keys(index, doc)
    except MongoError:
        if index.skipped is not None:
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
        held = index.scan(key, key + PREFIX_END, limit=2)
        if len(held) > 1:
            raise duplicate_key_error(c.ns, index, c.records[held[1][1]].document())
    index.conflicts = index.skipped = None


def abandon(c: Collection, index: Index) -> None:
    """Remove an index from the builds in progress, whether or not it was completed."""
    if c.building.get(index.name) is index:
        del c.building[index.name]
        c.index_list_changed()
    index.finished.set()


@pausable
def _computed(
    c: Collection, indexes: Sequence[Index | None], rids: Sequence[int]
) -> list[list[bytes]]:
    """Return the entries of some records for each index. None stands for the `_id` table.

    This updates the multikey paths. Only an index that is being built skips invalid documents.
    """
    computed: list[list[bytes]] = [[] for _ in indexes]
    for found, docs, is_long in _documents(c, rids, key_fields_of(indexes)):
        for index, entries in zip(indexes, computed, strict=True):
            if index is None:
                entries += id_entries(zip(map(c.key_of, docs, found), found, strict=True))
            elif not index.ready:
                entries += _entries_of_all(index, docs, found, is_long=is_long)
            elif is_long:
                keys, paths = index.keys_and_paths(docs[0])
                index.note_paths(paths)
                entries += [key + found[0].to_bytes(8, "big") for key in paced(keys)]
            else:
                batch, arrays = index.entries_of(docs, found)
                entries += batch
                for paths in arrays:
                    index.note_paths(paths)
    return computed


def computed_entries(c: Collection, index: Index | None, rids: Sequence[int]) -> list[bytes]:
    """Return the entries that records have in an index, or in the `_id` table for None."""
    pieces = _pieces(c, rids, key_fields_of([index]))
    return [entry for piece in pieces for entry in _computed(c, [index], piece)[0]]


@pausable
def refill(
    c: Collection, indexes: list[Index], slice_documents: int, *, with_ids: bool = False
) -> Iterator[float]:
    """Replace the contents of indexes, in slices, between which the collection must not change.

    It yields the part of the work that is done. `with_ids` also fills the empty, paged `_id` table.
    """
    targets: list[Index | None] = [*indexes, None] if with_ids else [*indexes]
    for merging in indexes:  # a rebuild of a new tree's page would take the change as unmerged
        while merging.merge_slice():
            yield 0
    runs, done = [_new_runs(c) for _ in targets], 0
    for rids in c.rid_slices(None, slice_documents):
        for piece in _pieces(c, rids, key_fields_of(targets)):
            for collected, entries in zip(runs, _computed(c, targets, piece), strict=True):
                _extend(collected, entries)
        done += len(rids)
        yield _SCAN_SHARE * min(1, done / max(c.count, 1))
    for number, (index, collected) in enumerate(zip(targets, runs, strict=True)):
        tree = cast(TreeIds, c.ids).tree if index is None else c.new_tree(index)
        for entries in collected.drain(slice_documents):
            tree.merge(entries)
            merged = number + min(1, tree.count / max(c.count, 1))
            yield _SCAN_SHARE + (1 - _SCAN_SHARE) * merged / len(targets)
        if index is not None:
            c.replace_tree(index, tree)


async def refill_in_slices(c: Collection, index: Index, slice_documents: int) -> None:
    """Run `refill` for one index, yielding to the event loop between its slices."""

    @pausable
    async def advance() -> bool:
        return next(slices, None) is not None

    slices = refill(c, [index], slice_documents)
    while await hosted_for_all(advance()):
        await yield_point()
