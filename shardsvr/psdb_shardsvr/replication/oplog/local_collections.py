"""`local.oplog.rs` and `local.system.replset`: what other tools read of a replica set.

The oplog is the log. Its collection in the catalog is empty: whoever reads it reads the log's
entries, as far back as there are any (`psdb_shardsvr.reads.oplog`).
"""

from __future__ import annotations

from typing import Any, Final

from psdb_base.bson_codec import encode
from psdb_base.errors import Code, MongoError
from psdb_base.values import Document
from psdb_shardsvr.core.storage import Storage
from psdb_store.records.collection import Collection, Record

OPLOG: Final = "oplog.rs"
CONFIG: Final = "system.replset"
VIRTUAL: Final = (OPLOG, CONFIG)


class LocalCollections:
    """The collections of `local` that replication shows; in the engine's catalog, unsaved."""

    def __init__(self, storage: Storage) -> None:
        self._storage = storage
        self._oplog: Collection | None = None
        self._config: Collection | None = None

    def show(self) -> None:
        """Enter the collections into the catalog: the member belongs to a set now."""
        if self._oplog is not None:
            return
        engine = self._storage.engine
        random = engine.world.random
        size = engine.options.oplog_bytes
        self._oplog = Collection("local", OPLOG, random.uuid(), {"capped": True, "size": size})
        self._config = Collection("local", CONFIG, random.uuid(), {})
        for c in (self._oplog, self._config):
            c.virtual = True
            engine.catalog.add(c)

    def take_config(self, document: Document) -> None:
        """Have `local.system.replset` hold this configuration."""
        c = self._config
        if c is None:
            return
        for record in c.scan(None, 2):
            c.take_out(record, b"config", 0)
            c.forget_tombstone(record.rid)
        c.put(Record(c.next_rid, encode(document), 0), b"config", None)
        c.dirty.clear()

    def measure(self) -> None:
        """Tell how large the log is, for statistics of the collection that shows it."""
        oplog, engine = self._oplog, self._storage.engine
        if oplog is not None:
            oplog.count = max(0, engine.commit_index - engine.journal.first_index + 1)
            oplog.data_size_bytes = engine.journal.size_bytes

    def check_write(self, db: str, target: Any, name: str) -> None:
        """Raise when a command would change what replication keeps in `local`."""
        if db != "local":
            return
        if name == "dropDatabase":
            raise MongoError(
                Code.ILLEGAL_OPERATION, "Cannot drop 'local' database while replication is active"
            )
        if target in VIRTUAL:
            raise MongoError(
                Code.ILLEGAL_OPERATION, f"cannot write to local.{target}: replication keeps it"
            )


def is_log(collection: Collection) -> bool:
    """Tell whether a collection shows the log."""
    return collection.virtual and collection.name == OPLOG
