"""The orphan mask: which records a shard owns, as a `RecordMask` for one placement version.

Readers fill it with the shard keys that they had to decode. Once those are many, the rest is filled
from the shard key's index, in the background. Nothing is stored or replicated, so a secondary, a
recipient and a restarted member all derive it alike.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextvars import Context
from typing import Final

from psdb_base.scheduling.pausing import PAUSE_STEPS, in_background
from psdb_base.sharding.shard_keys import Ranges
from psdb_shardsvr.sharding.ownership import Ownership
from psdb_shardsvr.sharding.shard_index import shard_index
from psdb_store.records.collection import Collection
from psdb_store.records.record import Record
from psdb_store.records.record_mask import HIDDEN, UNKNOWN, VISIBLE

_ENTRIES_PER_DECODING: Final = 32
"""Decoding and hashing one shard key costs about as much as reading this many index entries."""
_MISSES_MIN: Final = 512


def flags_of(collection: Collection, ownership: Ownership) -> bytearray | None:
    """Return the flags for the current ownership, or None if they exceed the memory budget."""
    mask = collection.mask
    if (old := mask.predicate) is not ownership:
        is_stricter = (
            isinstance(old, Ownership)
            and old.version.epoch == ownership.version.epoch
            and old.pattern.names == ownership.pattern.names
            and not ownership.ranges.minus(old.ranges)
        )
        mask.reset(ownership, is_stricter=is_stricter)
    return mask.flags_below(collection.next_rid)


def flags_for(collection: Collection, flags: bytearray, records: list[Record]) -> list[int]:
    """Return each record's flag. Another version than the latest may have another shard key."""
    rids = [record.rid for record in records]
    if collection.get_all(rids) == records:
        return list(map(flags.__getitem__, rids))
    return [flags[r.rid] if collection.get(r.rid) is r else UNKNOWN for r in records]


def learn(
    collection: Collection, ownership: Ownership, records: list[Record], are_owned: list[bool]
) -> None:
    """Remember what decoding has shown. It may have paused, so anything may have changed."""
    mask = collection.mask
    if mask.predicate is not ownership:
        return
    pairs = zip(records, are_owned, strict=True)
    latest = [(r.rid, is_owned) for r, is_owned in pairs if collection.get(r.rid) is r]
    mask.mark([rid for rid, is_owned in latest if is_owned], VISIBLE)
    mask.mark([rid for rid, is_owned in latest if not is_owned], HIDDEN)
    mask.misses += len(latest)
    if mask.misses > max(collection.count // _ENTRIES_PER_DECODING, _MISSES_MIN):
        mask.misses = -collection.count  # readers start no second fill during this one
        slices = _fill(collection, ownership)
        in_background(lambda: next(slices, False), Context())


def _fill(collection: Collection, ownership: Ownership) -> Iterator[bool]:
    """Set the flags from index entries, and yield after each slice."""
    mask, pattern = collection.mask, ownership.pattern
    index = shard_index(collection, pattern)
    whole = Ranges([pattern.range_of({"min": pattern.lowest, "max": pattern.highest})])
    for flag, ranges in ((HIDDEN, whole.minus(ownership.ranges)), (VISIBLE, ownership.ranges)):
        for low, high in ranges.pairs:
            while low < high:
                if collection.dropped or mask.predicate is not ownership:
                    return
                if index is None or shard_index(collection, pattern) is not index:
                    return
                rids, low = index.rids_between(low, high, PAUSE_STEPS)
                mask.mark(rids, flag)
                yield True
    mask.misses = 0
    mask.narrow_columns(collection.count)
