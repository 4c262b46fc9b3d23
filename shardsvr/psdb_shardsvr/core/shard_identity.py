"""The shard identity: the shard's name and the address of its config servers."""

from __future__ import annotations

from typing import Final

from psdb_base.documents import order
from psdb_base.documents.values import Document
from psdb_shardsvr.core.storage import Storage
from psdb_store.records.record import Record

VERSION_COLLECTION: Final = "system.version"
SHARD_IDENTITY: Final = "shardIdentity"
_KEY: Final = order.key(SHARD_IDENTITY)


class ShardIdentity:
    """Reads the `shardIdentity` document of `admin.system.version`, which is replicated.

    Attributes:
        given_config_host: The address of the config servers if the document has none.

    """

    def __init__(self, storage: Storage, *, is_config_server: bool = False) -> None:
        self._is_config_server = is_config_server
        self._storage = storage
        self.given_config_host: str | None = None
        self._cached: tuple[Record | None, Document] = (None, {})

    @property
    def shard_name(self) -> str | None:
        """The shard that this member belongs to; None outside a cluster."""
        return self._document().get("shardName")

    @property
    def is_shard(self) -> bool:
        """Whether clients reach this member through a router, whose errors it therefore reports."""
        return self._is_config_server or self.shard_name is not None

    @property
    def config_host(self) -> str | None:
        """The connection string of the cluster's config servers."""
        stored: str | None = self._document().get("configsvrConnectionString")
        return stored or self.given_config_host

    def _document(self) -> Document:
        collection = self._storage.engine.collection("admin", VERSION_COLLECTION)
        record = None if collection is None else collection.by_id(_KEY)
        if record is not self._cached[0]:
            self._cached = record, {} if record is None else record.document()
        return self._cached[1]
