"""A shard's ownership of one collection: its chunk ranges and its shard version."""

from __future__ import annotations

from psdb_base.documents import order
from psdb_base.documents.values import Document
from psdb_base.errors import MongoError, without_traceback
from psdb_base.sharding.shard_keys import KeyPattern, Range, Ranges
from psdb_base.sharding.shard_versions import ShardVersion


class Ownership:
    """An immutable, parsed document of `config.cache.collections`.

    Attributes:
        row: The stored document.
        version: This shard's version of the collection.
        pattern: The shard key.
        ranges: The key ranges that this shard owns.
        age: Orders the config server's reports; newer is greater. The shard version cannot do so,
            because it is (0, 0) for a shard that has no chunks left.
    """

    __slots__ = ("age", "ns", "pattern", "ranges", "row", "version")

    def __init__(self, row: Document) -> None:
        self.ns: str = row["_id"]
        self.row = row
        placed = row["version"]
        self.version = ShardVersion(row["epoch"], row["timestamp"], placed.time, placed.inc)
        self.age = (row["timestamp"], row["collectionVersion"])
        self.pattern = KeyPattern(row["key"])
        self.ranges = self.pattern.ranges(row["ranges"])

    def updated(self, refresh: Document) -> Document:
        """Return the document that results from applying an incremental refresh (`changed`)."""
        key = self.pattern.bound_key
        bounds: dict[bytes, Document] = {}
        lost: list[Range] = []
        gained: list[Range] = []
        for part in (*self.row["ranges"], *refresh["changed"]):
            low, high = key(part["min"]), key(part["max"])
            bounds[low], bounds[high] = part["min"], part["max"]
            if "owned" in part:
                (gained if part["owned"] else lost).append((low, high))
        ranges = Ranges((*self.ranges.minus(Ranges(lost)).pairs, *gained))
        row = {name: value for name, value in refresh.items() if name != "changed"}
        return {
            **row,
            "ranges": [{"min": bounds[low], "max": bounds[high]} for low, high in ranges.pairs],
        }

    def describe(self) -> Document:
        """Return the `metadata` of `getShardVersion`, in which adjacent chunks are one range."""
        row = self.row
        return {
            "collVersion": row["collectionVersion"],
            "collVersionEpoch": row["epoch"],
            "collVersionTimestamp": row["timestamp"],
            "shardVersion": row["version"],
            "shardVersionEpoch": row["epoch"],
            "shardVersionTimestamp": row["timestamp"],
            "keyPattern": row["key"],
            "chunks": [[part["min"], part["max"]] for part in row["ranges"]],
        }

    def keeps_key(self, old: Document, new: Document) -> bool:
        """Return whether an update leaves the shard key as it is.

        As in MongoDB, another numeric type is a change, although the document stays in its chunk.
        """
        return order.identical(self.pattern.bound(new), self.pattern.bound(old))

    def owns_all(self, documents: list[Document]) -> bool:
        """Return whether it `owns` each document. An invalid shard key is not owned."""
        try:
            return self.ranges.contains_all(self.pattern.keys(documents))
        except MongoError as error:
            without_traceback(error)
            return False

    def owns(self, document: Document) -> bool:
        """Return whether a document's shard key is in an owned range."""
        return self.ranges.contains(self.pattern.key(document))
