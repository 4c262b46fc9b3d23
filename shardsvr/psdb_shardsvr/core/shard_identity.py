"""The shard identity: the shard's name, its cluster's id and the address of its config servers."""

from __future__ import annotations

from typing import Final

from bson.objectid import ObjectId

from psdb_base.documents import order
from psdb_base.documents.values import Document
from psdb_shardsvr.core.storage import Storage
from psdb_store.records.record import Record
from psdb_wire.connectors import addresses

VERSION_COLLECTION: Final = "system.version"
SHARD_IDENTITY: Final = "shardIdentity"
TWO_SHARDS: Final = "hasTwoOrMoreShards"
LEAVING: Final = "leaving"
_KEY: Final = order.key(SHARD_IDENTITY)
_VERSION_KEY: Final = order.key(1)


def is_of_cluster(
    shard_id: ObjectId | None, recorded: str | None, cluster_id: ObjectId | None, config: str | None
) -> bool:
    """Return whether a shard with this cluster id and `recorded` config servers is of a cluster.

    If either side does not know its id yet, they must have a config server in common.
    """
    if shard_id is not None and cluster_id is not None:
        return shard_id == cluster_id
    if recorded is None or config is None:
        return True
    return not set(addresses(recorded)).isdisjoint(addresses(config))


class ShardIdentity:
    """Reads the `shardIdentity` document of `admin.system.version`, which is replicated.

    Attributes:
        given_config_host: The address of the config servers if the document has none.
        has_role: The server may be added as a shard. A `mongod` needs `--shardsvr` for that.
    """

    def __init__(self, storage: Storage, *, is_config_server: bool = False) -> None:
        self._is_config_server = is_config_server
        self._storage = storage
        self.given_config_host: str | None = None
        self.has_role = True
        self._cached: tuple[Record | None, Document] = (None, {})

    @property
    def shard_name(self) -> str | None:
        """The shard that this member belongs to; None outside a cluster."""
        return self._document().get("shardName")

    @property
    def cluster_id(self) -> ObjectId | None:
        """The id of the cluster; None outside one, and until an upgraded shard has adopted it."""
        if not self._is_config_server:
            return self._document().get("clusterId")
        version = self._storage.engine.collection("config", "version")
        record = None if version is None else version.by_id(_VERSION_KEY)
        return None if record is None else record.document().get("clusterId")

    @property
    def is_shard(self) -> bool:
        """Whether clients reach this member through a router, whose errors it therefore reports."""
        return self._is_config_server or self.shard_name is not None

    @property
    def is_leaving(self) -> bool:
        """Whether the shard has been removed, and keeps its identity for its remaining readers."""
        return LEAVING in self._document()

    @property
    def has_had_two_shards(self) -> bool:
        """Whether the cluster has ever had a second shard. A shard knows only with `--auth`."""
        if not self._is_config_server:
            return TWO_SHARDS in self._document()
        found = [
            self._storage.engine.collection("config", one) for one in ("shards", "removedShards")
        ]
        return sum(c.count for c in found if c is not None) > 1

    @property
    def config_host(self) -> str | None:
        """The connection string of the cluster's config servers."""
        stored: str | None = self._document().get("configsvrConnectionString")
        return stored or self.given_config_host

    def update(self, fields: Document) -> None:
        """Change fields of the document, if there is one."""
        engine, old = self._storage.engine, self._document()
        if old and (collection := engine.collection("admin", VERSION_COLLECTION)) is not None:
            with engine.unit() as unit:
                unit.put(collection, old | fields)
                unit.commit()

    def _document(self) -> Document:
        collection = self._storage.engine.collection("admin", VERSION_COLLECTION)
        record = None if collection is None else collection.by_id(_KEY)
        if record is not self._cached[0]:
            self._cached = record, {} if record is None else record.document()
        return self._cached[1]
