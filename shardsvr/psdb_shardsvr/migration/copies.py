"""Copies of other shards' records, known by the numbers that these have there.

An `_id` would not do: measurements may share one, and a document that goes from one donor to
another may be told of by the second before the first. For the same reason a copy may meet a unique
key that an outdated one still has. It is set aside until all others are up to date.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import TYPE_CHECKING, Final

from psdb_base import bson_codec
from psdb_base.errors import Code, MongoError
from psdb_base.values import Document
from psdb_shardsvr.writes.documents import as_they_are
from psdb_store.records.collection import Collection

if TYPE_CHECKING:
    from psdb_store.engine import Engine
    from psdb_store.write_unit import WriteUnit

_UNIT_DOCUMENTS: Final = 256


def insert_copies(unit: WriteUnit, collection: Collection, raws: list[bytes]) -> bool:
    """Insert documents as a batch, under the next numbers; False when one needs a look."""
    found = None if collection.options else as_they_are(raws)
    return found is not None and unit.insert_all(collection, raws, *found)


class Copies:
    """What one donor has given to a collection here."""

    def __init__(self, engine: Engine, collection: Collection) -> None:
        self._engine = engine
        self._collection = collection
        self._here: dict[int, int] = {}
        self._aside: dict[int, bytes] = {}

    async def take(self, batch: Document, check: Callable[[], object]) -> None:
        """Take `documents` with their `origins`; what else has `changed` is not for here now.

        Before each unit `check` is asked, which raises when they are not wanted any more.
        """
        news: dict[int, bytes | None] = dict.fromkeys(batch["changed"])
        news.update(zip(batch["origins"], bson_codec.split(bytes(batch["documents"])), strict=True))
        rows = list(news.items())
        for at in range(0, len(rows), _UNIT_DOCUMENTS):
            await self._engine.throttle()
            check()
            with self._engine.unit("migration") as unit:
                self._put_all(unit, dict(rows[at : at + _UNIT_DOCUMENTS]))
                unit.commit()
            await asyncio.sleep(0)

    def _put_all(self, unit: WriteUnit, news: dict[int, bytes | None]) -> None:
        raws, first = list(filter(None, news.values())), self._collection.next_rid
        if (
            len(raws) == len(news)
            and not self._aside
            and self._here.keys().isdisjoint(news)
            and insert_copies(unit, self._collection, raws)
        ):
            self._here.update(zip(news, range(first, first + len(raws)), strict=True))
            return
        for origin, raw in news.items():
            self._put(unit, origin, raw)

    def _put(self, unit: WriteUnit, origin: int, raw: bytes | None) -> None:
        collection = self._collection
        self._aside.pop(origin, None)
        old = collection.get(self._here.pop(origin, 0))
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
                self._aside[origin] = raw
            else:
                self._here[origin] = new.rid
                return
        if old is not None:
            unit.delete(collection, old)

    def finish(self) -> None:
        """Insert what was set aside; 11000 when two documents really have the same key."""
        with self._engine.unit("migration") as unit:
            for raw in self._aside.values():
                unit.insert(self._collection, raw)
            unit.commit()
        self._aside.clear()
