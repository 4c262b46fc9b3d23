"""A collection as it lies on the shards, whether the catalog has a row of it or not."""

from __future__ import annotations

from collections.abc import AsyncIterator
from dataclasses import dataclass

from psdb_base.errors import Code, MongoError
from psdb_base.shard_keys import KeyPattern
from psdb_base.values import Document
from psdb_configsvr.catalog import chunks
from psdb_configsvr.catalog.context import ClusterContext
from psdb_configsvr.catalog.store import CatalogStore
from psdb_configsvr.shards.participants import command_on


@dataclass(frozen=True, slots=True)
class Source:
    """A collection at one moment.

    Attributes:
        cluster: The catalog and the connections to the shards.
        ns: Its name.
        primary: The primary shard of its database.
        row: Its row of `config.collections`, None without one.
        owned: What each shard owns of it; empty without a row.
        parts: What each shard that has its documents tells of it.

    """

    cluster: ClusterContext
    ns: str
    primary: str
    row: Document | None
    owned: dict[str, Document]
    parts: dict[str, Document]

    @classmethod
    async def look_up(cls, cluster: ClusterContext, ns: str) -> Source:
        """Ask the shards; 26 for a collection that is not there, 166 for a view."""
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
        """One part, for what all have alike: uuid, options, indexes."""
        return next(iter(self.parts.values()))

    @property
    def definition(self) -> Document:
        """What a shard makes a part by."""
        indexes = [spec for spec in self.first["indexes"] if spec["name"] != "_id_"]
        return {"options": self.first["options"], "indexes": indexes}

    def total(self, figure: str) -> int:
        """Return `count` or `size` over all parts, orphans included."""
        return sum(int(part[figure]) for part in self.parts.values())

    async def values(
        self, shard: str, pattern: KeyPattern, rate: float
    ) -> AsyncIterator[list[Document]]:
        """Give a key's values in a share of a shard's documents, in the order of insertion."""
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
        """Return the places that about so many documents have under a key."""
        rate = size / max(1, self.total("count"))
        return [
            pattern.place(values)
            for shard in self.parts
            async for batch in self.values(shard, pattern, rate)
            for values in batch
        ]

    async def make_part(self, shard: str) -> None:
        """See that a shard has the collection, if only an empty one."""
        await command_on(
            self.cluster,
            shard,
            {"_shardsvrMakePart": 1, "ns": self.ns, "uuid": self.first["uuid"], **self.definition},
        )


def ownership(store: CatalogStore, ns: str) -> dict[str, Document]:
    """Return what each shard owns of a collection now."""
    row = store.find("collections", ns)
    if row is None:
        return {}
    found = chunks.Map(store, row)
    return {shard: found.ownership(shard) for shard in found.owners}
