"""Shard versions and database versions, which let a shard detect stale routing.

A collection version consists of an epoch and a timestamp, which change each time the collection is
sharded, and a major and a minor number, which grow with every change to its chunks. A shard's
version is the highest version among its chunks. Two versions describe the same placement if they
differ at most in the minor number. The wire forms are those of MongoDB's routers: `{t, e, v}` for a
shard version and `{uuid, timestamp, lastMod}` for a database version.
"""

from __future__ import annotations

from typing import Any, Final

from bson.objectid import ObjectId
from bson.timestamp import Timestamp
from msgspec import Struct

from psdb_base.documents.values import Document
from psdb_base.encoding import bson_codec
from psdb_base.errors import Code, MongoError

NO_EPOCH: Final = ObjectId(bytes(12))
NO_TIME: Final = Timestamp(0, 0)

CONFIG_SHARD: Final = "config"
"""The shard name of the config servers when they take part in a transaction."""


class ShardVersion(Struct, frozen=True):
    """The version of a collection's chunks, on one shard or across the cluster."""

    epoch: ObjectId
    timestamp: Timestamp
    major: int
    minor: int

    @classmethod
    def parse(cls, document: Any) -> ShardVersion:
        """Parse `{t, e, v}`. Raises FailedToParse (9) if it is malformed."""
        try:
            epoch, timestamp, placed = document["e"], document["t"], document["v"]
        except (KeyError, TypeError) as error:
            raise MongoError(Code.FAILED_TO_PARSE, "malformed shardVersion") from error
        if (type(epoch), type(timestamp), type(placed)) != (ObjectId, Timestamp, Timestamp):
            raise MongoError(Code.FAILED_TO_PARSE, "malformed shardVersion")
        if epoch == NO_EPOCH:
            return UNSHARDED
        return cls(epoch, timestamp, placed.time, placed.inc)

    @property
    def document(self) -> Document:
        """The wire form, `{t, e, v}`."""
        return {"t": self.timestamp, "e": self.epoch, "v": self.placed}

    @property
    def placed(self) -> Timestamp:
        """The major and minor numbers as a timestamp, which is how MongoDB encodes them."""
        return Timestamp(self.major, self.minor)

    @property
    def is_sharded(self) -> bool:
        return self is not UNSHARDED

    def agrees(self, other: ShardVersion) -> bool:
        """Return whether two versions describe the same placement of documents."""
        return (
            self.major == other.major
            and self.timestamp == other.timestamp
            and self.epoch == other.epoch
        )


UNSHARDED: Final = ShardVersion(NO_EPOCH, NO_TIME, 0, 0)
"""The singleton version of unsharded collections."""


def original_uuid(row: Document) -> Any:
    """Return the UUID that identifies a collection's catalog entry across reshardings."""
    return row.get("firstUUID", row["uuid"])


class RoutingMetadata:
    """The routing metadata that a router attaches to a request for a shard.

    Attributes:
        shard: The expected shard version of the collection, or None to skip the check.
        database: The expected database version, or None to skip the check.
        ranges: The key ranges that a statement is restricted to, or None for all. The router's
            multi-writes use this.
        is_past: `ranges` are those that the shard owned at the time of a snapshot read, and may
            have left it since.
        sources: The expected versions of other namespaces that the request reads.
        attempt: `{of, id, round}`: a session's statement, and the id and order of an attempt at it.
        upserted: The document to insert if nothing matches. The router builds it, because it needs
            the shard key to choose the shard.
    """

    __slots__ = (
        "_elements", "attempt", "database", "is_past", "ranges", "shard", "sources", "upserted",
    )  # fmt: skip

    def __init__(
        self,
        shard: ShardVersion | None = None,
        database: Document | None = None,
        ranges: list[Any] | None = None,
        sources: list[Any] | None = None,
        attempt: Document | None = None,
        upserted: Document | None = None,
        *,
        is_past: bool = False,
    ) -> None:
        self.is_past = is_past
        self.upserted = upserted
        self.attempt = attempt
        self.shard = shard
        self.database = database
        self.ranges = ranges
        self.sources = sources
        self._elements: bytes | None = None

    @staticmethod
    def of_sources(versions: dict[str, RoutingMetadata]) -> RoutingMetadata:
        """Return the metadata of a request that depends on the versions of several namespaces."""
        rows = [{"ns": ns, **routed.document} for ns, routed in versions.items()]
        return RoutingMetadata(sources=rows)

    @property
    def document(self) -> Document:
        """The metadata as command fields."""
        document: Document = {}
        if self.shard is not None:
            document["shardVersion"] = self.shard.document
        if self.database is not None:
            document["databaseVersion"] = self.database
        if self.ranges is not None:
            document["$pastRanges" if self.is_past else "$shardRanges"] = self.ranges
        if self.sources is not None:
            document["$namespaceVersions"] = self.sources
        if self.attempt is not None:
            document["$attempt"] = self.attempt
        if self.upserted is not None:
            document["$upserted"] = self.upserted
        return document

    @property
    def elements(self) -> bytes:
        """The metadata as BSON elements, ready to be appended to an encoded command."""
        if self._elements is None:
            self._elements = bson_codec.encode(self.document)[4:-1]
        return self._elements
