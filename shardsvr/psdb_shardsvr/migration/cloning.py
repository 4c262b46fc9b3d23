"""Scans of a shard key range, for migration, range deletion, `dataSize` and split points."""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import AsyncIterator, Callable
from functools import partial
from itertools import repeat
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

type _KeyAt = Callable[[int], tuple[bytes, Document]]
"""Decodes the document at a position in a batch, and returns its shard key and its bound."""


async def records_in(
    collection: Collection,
    pattern: KeyPattern,
    low: bytes,
    high: bytes,
    pause: Callable[[int], Any],
    *,
    peeks: bool = False,
) -> AsyncIterator[list[Record]]:
    """Yield the current records of a range in batches, in key order if an index supports it.

    The scan is not a snapshot: it sees inserts ahead of its position, but not those behind it.
    With `peeks`, the records may be copies that bypass the cache and have only their id and BSON.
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
        rest: list[Record] = []
        while True:
            # The rest of a batch is cached, or each of its slices would read all of it again.
            records, rest, weight = _first_slice(_read(collection, rids, peeks=peeks and not rest))
            yield records
            await pause(weight or len(rids))
            if not rest:
                break
            rids = [record.rid for record in rest]


def _read(c: Collection, rids: list[int], *, peeks: bool) -> list[Record]:
    # The rest of a batch that is too large for one slice would be read from disk again.
    is_one_slice = len(rids) * c.data_size_bytes < units.BYTES_MAX * c.count
    if peeks and c.pages is not None and is_one_slice and (found := c.peek_plain(rids)):
        return list(map(Record, *found, repeat(0)))
    c.warm(records := c.read_all(rids))
    return records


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
    if documents_max is None and collection.data_size_bytes < bytes_max:
        return []
    points: list[Any] = []
    size = count = size_before = count_before = 0  # of the chunk, and without its latest key
    last: bytes | None = None
    async for sizes, key_at in _keys_in(collection, pattern, low, high, pause):
        skipped = 0
        if size + sum(sizes) < bytes_max and (
            documents_max is None or count + len(sizes) < documents_max
        ):
            skipped = _start_of_last_key(key_at, len(sizes))  # no split point is in this batch
            size, count = size + sum(sizes[:skipped]), count + skipped
        for at, length in enumerate(sizes[skipped:], skipped):
            key, bound = key_at(at)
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


def _start_of_last_key(key_at: _KeyAt, count: int) -> int:
    return bisect_left(range(count), key_at(count - 1)[0], key=lambda at: key_at(at)[0])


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
    async for sizes, key_at in _keys_in(collection, pattern, low, high, pause):
        for key, bound in map(key_at, range(len(sizes))):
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
) -> AsyncIterator[tuple[list[int], _KeyAt]]:
    """Yield the sizes of a range's documents in key order, and a function that finds their keys."""
    unordered: list[tuple[bytes, Document, int]] = []
    is_ordered = shard_index(collection, pattern) is not None
    async for records in records_in(collection, pattern, low, high, pause, peeks=True):
        sizes, key_at = [len(record.raw) for record in records], partial(_key_at, pattern, records)
        if is_ordered and records:
            yield sizes, key_at
        else:
            unordered += [(*key_at(at), size) for at, size in enumerate(sizes)]
    if rows := paced_sorted(unordered, key=itemgetter(0)):
        yield [row[2] for row in rows], lambda at: rows[at][:2]


def _key_at(pattern: KeyPattern, records: list[Record], at: int) -> tuple[bytes, Document]:
    document = records[at].peek()
    return pattern.key(document), pattern.bound(document)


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
    async for records in records_in(collection, pattern, low, high, pause, peeks=True):
        size += sum([len(record.raw) for record in records])
        count += len(records)
        if enough is not None and size > enough:
            break
    return size, count
