"""Copies of a donor's records, identified by their record ids on the donor.

The `_id` cannot identify them: time series measurements may share one, and if a document moves
between two donors, the second may report it before the first. For the same reason, a copy may
collide with a unique key that an outdated copy still holds. Such a copy is deferred until all the
others are up to date.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import TYPE_CHECKING, Final

from psdb_base import bson_codec
from psdb_base.errors import Code, MongoError
from psdb_base.values import Document
from psdb_shardsvr.writes.documents import try_plain_documents
from psdb_store.records.collection import Collection

if TYPE_CHECKING:
    from psdb_store.engine import Engine
    from psdb_store.write_unit import WriteUnit

_UNIT_DOCUMENTS: Final = 256


def insert_copies(unit: WriteUnit, collection: Collection, raws: list[bytes]) -> bool:
    """Bulk-insert under consecutive record ids. Return False if per-document checks are needed."""
    found = None if collection.options else try_plain_documents(raws)
    return found is not None and unit.insert_all(collection, raws, *found)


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
        for at in range(0, len(rows), _UNIT_DOCUMENTS):
            await self._engine.throttle()
            check()
            with self._engine.unit("migration") as unit:
                self._put_all(unit, dict(rows[at : at + _UNIT_DOCUMENTS]))
                unit.commit()
            await asyncio.sleep(0)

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
