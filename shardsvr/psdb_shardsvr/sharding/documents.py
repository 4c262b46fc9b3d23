"""A shard's persistent sharding metadata, kept in ordinary collections of its `config` database.

The documents change through the log like any others, so they survive crashes, roll back with their
entries and are identical on all members of a replica set.

| collection | each document holds |
|---|---|
| `cache.collections` | the ranges and version that this shard owns of a collection |
| `cache.databases` | the version of a database whose primary shard this is |
| `migrationCoordinators` | the state of an outgoing migration or a DDL critical section |
| `rangeDeletions` | a range that may contain orphans |
| `cache.deletions` | the most recently deleted ranges of a collection |
| `movePrimaryCopies` | a collection that an undecided `movePrimary` has created here |
| `createdParts` | the UUID of a collection that the cluster has created here to hold chunks |
| `cache.keys` | the last shard key change of a collection, for change streams |
"""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING, Any, Final

from psdb_base.documents import order
from psdb_base.documents.values import Document
from psdb_shardsvr.catalog.local_catalog import LocalCatalog
from psdb_shardsvr.core.storage import Storage
from psdb_store.records.collection import Collection
from psdb_store.records.record import Record

if TYPE_CHECKING:
    from psdb_store.write_unit import WriteUnit


COLLECTIONS: Final = "cache.collections"
DATABASES: Final = "cache.databases"
COORDINATORS: Final = "migrationCoordinators"
DELETIONS: Final = "rangeDeletions"
DELETED: Final = "cache.deletions"
KEYS: Final = "cache.keys"
COPIES: Final = "movePrimaryCopies"
PARTS: Final = "createdParts"
OPTIONAL: Final = (COPIES, PARTS)
"""These are created on first use, and so are not among `ALL`."""
HAS_STRANDED: Final = "hasStranded"
"""The field in `DELETED` that keeps reads filtering after a deletion has spared some documents."""
BARRIER: Final = "barrier"
"""The field in `COORDINATORS` of a critical section that is not closed yet, and admits reads."""
ALL: Final = (COLLECTIONS, DATABASES, COORDINATORS, DELETIONS, DELETED, KEYS)
_PARSED_MAX: Final = 10_000


class Records:
    """Access to the metadata collections, with a cache of parsed documents."""

    def __init__(self, storage: Storage, catalog: LocalCatalog) -> None:
        self._storage = storage
        self._catalog = catalog
        self._parsed: dict[tuple[str, str], tuple[Any, Any]] = {}

    async def ready(self) -> None:
        """Create the collections. Do not await between this call and `put`."""
        for name in ALL:
            await self._catalog.for_write("config", name)

    def collection(self, name: str) -> Collection | None:
        """Return a metadata collection, or None before its first use."""
        return self._storage.engine.collection("config", name)

    def get(self, name: str, identifier: Any) -> Record | None:
        collection = self._storage.engine.collection("config", name)
        return None if collection is None else collection.by_id(order.key(identifier))

    def changed_at(self, name: str, identifier: Any) -> int:
        """Return the time of a document's last change, or 0 if it does not exist."""
        record = self.get(name, identifier)
        return 0 if record is None else record.at

    def find(self, name: str, identifier: Any) -> Document | None:
        record = self.get(name, identifier)
        return None if record is None else record.document()

    def parsed[T](self, name: str, identifier: str, parse: Callable[[Document], T]) -> T | None:
        """Return a parsed document, cached until its record changes."""
        record = self.get(name, identifier)
        if record is None:
            return None
        if len(self._parsed) > _PARSED_MAX:
            self._parsed.clear()  # on a secondary, `remove` never runs to evict entries
        known = self._parsed.get((name, identifier))
        if known is not None and known[0] is record:
            same: T = known[1]
            return same
        value = parse(record.document())
        self._parsed[name, identifier] = record, value
        return value

    def all(self, name: str) -> list[Document]:
        """Return all documents of a collection, oldest first."""
        collection = self._storage.engine.collection("config", name)
        if collection is None or not collection.count:
            return []
        return [record.document() for record in collection.scan(None, 1_000_000)]

    def put(self, unit: WriteUnit, name: str, document: Document) -> None:
        """Insert or replace a document within a write unit."""
        collection = self._storage.engine.collection("config", name)
        assert collection is not None, "ready() comes first"
        unit.put(collection, document)

    def remove(self, unit: WriteUnit, name: str, identifier: Any) -> None:
        """Delete a document within a write unit, if it exists."""
        if type(identifier) is str:
            self._parsed.pop((name, identifier), None)
        collection = self._storage.engine.collection("config", name)
        if collection is not None:
            unit.remove(collection, identifier)

    async def write(
        self,
        *,
        put: list[tuple[str, Document]] | None = None,
        remove: list[tuple[str, Any]] | None = None,
    ) -> None:
        """Upsert and delete documents in one log entry, and wait for the commit."""
        await self.ready()
        engine = self._storage.engine
        with engine.unit() as unit:
            for name, document in put or ():
                self.put(unit, name, document)
            for name, identifier in remove or ():
                self.remove(unit, name, identifier)
            unit.commit()
        await engine.committed(engine.log_end)
