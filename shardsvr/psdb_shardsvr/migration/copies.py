"""Copies of a donor's records, identified by their record ids on the donor.

The `_id` cannot identify them: time series measurements may share one, and if a document moves
between two donors, the second may report it before the first. For the same reason, a copy may
collide with a unique key that an outdated copy still holds. Such a copy is deferred until all the
others are up to date.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING

from psdb_base.documents.values import Document
from psdb_base.encoding import bson_codec
from psdb_base.errors import Code, MongoError
from psdb_base.scheduling.pausing import LARGE_BYTES, yield_point
from psdb_shardsvr.migration.large_copies import LargeCopy, compute_copy, decoded
from psdb_shardsvr.writes import units
from psdb_shardsvr.writes.new_documents import try_plain_documents
from psdb_store.records.collection import Collection
from psdb_store.records.record import Record
from psdb_store.records.rows import inserts

if TYPE_CHECKING:
    from psdb_store.engine import Engine
    from psdb_store.write_unit import WriteUnit


def insert_copies(unit: WriteUnit, collection: Collection, raws: list[bytes]) -> bool:
    """Bulk-insert under consecutive record ids. Return False if per-document checks are needed."""
    found = try_plain_documents(raws) if collection.is_ordinary else None
    if found is None:
        return False
    try:
        unit.write(inserts(collection, raws, *found))
    except MongoError:
        return False
    return True


class Copies:
    """The records that a local collection has received from one donor."""

    def __init__(self, engine: Engine, collection: Collection) -> None:
        self._engine = engine
        self._collection = collection
        self._local_rids: dict[int, int] = {}
        self._deferred: dict[int, bytes] = {}

    async def take(self, batch: Document, check: Callable[[], object]) -> None:
        """Apply a batch: upsert `documents` by their `origins`, and delete the rest of `changed`.

        `check` runs before each write unit and raises if the transfer has been abandoned.
        """
        updates: dict[int, bytes | None] = dict.fromkeys(batch["changed"])
        updates.update(
            zip(batch["origins"], bson_codec.split(bytes(batch["documents"])), strict=True)
        )
        rows = list(updates.items())
        sizes = [len(raw or b"") + self._old_size(origin) for origin, raw in rows]
        for span in units.spans(sizes):
            origin, raw = rows[span.start]
            large = await self._compute(origin, raw) if sizes[span.start] >= LARGE_BYTES else None
            await self._engine.throttle()
            await self._collection.until_free()
            check()
            with self._engine.unit("migration") as unit:
                if large is not None and large.apply(unit, self._old(origin)):
                    self._deferred.pop(origin, None)
                    self._local_rids[origin] = large.rid
                    if raw is None:
                        del self._local_rids[origin]
                else:
                    self._put_all(unit, dict(rows[span]))
                unit.commit()
            await yield_point()

    def _old(self, origin: int) -> Record | None:
        return self._collection.get(self._local_rids.get(origin, 0))

    def _old_size(self, origin: int) -> int:
        old = self._old(origin) if origin in self._local_rids else None
        return 0 if old is None else len(old.raw)

    async def _compute(self, origin: int, raw: bytes | None) -> LargeCopy | None:
        new = None if raw is None else (raw, await decoded(raw))
        old = self._old(origin)
        if old is None and new is None:
            return None
        return await compute_copy(self._engine, self._collection, old, new, "migration")

    def _put_all(self, unit: WriteUnit, updates: dict[int, bytes | None]) -> None:
        raws, first = list(filter(None, updates.values())), self._collection.next_rid
        if (
            len(raws) == len(updates)
            and not self._deferred
            and self._local_rids.keys().isdisjoint(updates)
            and insert_copies(unit, self._collection, raws)
        ):
            self._local_rids.update(zip(updates, range(first, first + len(raws)), strict=True))
            return
        for origin, raw in updates.items():
            self._put(unit, origin, raw)

    def _put(self, unit: WriteUnit, origin: int, raw: bytes | None) -> None:
        collection = self._collection
        self._deferred.pop(origin, None)
        old = collection.get(self._local_rids.pop(origin, 0))
        if raw is not None:
            try:
                new = (
                    unit.insert(collection, raw)
                    if old is None
                    else (unit.update(collection, old, raw))
                )
            except MongoError as error:
                if error.code != Code.DUPLICATE_KEY:
                    raise
                self._deferred[origin] = raw
            else:
                self._local_rids[origin] = new.rid
                return
        if old is not None:
            unit.delete(collection, old)

    def finish(self) -> None:
        """Insert the deferred copies. Raises DuplicateKey (11000) for a real duplicate."""
        with self._engine.unit("migration") as unit:
            for raw in self._deferred.values():
                unit.insert(self._collection, raw)
            unit.commit()
        self._deferred.clear()
