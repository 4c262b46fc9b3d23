"""The virtual collections `local.oplog.rs` and `local.system.replset`.

The oplog's collection in the catalog is an empty placeholder. Queries on it read the retained
entries of the replicated log (`psdb_shardsvr.reads.oplog`).
"""

from __future__ import annotations

from typing import Any, Final

from psdb_base.documents.values import Document
from psdb_base.encoding.bson_codec import encode
from psdb_base.errors import Code, MongoError
from psdb_shardsvr.core.storage import Storage
from psdb_store.records.collection import Collection, Record

OPLOG: Final = "oplog.rs"
CONFIG: Final = "system.replset"
VIRTUAL: Final = (OPLOG, CONFIG)


class LocalCollections:
    """The replication collections of `local`, which are in the catalog but never persisted."""

    def __init__(self, storage: Storage) -> None:
        self._storage = storage
        self._oplog: Collection | None = None
        self._config: Collection | None = None

    def show(self) -> None:
        """Add the collections to the catalog, once the member belongs to a set."""
        if self._oplog is not None:
            return
        engine = self._storage.engine
        random = engine.world.random
        size = engine.options.oplog_bytes
        self._oplog = Collection("local", OPLOG, random.uuid(), {"capped": True, "size": size})
        self._config = Collection("local", CONFIG, random.uuid(), {})
        for c in (self._config,) if engine.is_witness else (self._oplog, self._config):
            c.virtual = True
            engine.catalog.add(c)

    def take_config(self, document: Document) -> None:
        """Make this configuration the only document of `local.system.replset`."""
        c = self._config
        if c is None:
            return
        for record in c.scan(None, 2):
            c.mark_deleted(record, c.id_key_of(record), 0)
            c.purge_tombstone(record.rid)
        c.put(Record(c.next_rid, encode(document), 0), c.id_key(document["_id"]), None)
        c.dirty.clear()

    def measure(self) -> None:
        """Update the oplog collection's count and size from the log, for statistics."""
        oplog, engine = self._oplog, self._storage.engine
        if oplog is not None:
            oplog.count = max(0, engine.commit_index - engine.journal.first_index + 1)
            oplog.data_size_bytes = engine.journal.size_bytes
            oplog.options = {"capped": True, "size": engine.options.oplog_bytes}


def check_write(db: str, target: Any, name: str) -> None:
    """Raise IllegalOperation (20) if a command would modify a replication collection."""
    if db != "local":
        return
    if name == "dropDatabase":
        raise MongoError(
            Code.ILLEGAL_OPERATION, "Cannot drop 'local' database while replication is active"
        )
    if target in VIRTUAL:
        advice = "; use replSetReconfig, with force if need be" if target == CONFIG else ""
        raise MongoError(
            Code.ILLEGAL_OPERATION, f"cannot write to local.{target}: replication keeps it{advice}"
        )


def is_log(collection: Collection) -> bool:
    """Return whether a collection is the virtual oplog."""
    return collection.virtual and collection.name == OPLOG
