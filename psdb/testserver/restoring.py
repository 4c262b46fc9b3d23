"""Restoring a snapshot, with work proportional to what has changed.

Each replica set reports from its log which collections and documents changed since the data last
equaled the snapshot. Only those are written, with ordinary commands.
"""

from __future__ import annotations

import asyncio
from collections import defaultdict
from collections.abc import Iterable, Iterator
from contextlib import suppress
from typing import Any, Final

from msgspec import Struct, field

from psdb.testserver.deployment import Deployment
from psdb.testserver.snapshots import Client, SavedCollection, Snapshot
from psdb_base import order
from psdb_base.bson_codec import decode, encode
from psdb_base.errors import Code, MongoError
from psdb_base.values import Document

ORDERED_DOCUMENTS_MAX: Final = 1000
"""A collection up to this size is refilled after a deletion, which keeps its natural order."""
_REPLACEMENTS_MIN: Final = 100
"""Beyond this many documents, and a quarter of the collection, refilling it is faster."""
_BATCH_BYTES: Final = 4 * 2**20
_BATCH_DOCUMENTS: Final = 10_000


class _Changes(Struct):
    """The changes to one collection.

    Attributes:
        updated, inserted_or_deleted: The `_id` values by their keys.
        redefined: It was created, dropped, renamed, sharded or given other options.
    """

    updated: dict[bytes, Any] = field(default_factory=dict)
    inserted_or_deleted: dict[bytes, Any] = field(default_factory=dict)
    indexes: bool = False
    redefined: bool = False

    def add(self, row: Document) -> None:
        """Add a row of the reply to `_psdbChanges`."""
        self.updated |= {order.key(value): value for value in row["updated"]}
        self.inserted_or_deleted |= {order.key(value): value for value in row["insertedOrDeleted"]}
        self.indexes |= "indexes" in row
        self.redefined |= "redefined" in row


async def restore(deployment: Deployment, snapshot: Snapshot) -> None:
    """Make the data equal to a snapshot. No client may write meanwhile."""
    client = await Client.connect(deployment)
    changed, open_transactions = await _read_logs(client, snapshot)
    if open_transactions:  # they would block the writes below
        await client.run("admin", {"killAllSessions": []})
    if changed is None:
        everything = {*snapshot.collections, *await client.collections()}
        changed = {ns: _Changes(redefined=True) for ns in everything}
    await _note_new_shard_keys(client, snapshot, changed)
    targets = {ns: _Target(client, ns) for ns in sorted(changed) if snapshot.covers(ns)}
    # Drops come first, because a new database or view may conflict with a saved one.
    for ns in targets.keys() - snapshot.collections.keys():
        await targets.pop(ns).drop()
    for ns, target in targets.items():
        await target.restore(snapshot.collections[ns], changed[ns])
    snapshot.positions = await client.log_positions()


async def _read_logs(client: Client, snapshot: Snapshot) -> tuple[dict[str, _Changes] | None, bool]:
    """Return the changes, or None if they are unknown, and whether a transaction is open."""
    changed: dict[str, _Changes] = defaultdict(_Changes)

    async def read(name: str, index: int) -> bool:
        while True:
            page = await client.changes(name, after=index)
            for row in page["collections"]:
                changed[row["ns"]].add(row)
            if not page["more"]:
                return bool(page["openTransactions"])
            index = page["index"]

    try:
        reads = (read(name, index) for name, index in snapshot.positions.items())
        return changed, any(await asyncio.gather(*reads))
    except MongoError as error:
        if error.code != Code.CAPPED_POSITION_LOST:
            raise
        return None, True


async def _note_new_shard_keys(
    client: Client, snapshot: Snapshot, changed: dict[str, _Changes]
) -> None:
    """Mark the collections whose shard key has changed, which only the config servers log."""
    metadata = changed.get("config.collections", _Changes())
    for ns in (metadata.updated | metadata.inserted_or_deleted).values():
        saved = snapshot.collections.get(ns)
        if saved is not None and (await client.sharding(ns))[0] != saved.sharding:
            changed[ns].redefined = True


class _Target:
    """A collection or view to restore."""

    def __init__(self, client: Client, ns: str) -> None:
        self._client = client
        self._ns = ns
        self._db, _, self._name = ns.partition(".")

    async def _run(self, command: str, **arguments: Any) -> Document:
        reply = await self._client.run(self._db, {command: self._name, **arguments})
        for error in reply.get("writeErrors", ()):
            raise MongoError(error["code"], f"cannot restore {self._ns}: {error['errmsg']}")
        return reply

    async def drop(self) -> None:
        await self._run("drop")

    async def restore(self, saved: SavedCollection, changes: _Changes) -> None:
        # These kinds of collections cannot be repaired document by document.
        if not (changes.redefined or {"capped", "timeseries", "viewOn"} & saved.options.keys()):
            # The repair fails if, for example, an index cannot be dropped.
            with suppress(MongoError):
                return await self._repair(saved, changes)
        return await self._recreate(saved)

    async def _recreate(self, saved: SavedCollection) -> None:
        await self.drop()
        await self._run("create", **saved.options)
        if "viewOn" in saved.options:
            return
        await self._create_indexes(saved, await self._drop_other_indexes(saved))
        if saved.sharding is not None:
            await self._shard(saved.sharding, saved)
        await self._insert(saved.documents)
        if saved.search_indexes:
            await self._run("createSearchIndexes", indexes=saved.search_indexes)

    async def _shard(self, sharding: Document, saved: SavedCollection) -> None:
        run, ns = self._client.run, self._ns
        simple = {"collation": {"locale": "simple"}} if "collation" in saved.options else {}
        await run("admin", {"shardCollection": ns, **sharding, **simple})
        for chunk in saved.chunks[1:]:
            with suppress(MongoError):  # a hashed key begins with some of these bounds
                await run("admin", {"split": ns, "middle": chunk["min"]})
        for chunk in saved.chunks:
            await run("admin", {"moveRange": ns, "min": chunk["min"], "toShard": chunk["shard"]})

    async def _repair(self, saved: SavedCollection, changes: _Changes) -> None:
        kept = await self._drop_other_indexes(saved) if changes.indexes else saved.indexes
        await self._repair_documents(saved, changes)
        await self._create_indexes(saved, kept)

    async def _drop_other_indexes(self, saved: SavedCollection) -> list[str]:
        """Drop the indexes that differ from the saved ones, and return the names of the rest."""
        kept = []
        for name, spec in (await self._client.indexes(self._ns)).items():
            if name in saved.indexes and order.key(spec) == order.key(saved.indexes[name]):
                kept.append(name)
            else:
                await self._run("dropIndexes", index=name)
        return kept

    async def _create_indexes(self, saved: SavedCollection, kept: Iterable[str]) -> None:
        # Without an explicit collation, an index would inherit the collection's.
        default = {"collation": {"locale": "simple"}} if "collation" in saved.options else {}
        if missing := [default | spec for name, spec in saved.indexes.items() if name not in kept]:
            await self._run("createIndexes", indexes=missing)

    async def _repair_documents(self, saved: SavedCollection, changes: _Changes) -> None:
        moved = changes.inserted_or_deleted
        updated = [saved.by_id.get(key, []) for key in changes.updated if key not in moved]
        is_few = len(updated) <= max(len(saved.documents) // 4, _REPLACEMENTS_MIN)
        if is_few and all(len(versions) == 1 for versions in updated):
            # This fails if a shard key has changed, or another document has taken a unique key.
            with suppress(MongoError):
                await self._replace(raw for (raw,) in updated)
                return await self._reinsert(saved, moved)
        return await self._reinsert(saved, changes.updated | moved)

    async def _replace(self, documents: Iterable[bytes]) -> None:
        for batch in _batches(documents):
            updates = [{"q": {"_id": document["_id"]}, "u": document} for document in batch]
            await self._run("update", updates=updates, bypassDocumentValidation=True)

    async def _reinsert(self, saved: SavedCollection, ids: dict[bytes, Any]) -> None:
        """Delete the documents with these `_id` values, and insert those that were saved."""
        documents = [raw for key in ids for raw in saved.by_id.get(key, ())]
        total = len(saved.documents)
        if documents and (total <= ORDERED_DOCUMENTS_MAX or len(documents) > total // 4):
            await self._run("delete", deletes=[{"q": {}, "limit": 0}])
            return await self._insert(saved.documents)
        for batch in _batches(encode({"_id": value}) for value in ids.values()):
            chosen = {"_id": {"$in": [row["_id"] for row in batch]}}
            await self._run("delete", deletes=[{"q": chosen, "limit": 0}])
        return await self._insert(documents)

    async def _insert(self, documents: list[bytes]) -> None:
        for batch in _batches(documents):
            await self._run("insert", documents=batch, bypassDocumentValidation=True)


def _batches(documents: Iterable[bytes]) -> Iterator[list[Document]]:
    """Decode documents, and group them so that each group fits in one command."""
    batch: list[Document] = []
    size = 0
    for raw in documents:
        if batch and (size + len(raw) > _BATCH_BYTES or len(batch) == _BATCH_DOCUMENTS):
            yield batch
            batch, size = [], 0
        batch.append(decode(raw))
        size += len(raw)
    if batch:
        yield batch
