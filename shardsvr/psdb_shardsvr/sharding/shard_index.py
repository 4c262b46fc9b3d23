"""The index that orders a collection by its shard key."""

from __future__ import annotations

from psdb_base.sharding.shard_keys import KeyPattern
from psdb_store.indexes.index import Index
from psdb_store.records.collection import Collection


def shard_index(collection: Collection, pattern: KeyPattern) -> Index | None:
    """Return an index that orders documents by the shard key, or None."""
    for index in collection.indexes.values():
        if (
            pattern.is_supported_by(index.spec)
            and "collation" not in collection.options
            and all(index.key_pattern[name] != -1 for name in pattern.names)
            and not index.multikey
        ):
            return index
    return None
