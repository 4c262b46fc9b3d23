"""The catalog as a snapshot read or a transaction sees it.

On a replica set, a namespace refers to the collection that had it at the snapshot's time, even if
that was dropped or renamed since. A shard of MongoDB instead rejects a snapshot that is older than
the collection's last catalog change, and so does a shard of PSDB.
"""

from __future__ import annotations

from typing import Any

from psdb_base.errors import Code
from psdb_shardsvr.core.shard_identity import ShardIdentity
from psdb_shardsvr.core.storage import Storage
from psdb_shardsvr.sharding.placement_history import check_snapshot_time
from psdb_shardsvr.sharding.state import ShardingState
from psdb_store.records.catalog_history import snapshot_unavailable
from psdb_store.records.collection import Collection
from psdb_store.transactions.transaction import Transaction


class SnapshotCatalog:
    """Resolves namespaces for a snapshot, which is a `Transaction` or a `SnapshotRead`."""

    def __init__(self, storage: Storage, identity: ShardIdentity, sharding: ShardingState) -> None:
        self._storage = storage
        self._identity = identity
        self._sharding = sharding

    def check_ownership(self, collection: Collection, snapshot: Any, code: Code) -> None:
        """Raise an error with `code` if a collection's data has moved since a snapshot."""
        check_snapshot_time(self._sharding, collection.ns, snapshot, code)

    def for_read(self, snapshot: Any, ns: str, latest: Collection | None) -> Collection | None:
        """Return the collection that a snapshot reads. Raises SnapshotUnavailable (246)."""
        seen = self._seen(snapshot, ns, latest, Code.SNAPSHOT_UNAVAILABLE)
        if seen is None or seen.is_view or ns in snapshot.made:
            return seen
        if (seen.dropped or seen.changed_at > snapshot.view.at) and self._identity.is_shard:
            if seen is not latest or self._sharding.ownership(ns) is None:
                raise snapshot_unavailable(ns)
        return seen

    def for_write(
        self, transaction: Transaction, ns: str, latest: Collection | None, moved: Code
    ) -> Collection | None:
        """Return the collection that a transaction writes, or None if it must create one.

        Raises WriteConflict (112) if the collection has changed since the snapshot, and an error
        with the code `moved` if it has moved to this shard since.
        """
        seen = self._seen(transaction, ns, latest, moved)
        if seen is not None and not seen.is_view:
            transaction.check_writable(seen)
        return seen

    def _seen(
        self, snapshot: Any, ns: str, latest: Collection | None, moved: Code
    ) -> Collection | None:
        """Return the collection that has a namespace in a snapshot.

        A transaction sees a collection that it created, even if another operation has since created
        one with that name. Its commit then fails.
        """
        made: Collection | None = snapshot.made.get(ns)
        if made is not None:
            return made
        at = snapshot.view.at
        if latest is not None and latest.db == "local":  # it is not replicated, or is virtual
            return latest
        seen = self._storage.engine.catalog.history.as_of(ns, latest, at)
        if seen is None and self._identity.is_shard:
            # The collection may be older than the snapshot, and have been elsewhere then.
            check_snapshot_time(self._sharding, ns, snapshot, moved)
            if latest is not None and (not snapshot.reads_at_time or self._sharding.ownership(ns)):
                raise snapshot_unavailable(ns)
        return seen
