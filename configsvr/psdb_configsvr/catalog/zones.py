"""Zones: the shard key ranges in `config.tags` that are pinned to groups of shards."""

from __future__ import annotations

from bisect import bisect_right
from typing import Any

from bson.int64 import Int64
from bson.max_key import MaxKey
from bson.min_key import MinKey

from psdb_base.documents.values import Document
from psdb_base.errors import Code, MongoError
from psdb_base.sharding.shard_keys import KeyPattern
from psdb_configsvr.catalog import chunks
from psdb_configsvr.catalog.store import CatalogStore
from psdb_query.describe import text_of


def zones_of(store: CatalogStore, ns: str) -> list[Document]:
    """Return the zone ranges of a collection, in any order."""
    return [row for row in store.unordered("tags") if row["ns"] == ns]


def tag_row(ns: str, low: Document, high: Document, zone: str) -> Document:
    """Return a document for `config.tags`."""
    return {"_id": {"ns": ns, "min": low}, "ns": ns, "min": low, "max": high, "tag": zone}


def with_chunks(store: CatalogStore, ns: str) -> list[tuple[str, Any]]:
    """Return the removals for `store.write` that delete a collection's zone ranges and chunks."""
    row = store.find("collections", ns)
    found = [] if row is None else chunks.ChunkMap(store, row).chunks
    tags = [("tags", tag["_id"]) for tag in zones_of(store, ns)]
    return [*tags, *(("chunks", chunk["_id"]) for chunk in found)]


class Zones:
    """A snapshot of a collection's zone ranges.

    Attributes:
        rows: Their documents, in key order.
        unusable: Those whose fields are not the shard key's, which only a direct write produces.
    """

    def __init__(self, store: CatalogStore, chunk_map: chunks.ChunkMap) -> None:
        self._key = chunk_map.key
        self._chunk_map = chunk_map
        self.rows: list[Document] = []
        self.unusable: list[Document] = []
        for row in zones_of(store, chunk_map.ns):
            fits = all(tuple(row[side]) == chunk_map.pattern.names for side in ("min", "max"))
            (self.rows if fits else self.unusable).append(row)
        self.rows.sort(key=lambda row: chunk_map.key(row["min"]))
        self._lows = [chunk_map.key(row["min"]) for row in self.rows]
        self._bounds = {
            self._key(row[side]): row[side] for row in self.rows for side in ("min", "max")
        }

    def of(self, chunk: Document) -> str | None:
        """Return the zone that contains the whole chunk, or None."""
        if not self.rows:
            return None
        at = bisect_right(self._lows, self._key(chunk["min"])) - 1
        if at < 0 or self._key(chunk["max"]) > self._key(self.rows[at]["max"]):
            return None
        tag: str = self.rows[at]["tag"]
        return tag

    def is_bound(self, bound: Document) -> bool:
        """Return whether a zone range begins or ends here, so that a chunk must too."""
        return self._key(bound) in self._bounds

    def crossed_bounds(self) -> list[Document]:
        """Return the bounds of zone ranges that lie inside a chunk."""
        found = []
        for key, bound in self._bounds.items():
            chunk = self._chunk_map.at(bound)
            if self._key(chunk["min"]) < key < self._key(chunk["max"]):
                found.append(bound)
        return found


def required_shard(store: CatalogStore, name: str) -> Document:
    row = store.find("shards", name)
    if row is None:
        raise MongoError(Code.SHARD_NOT_FOUND, f"shard {name} does not exist")
    if "engine" in row:
        raise MongoError(
            Code.ILLEGAL_OPERATION, f"shard {name} runs another engine and cannot belong to a zone"
        )
    return row


def full_bound(pattern: KeyPattern, bound: Document) -> Document:
    """Extend a bound on a prefix of the shard key to the full key, padding with MinKey."""
    given = tuple(bound)
    if given != pattern.names[: len(given)]:
        raise MongoError(
            Code.SHARD_KEY_NOT_FOUND,
            f"the bound {text_of(bound)} does not begin with the fields of the shard key "
            f"{text_of(pattern.spec)}",
        )
    return {**pattern.lowest, **bound}


def check_hashed(pattern: KeyPattern, low: Document, high: Document) -> None:
    """Raise InvalidOptions (72) unless a zone range bounds the hashed field by hashes."""
    name = pattern.hashed
    if name is not None and not {type(low[name]), type(high[name])} <= {Int64, MaxKey, MinKey}:
        raise MongoError(
            Code.INVALID_OPTIONS,
            f"the zone range [{text_of(low)}, {text_of(high)}) must have longs in the hashed "
            f"field {name}",
        )


def check_overlap(
    store: CatalogStore, ns: str, pattern: KeyPattern, low: Document, high: Document, zone: Any
) -> None:
    start, end = pattern.bound_key(low), pattern.bound_key(high)
    for row in zones_of(store, ns):
        if row["min"] == low and row["max"] == high and row["tag"] == zone:
            continue
        other = pattern.bound_key(row["min"]), pattern.bound_key(row["max"])
        if start < other[1] and other[0] < end:
            raise MongoError(
                Code.RANGE_OVERLAP_CONFLICT,
                f"Zone range: [{text_of(low)}, {text_of(high)}) is overlapping with existing: "
                f"[{text_of(row['min'])}, {text_of(row['max'])})",
            )


def split_at_zones(store: CatalogStore, ns: str) -> None:
    """Split the chunks that cross a zone boundary. The caller must await `store.ready` first."""
    chunk_map = chunks.map_of(store, ns)
    for bound in Zones(store, chunk_map).crossed_bounds():
        chunks.split(store, chunk_map, chunk_map.at(bound), [bound])
