"""Restoring a snapshot, with work proportional to what has changed.

Each replica set reports from its log which collections and documents changed since the data last
equaled the snapshot. Only those are written, with ordinary commands.
"""

from __future__ import annotations

import asyncio
from collections import defaultdict
from collections.abc import Awaitable, Iterable, Iterator
from contextlib import suppress
from typing import Any, Final

from msgspec import Struct, field

from psdb.testserver.snapshots import Client, SavedCollection, Snapshot
from psdb_base.documents import order
from psdb_base.documents.values import Document
from psdb_base.encoding.bson_codec import decode, encode
from psdb_base.errors import Code, MongoError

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


class _Log(Struct):
    """What the log of one replica set has recorded since a snapshot's position."""

    end: int
    rows: list[Document] = field(default_factory=list)
    has_open_transactions: bool = False


async def restore(client: Client, snapshot: Snapshot) -> None:
    """Make the data equal to a snapshot. No client may write meanwhile."""
    logs = await _read_logs(client, snapshot.positions)
    if logs is None or any(log.has_open_transactions for log in logs.values()):
        await client.run("admin", {"killAllSessions": []})  # they would block the writes
    if logs is None:
        everything = {*snapshot.collections, *await client.collections()}
        await _undo(client, snapshot, {ns: _Changes(redefined=True) for ns in everything})
        snapshot.positions = await client.log_positions(snapshot.positions)
        return
    changed: dict[str, _Changes] = defaultdict(_Changes)
    for log in logs.values():
        for row in log.rows:
            changed[row["ns"]].add(row)
    await _note_new_shard_keys(client, snapshot, changed)
    await _undo(client, snapshot, changed)
    # Skip the writes above. Any that reached another replica set are merely repeated next time.
    written = await client.log_positions([name for name, log in logs.items() if log.rows])
    snapshot.positions = {name: log.end for name, log in logs.items()} | written


async def _read_logs(client: Client, positions: dict[str, int]) -> dict[str, _Log] | None:
    """Read each log to its end. Returns None if a position is no longer retained."""

    async def read(name: str, log: _Log) -> None:
        while True:
            page = await client.changes(name, after=log.end)
            log.end, log.has_open_transactions = page["index"], bool(page["openTransactions"])
            log.rows += page["collections"]
            if not page["more"]:
                return

    logs = {name: _Log(index) for name, index in positions.items()}
    try:
        await _run_all(read(name, log) for name, log in logs.items())
    except MongoError as error:
        if error.code != Code.CAPPED_POSITION_LOST:
            raise
        return None
    return logs


async def _undo(client: Client, snapshot: Snapshot, changed: dict[str, _Changes]) -> None:
    saved = snapshot.collections
    added = {ns: ns.partition(".")[0] for ns in changed if snapshot.covers(ns) and ns not in saved}
    new_databases = set(added.values()) - {ns.partition(".")[0] for ns in saved}
    # Drops come first, because a new database or view may conflict with a saved one.
    for db in new_databases:
        await client.run(db, {"dropDatabase": 1})
    for ns, db in added.items():
        if db not in new_databases:
            await _Target(client, ns).drop()
    await _run_all(
        _Target(client, ns).restore(saved[ns], changed[ns]) for ns in changed if ns in saved
    )


async def _run_all(work: Iterable[Awaitable[None]]) -> None:
    """Run work concurrently. The first error is raised only after all of it has ended."""
    for outcome in await asyncio.gather(*work, return_exceptions=True):
        if outcome is not None:
            raise outcome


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

    async def _run(self, command: str, **arguments: Any) -> None:
        reply = await self._client.run(self._db, {command: self._name, **arguments})
        self._check(reply.get("writeErrors", []))

    def _check(self, errors: list[Document]) -> None:
        if errors:
            raise MongoError(errors[0]["code"], f"cannot restore {self._ns}: {errors[0]['errmsg']}")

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
                return await self._rewrite(saved, moved, [raw for (raw,) in updated])
        return await self._rewrite(saved, changes.updated | moved, [])

    async def _rewrite(
        self, saved: SavedCollection, ids: dict[bytes, Any], replacements: list[bytes]
    ) -> None:
        """Delete documents by `_id`, replace others, and insert the saved ones among the first."""
        inserts = [raw for key in ids for raw in saved.by_id.get(key, ())]
        total = len(saved.documents)
        if inserts and (total <= ORDERED_DOCUMENTS_MAX or len(inserts) > total // 4):
            await self._run("delete", deletes=[{"q": {}, "limit": 0}])
            return await self._insert(saved.documents)
        operations: list[Document] = [
            {"delete": 0, "filter": {"_id": {"$in": [row["_id"] for row in batch]}}, "multi": True}
            for batch in _batches({"_id": value} for value in ids.values())
        ]
        operations += (
            {"update": 0, "filter": {"_id": document["_id"]}, "updateMods": document}
            for document in map(decode, replacements)
        )
        operations += ({"insert": 0, "document": decode(raw)} for raw in inserts)
        for batch in _batches(operations):
            await self._bulk_write(batch)
        return None

    async def _bulk_write(self, operations: list[Document]) -> None:
        """Run operations in one command, which waits for replication only once."""
        command: Document = {"bulkWrite": 1, "ops": operations, "nsInfo": [{"ns": self._ns}]}
        command |= {"errorsOnly": True, "bypassDocumentValidation": True}
        self._check((await self._client.run("admin", command))["cursor"]["firstBatch"])

    async def _insert(self, documents: list[bytes]) -> None:
        for batch in _batches(map(decode, documents)):
            await self._run("insert", documents=batch, bypassDocumentValidation=True)


def _batches(documents: Iterable[Document]) -> Iterator[list[Document]]:
    """Group documents so that each group fits in one command."""
    batch: list[Document] = []
    total = 0
    for document in documents:
        size = len(encode(document))
        if batch and (total + size > _BATCH_BYTES or len(batch) == _BATCH_DOCUMENTS):
            yield batch
            batch, total = [], 0
        batch.append(document)
        total += size
    if batch:
        yield batch
