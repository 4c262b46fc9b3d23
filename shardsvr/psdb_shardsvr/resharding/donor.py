"""Reading a collection for its new owners, a batch at a time, while it is written to.

The donor remembers nothing: a request says where the last one has ended, in the collection and in
the log. An answer leaves when what it shows is committed, and numbers of records are the same on
all members, so a new primary goes on from the same position.

Invariant: once a batch is taken, the copies of all records up to `scanned` are as new as the log
up to `entry`, or newer.
"""

from __future__ import annotations

import asyncio
from bisect import bisect_right
from typing import TYPE_CHECKING, Final

from bson.binary import Binary

from psdb_base.shard_keys import KeyPattern, Ranges
from psdb_base.values import Document
from psdb_store.records.collection import Collection
from psdb_store.records.record import Record

if TYPE_CHECKING:
    from psdb_store.engine import Engine

BATCH_DOCUMENTS: Final = 1000
_BATCH_BYTES: Final = 4 * 2**20
_LOG_SLICE: Final = 500
_PIN_SECONDS: Final = 60.0
"""So long the log is kept for the next request."""


class Batch:
    """Documents by the shard that gets them.

    Args:
        plan: The new `key` and its `chunks`; of a sharded collection what is `owned` here.

    Attributes:
        changed: Records whose earlier copies are out of date, wherever they are.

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
        """Take a record, unless it is an orphan; False when there is no room for it."""
        if self._bytes and self._bytes + len(record.raw) > _BATCH_BYTES:
            return False
        document = record.document()
        if self._owned is None or self._owned[1].contains(self._owned[0].key(document)):
            shard = self._shards[bisect_right(self._lows, self._pattern.key(document)) - 1]
            self._parts.setdefault(shard, {})[record.rid] = record.raw
            self._bytes += len(record.raw)
        return True

    def parts(self) -> list[Document]:
        """Return what each shard gets."""
        return [
            {"shard": shard, "origins": list(part), "documents": Binary(b"".join(part.values()))}
            for shard, part in self._parts.items()
        ]


async def read(
    engine: Engine, collection: Collection, plan: Document, position: Document | None
) -> Document:
    """Return the next batch, the position behind it, and whether all is copied and up to date."""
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
    """Add the records that have changed since they were copied, as they are now."""
    uuid = bytes(collection.uuid)
    for entry in await engine.log_reader.read(position["entry"], _LOG_SLICE):
        effects = [] if entry.kind == "prepare" else entry.effects  # its commit has them again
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
