"""The chunk map of a sharded collection: its shard key, sorted chunks and shard versions.

Lookups use binary search. A map is immutable; an incremental refresh produces a new one.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections.abc import Callable, Iterable
from functools import cached_property
from itertools import repeat
from typing import Any

from bson.int64 import Int64
from bson.timestamp import Timestamp

from psdb_base.documents.values import Document
from psdb_base.sharding.shard_hash import hashes
from psdb_base.sharding.shard_keys import KeyPattern, Range
from psdb_base.sharding.shard_versions import RoutingMetadata, ShardVersion
from psdb_query.measurements import with_sorted_metadata
from psdb_server.prepared.parts import PreparedParts

ChunkRange = tuple[bytes, bytes, Document, Document]
"""A range of shard keys: its lower and upper bound as sortable bytes, then as documents."""


class ChunkMap:
    """The chunks of one collection at one version.

    Args:
        row: The collection's document in `config.collections`.
        chunks: Documents `{min, max, shard, lastmod}`, in any order unless `presorted` is given.
        presorted: The lower bounds of `chunks`, and each shard's chunk count and highest version.

    Attributes:
        statements: The router's statement cache for the collection, which ends with this version.
        seems_down: Finds whether a shard has last been unreachable. The routing table sets it.
    """

    def __init__(
        self,
        row: Document,
        chunks: Iterable[Document],
        presorted: tuple[list[bytes], dict[str, tuple[int, Timestamp]]] | None = None,
    ) -> None:
        lows, self.chunks, totals = (
            (presorted[0], list(chunks), presorted[1]) if presorted else _sorted(row, chunks)
        )
        self.row = row
        self.ns: str = row["_id"]
        self.pattern = KeyPattern(row["key"])
        self.collation: Document | None = row.get("defaultCollation")
        self.statements = PreparedParts()
        self.seems_down: Callable[[str], bool] = lambda _shard: False
        self.lows = lows
        self.shards = [chunk["shard"] for chunk in self.chunks]
        self.owners = sorted(totals)
        self.version: Timestamp = max(version for _, version in totals.values())
        self._held = totals
        self._routed = {
            shard: RoutingMetadata(
                ShardVersion(row["lastmodEpoch"], row["timestamp"], version.time, version.inc)
            )
            for shard, (_, version) in totals.items()
        }

    def any_owner(self) -> str:
        """Return a shard for a request that needs the collection, but none of its documents."""
        return min(self.owners, key=self.seems_down)

    def routed(self, shard: str, ranges: list[Any] | None = None) -> RoutingMetadata:
        """Return the shard version to attach to a request, optionally limited to `ranges`."""
        found = self._routed.get(shard)
        if found is None:
            version = ShardVersion(self.row["lastmodEpoch"], self.row["timestamp"], 0, 0)
            found = self._routed[shard] = RoutingMetadata(version)
        return found if ranges is None else RoutingMetadata(found.shard, None, ranges)

    def updated(self, row: Document, changes: Iterable[Document]) -> ChunkMap:
        """Return a map in which the changed chunks replace the chunks that they overlap.

        Only the changes are examined; the rest is copied. A shard's version is that of its newest
        chunk. It never falls, because a migration bumps one of the donor's remaining chunks.
        """
        key = self.pattern.bound_key
        changed = sorted((key(chunk["min"]), key(chunk["max"]), chunk) for chunk in changes)
        lows: list[bytes] = []
        chunks: list[Document] = []
        totals = dict(self._held)
        at = 0
        for low, high, chunk in changed:
            start = bisect_left(self.lows, low, at)
            lows += self.lows[at:start]
            chunks += self.chunks[at:start]
            at = bisect_left(self.lows, high, start)
            for shard in self.shards[start:at]:
                totals[shard] = totals[shard][0] - 1, totals[shard][1]
            lows.append(low)
            chunks.append(chunk)
            _count(totals, chunk)
        lows += self.lows[at:]
        chunks += self.chunks[at:]
        return ChunkMap(row, chunks, (lows, {s: owned for s, owned in totals.items() if owned[0]}))

    def insert_key(self, document: Document) -> bytes:
        """Return the encoded shard key that a document has once it is inserted."""
        options = self.row.get("timeseriesFields")
        return self.pattern.key(with_sorted_metadata(document, options) if options else document)

    def shards_for_inserts(self, documents: list[Document]) -> list[str]:
        """Return the shard of each document's `insert_key`."""
        if options := self.row.get("timeseriesFields"):
            documents = [with_sorted_metadata(document, options) for document in documents]
        pattern, splits = self.pattern, self._hashed_splits
        if splits is not None and (values := pattern.single_values(documents)) is not None:
            chunks = map(bisect_right, repeat(splits), hashes(values))
            return list(map(self.shards.__getitem__, chunks))
        ends = map(bisect_right, repeat(self.lows), pattern.keys(documents), repeat(1))
        return [self.shards[end - 1] for end in ends]

    @cached_property
    def _hashed_splits(self) -> list[int] | None:
        """The split points of a hashed key. Encoding a hash costs twice as much as computing it."""
        if self.pattern.names != (name := self.pattern.hashed,):
            return None
        splits = [chunk["min"][name] for chunk in self.chunks[1:]]
        return list(map(int, splits)) if {int, Int64}.issuperset(map(type, splits)) else None

    def shard_of(self, key: bytes) -> str:
        """Return the shard that owns a key."""
        shard: str = self.shards[max(0, bisect_right(self.lows, key) - 1)]
        return shard

    def shards_of(self, ranges: Iterable[Range]) -> list[str]:
        """Return the shards that own a key in any of the ranges, sorted by name."""
        found: set[str] = set()
        for low, high in ranges:
            first = max(0, bisect_right(self.lows, low) - 1)
            last = bisect_left(self.lows, high)
            if not first and last == len(self.lows):
                return self.owners
            found.update(self.shards[first : max(last, first + 1)])
            if len(found) == len(self.owners):
                break
        return sorted(found)

    def ranges_of(self, shard: str) -> list[ChunkRange]:
        """Return the range of each chunk that a shard owns."""
        return [self._range_at(at) for at, owner in enumerate(self.shards) if owner == shard]

    def _range_at(self, at: int) -> ChunkRange:
        chunk = self.chunks[at]
        high = (
            self.lows[at + 1] if at + 1 < len(self.lows) else (self.pattern.bound_key(chunk["max"]))
        )
        return self.lows[at], high, chunk["min"], chunk["max"]

    def common(self, shard: str, ranges: list[ChunkRange]) -> list[ChunkRange]:
        """Return the intersection of `ranges` with the chunks that a shard owns."""
        found: list[ChunkRange] = []
        for wanted in ranges:
            first = max(0, bisect_right(self.lows, wanted[0]) - 1)
            for at in range(first, bisect_left(self.lows, wanted[1], first)):
                if self.shards[at] != shard:
                    continue
                owned = self._range_at(at)
                low = owned if owned[0] >= wanted[0] else wanted
                high = owned if owned[1] <= wanted[1] else wanted
                if low[0] < high[1]:
                    found.append((low[0], high[1], low[2], high[3]))
        return found


def _sorted(
    row: Document, chunks: Iterable[Document]
) -> tuple[list[bytes], list[Document], dict[str, tuple[int, Timestamp]]]:
    key = KeyPattern(row["key"]).bound_key
    keyed = sorted(((key(chunk["min"]), chunk) for chunk in chunks), key=lambda pair: pair[0])
    totals: dict[str, tuple[int, Timestamp]] = {}
    for _, chunk in keyed:
        _count(totals, chunk)
    return [low for low, _ in keyed], [chunk for _, chunk in keyed], totals


def _count(totals: dict[str, tuple[int, Timestamp]], chunk: Document) -> None:
    count, version = totals.get(chunk["shard"], (0, chunk["lastmod"]))
    totals[chunk["shard"]] = count + 1, max(version, chunk["lastmod"])
