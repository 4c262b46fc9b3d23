"""The resharding donor, which reads a collection in batches while writes to it continue.

The donor is stateless: each request carries the position reached in the collection and in the log.
A reply is sent only after its data is committed, and record ids are the same on all members, so a
new primary can continue from the same position.

Invariant: after a batch is applied, the copies of all records up to `scanned` are at least as new
as log index `entry`.
"""

from __future__ import annotations

import asyncio
from bisect import bisect_right
from typing import TYPE_CHECKING, Final

from bson.binary import Binary

from psdb_base.documents.values import Document
from psdb_base.limits import YIELD_DOCUMENTS
from psdb_base.sharding.shard_keys import KeyPattern, Ranges
from psdb_store.records.collection import Collection
from psdb_store.records.record import Record

if TYPE_CHECKING:
    from psdb_store.engine import Engine

BATCH_DOCUMENTS: Final = 1000
_BATCH_BYTES: Final = 4 * 2**20
_PIN_SECONDS: Final = 60.0
"""How long the log is retained for the next request."""


class Batch:
    """A batch of documents, grouped by recipient shard.

    Args:
        plan: The new `key` and its `chunks`, and for a sharded collection the ranges `owned` here.

    Attributes:
        changed: The ids of records whose earlier copies, on any recipient, are outdated.
    """

    def __init__(self, plan: Document) -> None:
        self._pattern = KeyPattern(plan["key"])
        self._lows = [self._pattern.bound_key(chunk["min"]) for chunk in plan["chunks"]]
        self._shards = [chunk["shard"] for chunk in plan["chunks"]]
        self._owned: tuple[KeyPattern, Ranges] | None = None
        if "owned" in plan:
            old = KeyPattern(plan["owned"]["key"])
            self._owned = old, old.ranges(plan["owned"]["ranges"])
        self._parts: dict[str, dict[int, bytes]] = {}
        self._bytes = 0
        self.changed: dict[int, None] = {}

    def add(self, record: Record) -> bool:
        """Add a record unless it is an orphan. Return False if the batch is full."""
        if self._bytes and self._bytes + len(record.raw) > _BATCH_BYTES:
            return False
        document = record.document()
        if self._owned is None or self._owned[1].contains(self._owned[0].key(document)):
            shard = self._shards[bisect_right(self._lows, self._pattern.key(document)) - 1]
            self._parts.setdefault(shard, {})[record.rid] = record.raw
            self._bytes += len(record.raw)
        return True

    def parts(self) -> list[Document]:
        """Return the documents for each recipient."""
        return [
            {"shard": shard, "origins": list(part), "documents": Binary(b"".join(part.values()))}
            for shard, part in self._parts.items()
        ]


async def read(
    engine: Engine, collection: Collection, plan: Document, position: Document | None
) -> Document:
    """Return the next batch, the new position, and whether cloning and catch-up are done."""
    position = dict(position or {"entry": engine.commit_index, "effect": 0, "scanned": 0})
    asyncio.get_running_loop().call_later(_PIN_SECONDS, engine.log_reader.pin(position["entry"]))
    batch, end = Batch(plan), engine.log_end
    await engine.committed(end)
    await _add_changes(engine, collection, batch, position)
    records = collection.scan(position["scanned"], BATCH_DOCUMENTS)
    cloned = len(records) < BATCH_DOCUMENTS
    for record in records:
        if not batch.add(record):
            cloned = False
            break
        position["scanned"] = record.rid
    return {
        "parts": batch.parts(),
        "changed": list(batch.changed),
        "position": position,
        "cloned": cloned,
        "caughtUp": position["entry"] >= end,
    }


async def _add_changes(
    engine: Engine, collection: Collection, batch: Batch, position: Document
) -> None:
    """Add the current versions of the records that changed after they were copied."""
    uuid = bytes(collection.uuid)
    for entry in await engine.log_reader.read(position["entry"], YIELD_DOCUMENTS):
        effects = [] if entry.kind == "prepare" else entry.effects  # repeated in the commit
        for effect in effects[position["effect"] :]:
            rid = effect.rid
            if effect.uuid == uuid and 0 < rid <= position["scanned"] and rid not in batch.changed:
                record = collection.get(rid)
                if len(batch.changed) >= BATCH_DOCUMENTS or not (
                    record is None or batch.add(record)
                ):
                    return
                batch.changed[rid] = None
            position["effect"] += 1
        position["entry"], position["effect"] = entry.index, 0
