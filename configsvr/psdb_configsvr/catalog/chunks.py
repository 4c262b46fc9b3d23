"""Chunk metadata in `config.chunks`: lookups, splits, merges and ownership changes.

Invariant: a collection's chunks cover the key space from MinKey to MaxKey without gaps or overlaps.
Each change is one log entry and gives the chunks it writes versions above all earlier ones. A
migration increments the major version and also applies it to one of the donor's remaining chunks,
so that the versions of both shards change.
"""

from __future__ import annotations

from itertools import pairwise
from typing import Any, Final

from bson.binary import Binary
from bson.datetime_ms import DatetimeMS
from bson.timestamp import Timestamp

from psdb_base.documents.values import Document
from psdb_base.errors import Code, MongoError
from psdb_base.sharding.shard_keys import KeyPattern
from psdb_configsvr.catalog.settings import Settings
from psdb_configsvr.catalog.store import CatalogStore, Changes

PERMITTED: Final = "permitMigrations"
_BY_BOUNDS: Final = "uuid_1_min_1"
_BY_VERSION: Final = "uuid_1_lastmod_1"


class ChunkMap:
    """A live view of a collection's chunks, backed by the indexes of `config.chunks`.

    The cost of a lookup depends on the size of its result, not on the number of chunks.

    Attributes:
        row: The `config.collections` document at the time this view was created.
        pattern: The shard key.
    """

    def __init__(self, store: CatalogStore, row: Document) -> None:
        self._store = store
        self.row = row
        self.ns: str = row["_id"]
        self.uuid = row["uuid"]
        self.pattern = KeyPattern(row["key"])

    @property
    def chunk_bytes(self) -> int:
        """The collection's maximum chunk size."""
        return chunk_bytes(self._store, self.row)

    @property
    def chunks(self) -> list[Document]:
        """All chunks, in key order."""
        return self.between(None, None)

    @property
    def owners(self) -> list[str]:
        """The names of the shards that own chunks, sorted."""
        shards = [row["_id"] for row in self._store.shards()]
        return [shard for shard in shards if self.of_shard(shard, limit=1)]

    @property
    def version(self) -> Timestamp:
        """The collection version: the highest version of any chunk."""
        newest = self._ordered(_BY_VERSION, reverse=True, limit=1)
        return self._only(newest)["lastmod"]  # type: ignore[no-any-return]

    def shard_version(self, shard: str) -> Timestamp:
        """Return the highest version of a shard's chunks, or (0, 0) if it has none."""
        newest = self._store.ordered(
            "chunks", "uuid_1_shard_1_lastmod_1", [self.uuid, shard], reverse=True, limit=1
        )
        return newest[0]["lastmod"] if newest else Timestamp(0, 0)

    def key(self, bound: Document) -> bytes:
        """Return the binary sort key of a bound."""
        return self.pattern.bound_key(bound)

    def at(self, bound: Document) -> Document:
        """Return the chunk that contains a bound. The global maximum maps to the last chunk."""
        self.key(bound)  # validates the fields against the shard key
        exact = self._store.ordered("chunks", _BY_BOUNDS, [self.uuid, bound], limit=1)
        return exact[0] if exact else self.below(bound)

    def below(self, bound: Document) -> Document:
        """Return the last chunk that starts below a bound, or the first chunk if none does."""
        self.key(bound)
        return self._only(
            self._ordered(_BY_BOUNDS, None, bound, reverse=True, limit=1)
            or self._ordered(_BY_BOUNDS, limit=1)
        )

    def _only(self, found: list[Document]) -> Document:
        if not found:
            raise _not_sharded(self.ns)
        return found[0]

    def exact(self, low: Document, high: Document) -> Document | None:
        """Return the chunk with exactly these bounds, or None."""
        found = self.at(low)
        return found if found["min"] == low and found["max"] == high else None

    def between(self, low: Document | None, high: Document | None) -> list[Document]:
        """Return the chunks whose lower bound is in [`low`, `high`), in key order."""
        return self._ordered(_BY_BOUNDS, low, high)

    def since(self, version: Timestamp) -> list[Document]:
        """Return the chunks with this version or a later one, in version order."""
        return self._ordered(_BY_VERSION, version)

    def of_shard(self, shard: str, *, limit: int = 10_000_000) -> list[Document]:
        """Return a shard's chunks, in key order."""
        return self._store.ordered(
            "chunks", "uuid_1_shard_1_min_1", [self.uuid, shard], limit=limit
        )

    def _ordered(
        self,
        index: str,
        low: Any = None,
        high: Any = None,
        *,
        reverse: bool = False,
        limit: int = 10_000_000,
    ) -> list[Document]:
        return self._store.ordered(
            "chunks", index, [self.uuid], low, high, reverse=reverse, limit=limit
        )

    def ownership(self, shard: str) -> Document:
        """Return the ranges that a shard owns, in the format of its `config.cache.collections`."""
        ranges: list[Document] = []
        for chunk in self.of_shard(shard):
            if ranges and ranges[-1]["max"] == chunk["min"]:
                ranges[-1] = {"min": ranges[-1]["min"], "max": chunk["max"]}
            else:
                ranges.append({"min": chunk["min"], "max": chunk["max"]})
        return {**self._ownership(shard), "ranges": ranges}

    def ownership_since(self, shard: str, version: Timestamp) -> Document:
        """Return the changes to a shard's ownership since a collection version.

        `changed` lists each changed range and whether the shard now owns it.
        """
        return {
            **self._ownership(shard),
            "changed": [
                {"min": chunk["min"], "max": chunk["max"], "owned": chunk["shard"] == shard}
                for chunk in self.since(version)
            ],
        }

    def _ownership(self, shard: str) -> Document:
        return {
            "_id": self.ns,
            "uuid": self.row["uuid"],
            "epoch": self.row["lastmodEpoch"],
            "timestamp": self.row["timestamp"],
            "key": self.row["key"],
            "unique": self.row["unique"],
            "version": self.shard_version(shard),
            "collectionVersion": self.version,
        } | ({} if is_sharded(self.row) else {"unsplittable": True})


def map_of(store: CatalogStore, ns: str) -> ChunkMap:
    """Return a sharded collection's chunk map. Raises NamespaceNotSharded (118) otherwise."""
    row = store.find("collections", ns)
    if row is None or not is_sharded(row):
        raise _not_sharded(ns)
    return ChunkMap(store, row)


def is_sharded(row: Document | None) -> bool:
    """Return whether a `config.collections` document describes a sharded collection.

    An unsharded collection that has been moved also has a document, marked `unsplittable`.
    """
    return row is not None and not row.get("unsplittable")


def new_epoch(store: CatalogStore) -> Document:
    """Return new epoch fields for a collection, which make all earlier versions stale."""
    return {
        "lastmodEpoch": store.world.random.object_id(),
        "lastmod": DatetimeMS(store.world.clock.now_ms()),
        "timestamp": store.clock.tick(),
    }


def _not_sharded(ns: str) -> MongoError:
    return MongoError(Code.NAMESPACE_NOT_SHARDED, f"Namespace {ns} is not sharded")


def may_migrate(row: Document) -> bool:
    """Return whether `setAllowMigrations` permits migrations of the collection."""
    return row.get(PERMITTED) is not False


def check_may_migrate(row: Document) -> None:
    """Raise ConflictingOperationInProgress (117) if the collection does not allow migrations."""
    if not may_migrate(row):
        raise MongoError(
            Code.CONFLICTING_OPERATION_IN_PROGRESS,
            f"Collection {row['_id']} does not allow migrations: its chunks cannot be moved",
        )


def make_chunk(
    store: CatalogStore,
    uuid: Binary,
    low: Document,
    high: Document,
    shard: str,
    version: Timestamp,
    since: Timestamp,
) -> Document:
    return {
        "_id": store.world.random.object_id(),
        "lastmod": version,
        "uuid": uuid,
        "min": low,
        "max": high,
        "shard": shard,
        "onCurrentShardSince": since,
        "history": [{"validAfter": since, "shard": shard}],
    }


def split(
    store: CatalogStore, chunk_map: ChunkMap, chunk: Document, points: list[Document]
) -> None:
    """Split a chunk at interior points. The caller must await `store.ready` first."""
    bounds = [chunk["min"], *points, chunk["max"]]
    keys = [chunk_map.key(bound) for bound in bounds]
    if any(low >= high for low, high in pairwise(keys)):
        raise MongoError(Code.INVALID_OPTIONS, "the split points are not within the chunk's bounds")
    major, minor = chunk_map.version.time, chunk_map.version.inc
    changes: Changes = []
    for at, (low, high) in enumerate(pairwise(bounds)):
        minor += 1
        part: Document = {
            **{name: value for name, value in chunk.items() if name != "jumbo"},
            "min": low,
            "max": high,
            "lastmod": Timestamp(major, minor),
        }
        if at:
            part["_id"] = store.world.random.object_id()
        changes.append(("chunks", part))
    store.write(changes)


def merge(store: CatalogStore, chunk_map: ChunkMap, parts: list[Document]) -> None:
    """Merge adjacent chunks of one shard. The caller must await `store.ready` first."""
    version = chunk_map.version
    since = max(part.get("onCurrentShardSince", Timestamp(0, 0)) for part in parts)
    merged: Document = {
        **{name: value for name, value in parts[0].items() if name != "jumbo"},
        "max": parts[-1]["max"],
        "lastmod": Timestamp(version.time, version.inc + 1),
        "onCurrentShardSince": since,
        "history": [{"validAfter": since, "shard": parts[0]["shard"]}],
    }
    store.write([("chunks", merged)], [("chunks", part["_id"]) for part in parts[1:]])


def reassign(
    store: CatalogStore,
    chunk_map: ChunkMap,
    bounds: Document,
    donor: str,
    recipient: str,
    more: Changes,
    oldest_snapshot: Timestamp,
) -> None:
    """Reassign a range within one chunk to `recipient`, and write `more` in the same log entry.

    Its history keeps every owner since `oldest_snapshot`.
    Raises ConflictingOperationInProgress (117) if the donor does not own the range.
    """
    chunk = chunk_map.at(bounds["min"])
    if chunk["shard"] != donor or chunk_map.key(chunk["max"]) < chunk_map.key(bounds["max"]):
        raise MongoError(
            Code.CONFLICTING_OPERATION_IN_PROGRESS,
            f"the range to be moved of {chunk_map.ns} is not within one chunk of shard {donor}",
        )
    major = chunk_map.version.time + 1
    since = store.clock.tick()
    history = [{"validAfter": since, "shard": recipient}, *chunk.get("history", [])]
    recent = sum(entry["validAfter"] > oldest_snapshot for entry in history)
    moved: Document = {
        **{name: value for name, value in chunk.items() if name != "jumbo"},
        "min": bounds["min"],
        "max": bounds["max"],
        "shard": recipient,
        "lastmod": Timestamp(major, 0),
        "onCurrentShardSince": since,
        "history": history[: recent + 1],
    }
    rest = _remainders(store, chunk_map, chunk, bounds, major)
    if not rest:
        others = [c for c in chunk_map.of_shard(donor, limit=2) if c["_id"] != chunk["_id"]]
        rest = [{**other, "lastmod": Timestamp(major, 1)} for other in others[:1]]
    changes: Changes = [("chunks", moved), *(("chunks", part) for part in rest), *more]
    store.write(changes)


def _remainders(
    store: CatalogStore, chunk_map: ChunkMap, chunk: Document, bounds: Document, major: int
) -> list[Document]:
    """Return the chunks that remain on either side of a range that is moved out of `chunk`."""
    parts: list[Document] = []
    for low, high in ((chunk["min"], bounds["min"]), (bounds["max"], chunk["max"])):
        if chunk_map.key(low) < chunk_map.key(high):
            parts.append(
                {
                    **{name: value for name, value in chunk.items() if name != "jumbo"},
                    "_id": store.world.random.object_id(),
                    "min": low,
                    "max": high,
                    "lastmod": Timestamp(major, len(parts) + 1),
                }
            )
    return parts


def chunk_bytes(store: CatalogStore, row: Document | None = None) -> int:
    """Return the maximum chunk size: the collection's own, or else the cluster-wide setting."""
    configured: Any = None if row is None else row.get("maxChunkSizeBytes")
    if configured:
        return int(configured)
    return Settings(store).chunk_bytes


def mark_jumbo(store: CatalogStore, chunk_map: ChunkMap, chunk: Document) -> None:
    """Flag a chunk as too large to move. The caller must await `store.ready` first."""
    version = Timestamp(chunk_map.version.time, chunk_map.version.inc + 1)
    store.write([("chunks", {**chunk, "jumbo": True, "lastmod": version})])
