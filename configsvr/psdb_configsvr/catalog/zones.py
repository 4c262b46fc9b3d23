"""Zones: shards' tags, ranges of keys that belong to a zone."""

from __future__ import annotations

from bisect import bisect_right
from typing import Any

from psdb_base.errors import Code, MongoError
from psdb_base.shard_keys import KeyPattern
from psdb_base.values import Document
from psdb_configsvr.catalog import chunks
from psdb_configsvr.catalog.store import CatalogStore
from psdb_query.describe import text_of


def zones_of(store: CatalogStore, ns: str) -> list[Document]:
    """Return the zone ranges of a collection, in any order."""
    return [row for row in store.unordered("tags") if row["ns"] == ns]


def tag_row(ns: str, low: Document, high: Document, zone: str) -> Document:
    """Make a document of `config.tags`."""
    return {"_id": {"ns": ns, "min": low}, "ns": ns, "min": low, "max": high, "tag": zone}


def with_chunks(store: CatalogStore, ns: str) -> list[tuple[str, Any]]:
    """Return a collection's zone ranges and chunks, as `store.write` removes them."""
    row = store.find("collections", ns)
    found = [] if row is None else chunks.Map(store, row).chunks
    tags = [("tags", tag["_id"]) for tag in zones_of(store, ns)]
    return [*tags, *(("chunks", chunk["_id"]) for chunk in found)]


class Zones:
    """The zone ranges of a collection as they are now, in order.

    Attributes:
        rows: The documents of `config.tags`, by bounds.

    """

    def __init__(self, store: CatalogStore, found: chunks.Map) -> None:
        self._key = found.key
        self.rows = sorted(zones_of(store, found.ns), key=lambda row: found.key(row["min"]))
        self._lows = [found.key(row["min"]) for row in self.rows]

    def of(self, chunk: Document) -> str | None:
        """Return the zone that holds a whole chunk, None for a chunk in none."""
        if not self.rows:
            return None
        at = bisect_right(self._lows, self._key(chunk["min"])) - 1
        if at < 0 or self._key(chunk["max"]) > self._key(self.rows[at]["max"]):
            return None
        tag: str = self.rows[at]["tag"]
        return tag


def required_shard(store: CatalogStore, name: str) -> Document:
    row = store.find("shards", name)
    if row is None:
        raise MongoError(Code.SHARD_NOT_FOUND, f"shard {name} does not exist")
    if "engine" in row:
        raise MongoError(Code.ILLEGAL_OPERATION, f"shard {name} is another engine: it has no zones")
    return row


def whole(pattern: KeyPattern, bound: Document) -> Document:
    """Complete a bound on a prefix of the key with MinKey."""
    given = tuple(bound)
    if given != pattern.names[: len(given)]:
        raise MongoError(
            Code.SHARD_KEY_NOT_FOUND,
            f"the bound {text_of(bound)} does not begin with the fields of the shard key "
            f"{text_of(pattern.spec)}",
        )
    return {**pattern.lowest, **bound}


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


def cut_at_zones(store: CatalogStore, ns: str) -> None:
    """Cut the chunks that reach over a zone's bound, without an await."""
    found = chunks.map_of(store, ns)
    for row in Zones(store, found).rows:
        for bound in (row["min"], row["max"]):
            chunk = found.at(bound)
            if found.key(chunk["min"]) < found.key(bound) < found.key(chunk["max"]):
                chunks.split(store, found, chunk, [bound])
