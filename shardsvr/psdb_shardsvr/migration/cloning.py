"""Scans of a shard key range, for migration, range deletion, `dataSize` and split points."""

from __future__ import annotations

from collections.abc import AsyncIterator, Callable
from typing import Any

from psdb_base.limits import YIELD_DOCUMENTS
from psdb_base.scheduling.pausing import LARGE_BYTES
from psdb_base.sharding.shard_keys import KeyPattern, Ranges
from psdb_shardsvr.writes import units
from psdb_store.indexes.index import Index
from psdb_store.records.collection import Collection
from psdb_store.records.record import Record


def shard_index(collection: Collection, pattern: KeyPattern) -> Index | None:
    """Return an index that orders documents by the shard key, or None."""
    for index in collection.indexes.values():
        if (
            pattern.is_supported_by(index.spec)
            and "collation" not in collection.options
            and all(index.key_pattern[name] != -1 for name in pattern.names)
            and not index.multikey
        ):
            return index
    return None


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
            records = collection.get_all(rids)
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


async def rids_in(
    collection: Collection, pattern: KeyPattern, ranges: Ranges, pause: Callable[[int], Any]
) -> AsyncIterator[list[int]]:
    """Yield the ids of the records in a set of ranges. With an index, no record is read."""
    index = shard_index(collection, pattern)
    if index is None:
        for records in collection.batches(YIELD_DOCUMENTS):
            yield [record.rid for record in records if ranges.contains(pattern.key(record.peek()))]
            await pause(len(records))
        return
    for start, high in ranges.pairs:
        rids, low = index.rids_between(start, high, YIELD_DOCUMENTS)
        while rids:
            yield rids
            await pause(len(rids))
            rids, low = index.rids_between(low, high, YIELD_DOCUMENTS)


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
    """Return split points that divide a range into chunks within the size and count limits."""
    points: list[Any] = []
    size = count = 0
    last: bytes | None = None
    async for records in records_in(collection, pattern, low, high, pause):
        for record in records:
            document = record.document()
            key = pattern.key(document)
            full = size >= bytes_max or (documents_max is not None and count >= documents_max)
            if full and key != last and not pattern.is_highest(pattern.bound(document)):
                points.append(pattern.bound(document))
                size = count = 0
                if points_max is not None and len(points) >= points_max:
                    return points
            size += len(record.raw)
            count += 1
            last = key
    return points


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
