"""Low-level access to the `config.*` collections in the config server's own storage.

Reads return the stored documents themselves, which callers must not modify.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Final

from bson.datetime_ms import DatetimeMS

from psdb_base.documents import order
from psdb_base.documents.values import Document
from psdb_base.limits import YIELD_DOCUMENTS
from psdb_base.scheduling.pausing import yield_point
from psdb_query.bounds.ranges import PREFIX_END
from psdb_shardsvr.catalog.local_catalog import LocalCatalog
from psdb_shardsvr.core.storage import Storage
from psdb_store.records.collection import Collection
from psdb_world.hybrid_clock import HybridClock
from psdb_world.ports import World

Changes = list[tuple[str, Document]]
"""Documents to insert or replace, each with the name of its collection."""
COORDINATORS: Final = "ddlCoordinators"
"""The collection that holds the state of catalog changes in progress."""
LOG_BYTES: Final = {"actionlog": 20 * 2**20, "changelog": 200 * 2**20}
"""The sizes of the capped collections of past events, as in MongoDB."""


_INDEXES: Final[dict[str, tuple[Document, ...]]] = {
    "chunks": (
        {"uuid": 1, "min": 1},
        {"uuid": 1, "shard": 1, "min": 1},
        {"uuid": 1, "lastmod": 1},
        {"uuid": 1, "shard": 1, "lastmod": 1},
    )
}
"""The last index is specific to PSDB: it yields a shard's version in one lookup."""


def index_specifications(collection: str) -> list[Document]:
    """Return the indexes of a catalog collection, other than that of `_id`."""
    return [
        {"v": 2, "key": key, "name": "_".join(f"{field}_1" for field in key), "unique": True}
        for key in _INDEXES.get(collection, ())
    ]


def _capped(log: str) -> Document:
    return {"capped": True, "size": LOG_BYTES[log]}


class CatalogStore:
    """Reads and writes the collections of the sharding catalog.

    Attributes:
        world, clock: The sources of the identifiers and times in catalog documents.

    """

    def __init__(
        self,
        storage: Storage,
        catalog: LocalCatalog,
        world: World,
        clock: HybridClock,
        host: Callable[[], str],
    ) -> None:
        self.storage = storage
        self.catalog = catalog
        self.world = world
        self.clock = clock
        self._host = host

    async def ready(self, *names: str) -> None:
        """Create missing collections and indexes. Do not await between this and `write`."""
        for name in names:
            collection = await self.catalog.for_write("config", name)
            for spec in index_specifications(name):
                if spec["name"] not in collection.indexes:
                    await self.catalog.change(self.storage.engine.create_index(collection, spec))
                    return await self.ready(*names)
        return None

    def ordered(
        self,
        name: str,
        index: str,
        prefix: list[Any],
        low: Any = None,
        high: Any = None,
        *,
        reverse: bool = False,
        limit: int = 10_000_000,
    ) -> list[Document]:
        """Scan one of the indexes that `ready` creates.

        Args:
            name: The collection name.
            prefix: The values of the index's leading fields.
            low: The inclusive lower bound of the next field, or None.
            high: The exclusive upper bound of the next field, or None.
        """
        collection = self.storage.engine.collection("config", name)
        if collection is None:
            return []
        first = b"".join(order.key(value) for value in prefix)
        found = collection.indexes[index].scan(
            first if low is None else first + order.key(low),
            first + (PREFIX_END if high is None else order.key(high)),
            reverse=reverse,
            limit=limit,
        )
        return [collection.records[rid].document() for _key, rid in found]

    def write(self, changes: Changes, removed: list[tuple[str, Any]] | None = None) -> None:
        """Write and remove documents in one log entry. The caller must await `ready` first."""
        with self.storage.engine.unit() as unit:
            for name, identifier in removed or ():
                collection = self.storage.engine.collection("config", name)
                if collection is not None:
                    unit.remove(collection, identifier)
            for name, document in changes:
                collection = self.storage.engine.collection("config", name)
                assert collection is not None, "self.ready() comes first"
                unit.put(collection, document)
            unit.commit()

    async def settled(self) -> None:
        """Wait for all writes to commit. Raises NotWritablePrimary (10107) after a stepdown."""
        self.storage.engine.writer.check_writable()
        await self.storage.engine.committed(self.storage.engine.log_end)

    async def remove(self, name: str, identifier: Any) -> None:
        """Delete a catalog document by its `_id`."""
        await self.ready(name)
        self.write([], [(name, identifier)])

    def documents(self, name: str) -> list[Document]:
        """Return all documents of a catalog collection, in `_id` order."""
        return sorted(self.unordered(name), key=lambda document: order.key(document["_id"]))

    def shards(self) -> list[Document]:
        """Return the shards that can hold chunks, which excludes foreign shards."""
        return [row for row in self.documents("shards") if "engine" not in row]

    def unordered(self, name: str) -> list[Document]:
        """Return all documents of a catalog collection, in storage order."""
        collection: Collection | None = self.storage.engine.collection("config", name)
        if collection is None:
            return []
        return [record.document() for record in collection.scan(None, 10_000_000)]

    def find(self, name: str, identifier: Any) -> Document | None:
        """Return a catalog document by its `_id`, or None."""
        collection = self.storage.engine.collection("config", name)
        if collection is None:
            return None
        record = collection.by_id(order.key(identifier))
        return None if record is None else record.document()

    async def cap_logs(self) -> None:
        """Cap the logs of past events that an earlier version created.

        The excess is deleted in slices first, or else the next event would evict it in one entry.
        """
        engine = self.storage.engine
        for name, size in LOG_BYTES.items():
            while (log := engine.collection("config", name)) is not None and not log.is_capped:
                log = await self.catalog.for_write("config", name)
                if log.data_size_bytes <= size:
                    options = log.options | _capped(name)
                    await self.catalog.change(
                        engine.set_options(log, options, {"cappedSize": size})
                    )
                    continue
                with engine.unit() as unit:
                    for record in log.scan(None, YIELD_DOCUMENTS):
                        if log.data_size_bytes > size:
                            unit.delete(log, record)
                    unit.commit()
                await engine.throttle()
                await yield_point()

    async def note(
        self,
        what: str,
        ns: str,
        details: Document,
        *,
        collection: str = "changelog",
        shard: str = "config",
    ) -> None:
        """Record a past event in `config.changelog` or `config.actionlog`."""
        now = self.world.clock.now_ms()
        if self.storage.engine.collection("config", collection) is None:
            await self.catalog.create_if_missing("config", collection, _capped(collection))
        await self.ready(collection)
        self.write(
            [
                (
                    collection,
                    {
                        "_id": f"{self._host()}-{now}-{self.world.random.object_id()}",
                        "server": self._host(),
                        "shard": shard,
                        "clientAddr": "",
                        "time": DatetimeMS(now),
                        "what": what,
                        "ns": ns,
                        "details": details,
                    },
                )
            ]
        )
