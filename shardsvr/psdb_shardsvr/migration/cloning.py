"""Scans of a shard key range, for migration, range deletion, `dataSize` and split points."""

from __future__ import annotations

from collections.abc import AsyncIterator, Callable
from operator import itemgetter
from typing import Any

from psdb_base.documents.values import Document
from psdb_base.limits import YIELD_DOCUMENTS
from psdb_base.scheduling.paced_sort import paced_sorted
from psdb_base.scheduling.pausing import LARGE_BYTES
from psdb_base.sharding.shard_keys import KeyPattern
from psdb_shardsvr.sharding.shard_index import shard_index
from psdb_shardsvr.writes import units
from psdb_store.records.collection import Collection
from psdb_store.records.record import Record


async def records_in(
    collection: Collection,
    pattern: KeyPattern,
    low: bytes,
    high: bytes,
    pause: Callable[[int], Any],
) -> AsyncIterator[list[Record]]:
    """Yield the current records of a range in batches, in key order if an index supports it.

    The scan is not a snapshot: it sees inserts ahead of its position, but not those behind it.
    """
    index = shard_index(collection, pattern)
    if index is None:
        async for batch in _by_scan(collection, pattern, low, high, pause):
            yield batch
        return
    while True:
        rids, low = index.rids_between(low, high, YIELD_DOCUMENTS)
        if not rids:
            return
        while True:
            records = collection.read_all(rids)
            collection.warm(records)
            records, rest, weight = _first_slice(records)
            yield records
            await pause(weight or len(rids))
            if not rest:
                break
            rids = [record.rid for record in rest]


def _first_slice(records: list[Record]) -> tuple[list[Record], list[Record], int]:
    """Split off the records to process before a pause, and return the count to report for them."""
    sizes = [len(record.raw) for record in records]
    count = units.fitting(sizes)
    weight = YIELD_DOCUMENTS if sum(sizes) >= LARGE_BYTES else count
    return records[:count], records[count:], weight


async def _by_scan(
    collection: Collection,
    pattern: KeyPattern,
    low: bytes,
    high: bytes,
    pause: Callable[[int], Any],
) -> AsyncIterator[list[Record]]:
    after: int | None = None
    while True:
        records, _, weight = _first_slice(collection.scan(after, YIELD_DOCUMENTS))
        if not records:
            return
        after = records[-1].rid
        found = [record for record in records if low <= pattern.key(record.document()) < high]
        if found:
            yield found
        await pause(weight)


async def split_points(
    collection: Collection,
    pattern: KeyPattern,
    low: bytes,
    high: bytes,
    *,
    bytes_max: int,
    documents_max: int | None,
    points_max: int | None,
    pause: Callable[[int], Any],
) -> list[Any]:
    """Return split points that divide a range into chunks within the size and count limits.

    Documents with the same key cannot be separated. If they overfill a chunk, they start their own.
    """
    points: list[Any] = []
    size = count = size_before = count_before = 0  # of the chunk, and without its latest key
    last: bytes | None = None
    async for rows in _keys_in(collection, pattern, low, high, pause):
        for key, bound, length in rows:
            if key != last:
                size_before, count_before, last = size, count, key
            is_overfilled = size >= bytes_max
            is_full = documents_max is not None and count_before == count >= documents_max
            if (is_overfilled or is_full) and count_before and not pattern.is_highest(bound):
                points.append(bound)
                if points_max is not None and len(points) >= points_max:
                    return points
                size, count = size - size_before, count - count_before
                size_before = count_before = 0
            size += length
            count += 1
    return points


async def spaced_keys(
    collection: Collection,
    pattern: KeyPattern,
    low: bytes,
    high: bytes,
    gap: int,
    pause: Callable[[int], Any],
) -> AsyncIterator[Document]:
    """Yield distinct keys of a range, other than its first, with `gap` documents between them."""
    count, last = 0, b""
    async for rows in _keys_in(collection, pattern, low, high, pause):
        for key, bound, _ in rows:
            count, last = count + 1, last or key
            if count > gap and key != last:
                yield bound
                count, last = 0, key


async def _keys_in(
    collection: Collection,
    pattern: KeyPattern,
    low: bytes,
    high: bytes,
    pause: Callable[[int], Any],
) -> AsyncIterator[list[tuple[bytes, Document, int]]]:
    """Yield the key, the bound and the size of each document of a range, in key order."""
    unordered: list[tuple[bytes, Document, int]] = []
    is_ordered = shard_index(collection, pattern) is not None
    async for records in records_in(collection, pattern, low, high, pause):
        documents = [record.document() for record in records]
        rows = [
            (pattern.key(document), pattern.bound(document), len(record.raw))
            for record, document in zip(records, documents, strict=True)
        ]
        if is_ordered:
            yield rows
        else:
            unordered += rows
    if unordered:
        yield paced_sorted(unordered, key=itemgetter(0))


async def size_of(
    collection: Collection,
    pattern: KeyPattern,
    low: bytes,
    high: bytes,
    pause: Callable[[int], Any],
    *,
    enough: int | None = None,
) -> tuple[int, int]:
    """Return a range's size in bytes and its document count, stopping after `enough` bytes."""
    size = count = 0
    async for records in records_in(collection, pattern, low, high, pause):
        size += sum([len(record.raw) for record in records])
        count += len(records)
        if enough is not None and size > enough:
            break
    return size, count
