"""The old and new versions of the records that a prepared transaction changes in a collection."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterator
from functools import cache
from typing import Any

from psdb_base.documents import order, paths
from psdb_base.documents.values import MISSING
from psdb_base.scheduling.pausing import paced, pausable
from psdb_query.context import Collation
from psdb_store.records.record import Record


class PreparedVersions:
    """Lists the versions on demand. No index has the new ones, so it hashes them on any path."""

    def __init__(self, versions: Callable[[], list[Record]], ended: asyncio.Event) -> None:
        self.all = cache(versions)
        self._ended = ended
        self._tables: dict[tuple[str, Collation | None], dict[bytes, list[Record]]] = {}

    def retained(self) -> PreparedVersions:
        """Return a copy that outlasts the decision. An open read view must keep the old ones."""
        return PreparedVersions(self.all().copy, asyncio.Event())

    @pausable
    def while_undecided(self, records: list[Record]) -> Iterator[Record]:
        """Yield versions until the decision, after which they may no longer be readable."""
        for record in paced(records, 5):
            if self._ended.is_set():
                return
            yield record

    @pausable
    def with_value(self, path: str, scalar: Any, collation: Collation | None) -> list[Record]:
        if (table := self._tables.get((path, collation))) is None:
            table, parts = {}, paths.split(path)
            for record in self.while_undecided(self.all()):
                values = paced(paths.values_along(record.document(), parts))
                for key in {order.key(each, collation) for each in values if each is not MISSING}:
                    table.setdefault(key, []).append(record)
            self._tables[path, collation] = table
        return table.get(order.key(scalar, collation), [])
