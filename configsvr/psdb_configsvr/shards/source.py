"""A description of a collection gathered from its shards, whether or not the catalog tracks it."""

from __future__ import annotations

from collections.abc import AsyncIterator

from msgspec import Struct

from psdb_base.documents.values import Document
from psdb_base.errors import Code, MongoError
from psdb_base.sharding.shard_keys import KeyPattern
from psdb_configsvr.catalog import chunks
from psdb_configsvr.catalog.context import ClusterContext
from psdb_configsvr.catalog.store import CatalogStore
from psdb_configsvr.shards.participants import command_on


class Source(Struct, frozen=True):
    """A collection's metadata at one point in time.

    Attributes:
        cluster: The catalog and the connections to the shards.
        primary: The primary shard of its database.
        row: Its `config.collections` document, or None if it is untracked.
        owned: Each shard's owned ranges. Empty if the collection is untracked.
        parts: Each owning shard's description of its part of the collection.
    """

    cluster: ClusterContext
    ns: str
    primary: str
    row: Document | None
    owned: dict[str, Document]
    parts: dict[str, Document]

    @classmethod
    async def look_up(cls, cluster: ClusterContext, ns: str) -> Source:
        """Query the shards. Raises NamespaceNotFound (26) or CommandNotSupportedOnView (166)."""
        database = cluster.store.find("databases", ns.partition(".")[0])
        if database is not None:
            row, owned = cluster.store.find("collections", ns), ownership(cluster.store, ns)
            command: Document = {"_shardsvrDescribePart": 1, "ns": ns, "settled": True}
            parts = {
                shard: await command_on(cluster, shard, command)
                for shard in owned or [database["primary"]]
            }
            if all(part["exists"] for part in parts.values()):
                return cls(cluster, ns, database["primary"], row, owned, parts)
        raise MongoError(Code.NAMESPACE_NOT_FOUND, f"Namespace {ns} not found")

    @property
    def first(self) -> Document:
        """Any one part, for the properties that all share: UUID, options and indexes."""
        return next(iter(self.parts.values()))

    @property
    def definition(self) -> Document:
        """The options and indexes needed to create the collection on another shard."""
        indexes = [spec for spec in self.first["indexes"] if spec["name"] != "_id_"]
        return {"options": self.first["options"], "indexes": indexes}

    def total(self, statistic: str) -> int:
        """Return the sum of `count` or `size` over all parts, including orphans."""
        return sum(int(part[statistic]) for part in self.parts.values())

    async def values(
        self, shard: str, pattern: KeyPattern, rate: float
    ) -> AsyncIterator[list[Document]]:
        """Yield the key values of a fraction `rate` of a shard's documents, in insertion order."""
        after = 0
        while after is not None:
            reply = await command_on(
                self.cluster,
                shard,
                {
                    "_shardsvrSampleKeys": 1,
                    "ns": self.ns,
                    "uuid": self.first["uuid"],
                    "key": pattern.spec,
                    "rate": rate,
                    "after": after,
                },
            )
            after = reply["after"]
            yield reply["values"]

    async def sample(self, pattern: KeyPattern, size: int) -> list[Document]:
        """Return the shard key positions of a sample of about `size` documents."""
        rate = size / max(1, self.total("count"))
        return [
            pattern.place(values)
            for shard in self.parts
            async for batch in self.values(shard, pattern, rate)
            for values in batch
        ]

    async def make_part(self, shard: str) -> None:
        """Create the collection on a shard, empty, unless it exists there."""
        await command_on(
            self.cluster,
            shard,
            {"_shardsvrMakePart": 1, "ns": self.ns, "uuid": self.first["uuid"], **self.definition},
        )


def ownership(store: CatalogStore, ns: str) -> dict[str, Document]:
    """Return each shard's current ownership of a collection."""
    row = store.find("collections", ns)
    if row is None:
        return {}
    chunk_map = chunks.ChunkMap(store, row)
    return {shard: chunk_map.ownership(shard) for shard in chunk_map.owners}
