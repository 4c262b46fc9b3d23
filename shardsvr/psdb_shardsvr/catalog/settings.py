"""Cluster-wide settings: default read and write concerns, cluster parameters, the write block.

They are ordinary documents in the `config` database, so they survive restarts and failovers and are
visible on every member of a replica set. Each is cached until its record changes. In a sharded
cluster, the router writes them to the config server and to every shard.

| document | meaning |
|---|---|
| `config.settings` `ReadWriteConcernDefaults` | as in MongoDB |
| `config.clusterParameters` by parameter name | as in MongoDB |
| `config.user_writes_critical_sections` `""` | exists while `setUserWriteBlockMode` is on |
| `config.psdbBackups` by destination | see `backup_records`; not copied to the shards |
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final

from psdb_base.documents import order
from psdb_base.documents.values import Document
from psdb_shardsvr.catalog.local_catalog import LocalCatalog
from psdb_shardsvr.core.storage import Storage

if TYPE_CHECKING:
    from psdb_store.records.record import Record

CONCERNS: Final = ("settings", "ReadWriteConcernDefaults")
OPLOG_NOTE: Final = ("oplogNotes", "latest")
WRITE_BLOCK: Final = ("user_writes_critical_sections", "")
PARAMETERS: Final = "clusterParameters"
BACKUPS: Final = "psdbBackups"
DEFAULT_MAX_TIME: Final = (PARAMETERS, "defaultMaxTimeMS")
CHANGE_STREAM_OPTIONS: Final = (PARAMETERS, "changeStreamOptions")
_NONE: Final[Document] = {}
_NO_COLLECTIONS: Final[dict[str, Any]] = {}


class Settings:
    """Cached access to the settings in the member's `config` database, read by every command."""

    def __init__(self, storage: Storage, catalog: LocalCatalog) -> None:
        self._storage = storage
        self._catalog = catalog
        self._known: dict[tuple[str, str], tuple[Record, Document]] = {}
        self._keys: dict[tuple[str, str], bytes] = {}
        self._shapes: tuple[Document, dict[str, Document]] = (_NONE, {})

    @property
    def any_set(self) -> bool:
        """Whether any setting was ever stored. If not, commands skip the lookups."""
        found = self._storage.engine.catalog.by_name.get("config", _NO_COLLECTIONS)
        return CONCERNS[0] in found or PARAMETERS in found or WRITE_BLOCK[0] in found

    def get(self, place: tuple[str, str]) -> Document:
        """Return a setting's document, or {} if it is not set."""
        collection = self._storage.engine.collection("config", place[0])
        if collection is None:
            return _NONE
        key = self._keys.get(place)
        if key is None:
            key = self._keys[place] = order.key(place[1])
        record = collection.by_id(key)
        if record is None:
            return _NONE
        known = self._known.get(place)
        if known is None or known[0] is not record:
            known = self._known[place] = (record, dict(record.document()))
        return known[1]

    def query_settings(self) -> dict[str, Document]:
        """Return the elements of the `querySettings` parameter, by shape hash."""
        document = self.get((PARAMETERS, "querySettings"))
        if self._shapes[0] is not document:
            rows: list[Document] = document.get("settingsArray", [])
            self._shapes = (document, {row["queryShapeHash"]: row for row in rows})
        return self._shapes[1]

    def documents(self, name: str) -> dict[str, Document]:
        """Return the settings in one collection, by their names."""
        collection = self._storage.engine.collection("config", name)
        if collection is None:
            return {}
        found = [record.document() for record in collection.scan(None, 10_000)]
        return {document["_id"]: document for document in found}

    async def put(self, place: tuple[str, str], document: Document | None) -> None:
        """Replace a setting's document, or delete it for None, and wait for the commit."""
        collection = await self._catalog.for_write("config", place[0])
        with self._storage.engine.unit() as unit:
            if document is None:
                unit.remove(collection, place[1])
            else:
                unit.put(collection, {"_id": place[1], **document})
            unit.commit()
        await self._storage.engine.committed(self._storage.engine.log_end)


def default_concern(settings: Settings, kind: str) -> Document:
    """Return the configured default concern, or {} for the implicit default.

    `kind` is `defaultReadConcern` or `defaultWriteConcern`.
    """
    concern: Any = settings.get(CONCERNS).get(kind)
    return concern or _NONE
