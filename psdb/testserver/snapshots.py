"""Snapshots of a deployment's user data, which the test server keeps in its own memory.

A snapshot is read through a client connection, and `psdb.testserver.restoring` writes it back the
same way. It therefore works for every topology, and survives failovers and chunk migrations.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Collection
from typing import Any, Final

from msgspec import Struct, field

from psdb.testserver.deployment import START_SECONDS_MAX, Deployment
from psdb_base.collection_definitions import INTERNAL_DATABASES
from psdb_base.documents import order
from psdb_base.documents.values import Document
from psdb_base.encoding.bson_codec import encode

_SYSTEM_PREFIX: Final = "system."


class SavedCollection(Struct):
    """A collection or view.

    Attributes:
        indexes: The specifications by name, without that of the `_id` index.
        documents: The BSON of the documents, in natural order.
        by_id: The same by the key of their `_id`, which need not be unique across shards.
        sharding: The `key` and `unique` fields of `shardCollection`, if the collection is sharded.
        chunks: The `min` and `shard` of each chunk, if it is.
    """

    options: Document
    indexes: dict[str, Document] = field(default_factory=dict)
    search_indexes: list[Document] = field(default_factory=list)
    documents: list[bytes] = field(default_factory=list)
    by_id: dict[bytes, list[bytes]] = field(default_factory=dict)
    sharding: Document | None = None
    chunks: list[Document] = field(default_factory=list)


class Snapshot(Struct):
    """The saved collections by namespace.

    Attributes:
        databases: The databases that it covers; empty for all user databases.
        positions: For each replica set, a log index at which its data equaled the snapshot.
    """

    databases: list[str]
    positions: dict[str, int]
    collections: dict[str, SavedCollection] = field(default_factory=dict)

    def covers(self, ns: str) -> bool:
        db, _, name = ns.partition(".")
        if name == "$cmd" or (name.startswith(_SYSTEM_PREFIX) and name != "system.js"):
            return False
        return db in self.databases if self.databases else db not in INTERNAL_DATABASES


class Client:
    """Runs commands on the server that a driver would use, and reads the logs of the primaries."""

    def __init__(self, deployment: Deployment, primaries: dict[str, str]) -> None:
        self._deployment = deployment
        self.primaries = primaries
        routers = deployment.layout.of_role("router")
        self._is_sharded = bool(routers)
        self._address = routers[0].address if routers else next(iter(primaries.values()))

    async def changes(self, replica_set: str, **arguments: int) -> Document:
        command: Document = {"_psdbChanges": 1, **arguments}
        return await self._deployment.command(self.primaries[replica_set], command)

    async def log_positions(self, replica_sets: Collection[str]) -> dict[str, int]:
        """Return the index of the last log entry of each replica set."""
        pages = await asyncio.gather(*map(self.changes, replica_sets))
        return {name: page["index"] for name, page in zip(replica_sets, pages, strict=True)}

    async def run(self, db: str, command: Document) -> Document:
        return await self._deployment.command(self._address, command, db, START_SECONDS_MAX)

    async def rows(self, db: str, command: Document) -> AsyncIterator[Document]:
        """Yield the results of a command that opens a cursor."""
        cursor = (await self.run(db, command))["cursor"]
        batch, name = cursor["firstBatch"], cursor["ns"].partition(".")[2]
        while True:
            for row in batch:
                yield row
            if not cursor["id"]:
                return
            cursor = (await self.run(db, {"getMore": cursor["id"], "collection": name}))["cursor"]
            batch = cursor["nextBatch"]

    async def collections(self) -> dict[str, Document]:
        """Return the options of all collections and views, by namespace."""
        listed = await self.run("admin", {"listDatabases": 1, "nameOnly": True})
        return {
            f"{db}.{row['name']}": row["options"]
            for db in {row["name"] for row in listed["databases"]} - INTERNAL_DATABASES
            async for row in self.rows(db, {"listCollections": 1})
        }

    async def indexes(self, ns: str) -> dict[str, Document]:
        """Return the indexes that `create` does not make, by name."""
        db, _, name = ns.partition(".")
        return {
            spec["name"]: spec
            async for spec in self.rows(db, {"listIndexes": name})
            if spec["name"] != "_id_" and not spec.get("clustered")
        }

    async def sharding(self, ns: str) -> tuple[Document | None, Any]:
        """Return a collection's shard key options and UUID, or None twice if it is unsharded."""
        if self._is_sharded:
            async for row in self.rows("config", {"find": "collections", "filter": {"_id": ns}}):
                if not row.get("unsplittable"):
                    return {"key": row["key"], "unique": row.get("unique", False)}, row["uuid"]
        return None, None


async def take(client: Client, databases: list[str]) -> Snapshot:
    """Save these databases, or all user databases if none is named."""
    if internal := INTERNAL_DATABASES.intersection(databases):
        raise ValueError(f"a snapshot cannot include the {min(internal)} database")
    # The positions come first, so that a write during the copy counts as a change.
    snapshot = Snapshot(databases, await client.log_positions(client.primaries))
    for ns, options in (await client.collections()).items():
        if snapshot.covers(ns):
            snapshot.collections[ns] = await _save(client, ns, options)
    return snapshot


async def _save(client: Client, ns: str, options: Document) -> SavedCollection:
    db, _, name = ns.partition(".")
    saved = SavedCollection(options)
    if "viewOn" in options:
        return saved
    saved.indexes = await client.indexes(ns)
    if "timeseries" not in options:
        saved.search_indexes = await _search_indexes(client, db, name)
    async for document in client.rows(db, {"find": name}):
        saved.documents.append(raw := encode(document))
        saved.by_id.setdefault(order.key(document.get("_id")), []).append(raw)
    saved.sharding, uuid = await client.sharding(ns)
    if saved.sharding is not None:
        chunks: Document = {"find": "chunks", "filter": {"uuid": uuid}, "sort": {"min": 1}}
        saved.chunks = [chunk async for chunk in client.rows("config", chunks)]
    return saved


async def _search_indexes(client: Client, db: str, name: str) -> list[Document]:
    """Return the search indexes in the form that `createSearchIndexes` takes."""
    listing: Document = {"aggregate": name, "pipeline": [{"$listSearchIndexes": {}}], "cursor": {}}
    return [
        {"name": row["name"], "type": row["type"], "definition": row["latestDefinition"]}
        async for row in client.rows(db, listing)
    ]
