"""The sharding metadata of one shard: the chunks and databases that it owns.

Ownership changes only through entries of this member's log (`psdb_shardsvr.sharding.documents`),
which record what the config server reports.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from psdb_base.documents.values import Document
from psdb_base.sharding.shard_keys import KeyPattern
from psdb_server.optimizations import Optimizations
from psdb_shardsvr.core.peers import ClusterPeers
from psdb_shardsvr.core.shard_identity import ShardIdentity
from psdb_shardsvr.core.storage import Storage
from psdb_shardsvr.sharding import documents as names
from psdb_shardsvr.sharding.critical_sections import CriticalSections, Epoch
from psdb_shardsvr.sharding.documents import Records
from psdb_shardsvr.sharding.ownership import Ownership
from psdb_world.log import Logger

if TYPE_CHECKING:
    from psdb_store.records.collection import Collection
    from psdb_store.records.record import Record
    from psdb_store.write_unit import WriteUnit


class ShardingState:
    """One member's view of its shard's metadata.

    Attributes:
        records: The persistent metadata documents.
        sections: The critical sections.
    """

    def __init__(
        self,
        storage: Storage,
        records: Records,
        identity: ShardIdentity,
        peers: ClusterPeers,
        log: Logger,
        optimizations: Optimizations,
    ) -> None:
        self.optimizations = optimizations
        self._storage = storage
        self.records = records
        self._identity = identity
        self._peers = peers
        self.log = log
        self.sections = CriticalSections(lambda ns: self.ownership(ns) is not None)
        self._tasks_at: tuple[Any, ...] = ()
        self._tasks: dict[str, list[Document]] = {}

    # -- lookups ---------------------------------------------------------------------------------

    def ownership(self, ns: str) -> Ownership | None:
        """Return this shard's ownership of a collection, or None if it is not sharded."""
        found: Ownership | None = self.records.parsed(names.COLLECTIONS, ns, Ownership)
        return found

    @property
    def has_sharded_collections(self) -> bool:
        rows = self.records.collection(names.COLLECTIONS)
        return rows is not None and rows.count > 0

    def has_stranded(self, ns: str) -> bool:
        """Return whether a collection may have unowned documents that no range deletion covers."""
        return bool(self.records.parsed(names.DELETED, ns, _has_stranded))

    def shard_key(self, collection: Collection) -> KeyPattern | None:
        """Return the shard key of a collection, or None if it is not sharded."""
        rows = self.records.collection(names.COLLECTIONS)
        if rows is not None and rows.count:
            own = self.ownership(collection.ns)
            if own is not None and bytes(own.row["uuid"]) == bytes(collection.uuid):
                return own.pattern
        for task in self.tasks(collection.ns):  # its first chunk may be migrating here
            if bytes(task["collectionUuid"]) == bytes(collection.uuid):
                return KeyPattern(task["keyPattern"])
        return None

    def is_orphan(self, collection: Collection, record: Record) -> bool:
        """Return whether a document belongs to another shard: an orphan, or stranded."""
        if not self.tasks(collection.ns) and self.shard_key(collection) is None:
            return False
        own = self.ownership(collection.ns)
        return own is None or not own.ranges or not own.owns(record.document())

    def database(self, db: str) -> Document | None:
        """Return the metadata of a database if this is its primary shard, or else None."""
        return self.records.find(names.DATABASES, db)

    async def is_primary_shard(self, db: str) -> bool:
        """Return whether this is a database's primary shard, asking the config server if needed."""
        if self.database(db) is not None:
            return True
        reply: Document = await self._peers.config.command(
            "admin", {"_configsvrGetDatabase": 1, "database": db}
        )
        row = reply["database"]
        return row is not None and row["primary"] == self._identity.shard_name

    def has_logged_section(self, ns: str, at: int) -> bool:
        """Return whether the log shows a critical section that began by a time and has not ended.

        Its holder logs it before the config server can commit the change. A migration is not yet in
        its section while it is `cloning`, and a write barrier admits reads.
        """
        return any(
            row["ns"] in (ns, ns.partition(".")[0])
            and row.get("phase") != "cloning"
            and names.BARRIER not in row
            and self.records.changed_at(names.COORDINATORS, row["_id"]) <= at
            for row in self.records.all(names.COORDINATORS)
        )

    def tasks(self, ns: str) -> list[Document]:
        """Return the range deletions of a collection."""
        collection = self.records.collection(names.DELETIONS)
        if collection is None or not collection.count:
            return []
        at = tuple(collection.records.values())  # tasks can be updated or rolled back
        if at != self._tasks_at:
            self._tasks = {}
            for task in self.records.all(names.DELETIONS):
                self._tasks.setdefault(task["nss"], []).append(task)
            self._tasks_at = at
        return self._tasks.get(ns, [])

    def is_clean(self, ownership: Ownership, *, in_past: bool = False) -> bool:
        """Return whether `ownership` is current and the collection has no orphans.

        A snapshot read (`in_past`) may still see documents that have since migrated and been
        deleted.
        """
        if in_past and ownership.version.major > 1:
            return False
        if self.has_stranded(ownership.ns):
            return False
        return self.ownership(ownership.ns) is ownership and not self.tasks(ownership.ns)

    # -- refresh from the config server ----------------------------------------------------------

    async def refresh(self, ns: str) -> None:
        """Fetch and store this shard's ownership of a collection.

        A pending range deletion inside an owned range belongs to a committed incoming migration,
        and is removed in the same log entry.
        """
        before, epoch = self.records.get(names.COLLECTIONS, ns), self.sections.epoch_of(ns)
        reply = await self.fetch_metadata(ns)
        await self.records.ready()
        if ns in self.sections.closed:
            return  # the section's holder is about to fetch and log the outcome
        if self.records.get(names.COLLECTIONS, ns) is not before:
            return  # a concurrent refresh may have stored newer metadata
        engine = self._storage.engine
        with engine.unit() as unit:
            self.store_ownership(unit, ns, reply.get("ownership"))
            self.store_database_of(unit, ns, reply, epoch)
            unit.commit()
        await engine.committed(engine.log_end)

    def store_database_of(self, unit: WriteUnit, ns: str, metadata: Document, epoch: Epoch) -> None:
        """Write the database of a collection's metadata, which was requested in an epoch.

        A reply from before a `movePrimary` would make its donor the primary shard again.
        """
        db = ns.partition(".")[0]
        if db not in self.sections.closed and epoch is self.sections.epoch_of(ns):
            self.store_database(unit, db, metadata.get("database"))

    async def fetch_metadata(self, ns: str) -> Document:
        """Fetch this shard's metadata from the config server, incrementally if possible.

        Returns:
            A reply with `ownership` and `database`, each a complete document or None.
        """
        own = self.ownership(ns)
        command: Document = {
            "_configsvrGetOwnership": 1,
            "ns": ns,
            "shard": self._identity.shard_name,
        }
        if own is not None:
            command["timestamp"], command["since"] = own.age
        reply: Document = await self._peers.config.command("admin", command)
        row = reply.get("ownership")
        if own is not None and row is not None and "changed" in row:
            reply["ownership"] = own.updated(row)
        return reply

    async def fetch_outcome(self, ns: str, identifier: Any) -> Document:
        """Fetch the `database`, and the `outcome` of a change, which is None while undecided."""
        command = {"_configsvrGetOwnership": 1, "ns": ns, "shard": self._identity.shard_name}
        reply: Document = await self._peers.config.command("admin", {**command, "id": identifier})
        return reply

    def store_ownership(self, unit: WriteUnit, ns: str, row: Document | None) -> None:
        """Write fetched ownership in a write unit, unless the stored ownership is newer."""
        known = self.ownership(ns)
        if row is None:
            if known is not None:
                self.records.remove(unit, names.COLLECTIONS, ns)
            return
        new = Ownership(row)
        if known is not None and known.age > new.age:
            return
        self.records.put(unit, names.COLLECTIONS, row)
        for task in list(self.tasks(ns)):
            is_incoming = task.get("pending") and task["collectionUuid"] == row["uuid"]
            if is_incoming and new.ranges.covers(*new.pattern.range_of(task["range"])):
                self.records.remove(unit, names.DELETIONS, task["_id"])

    def store_key_change(
        self, unit: WriteUnit, ns: str, before: Ownership | None, row: Document
    ) -> None:
        """Record a shard key change, from which change streams derive an event.

        Only the database's primary shard does this, so that the event appears once.
        """
        event: Document = {
            "_id": ns,
            "uuid": row["uuid"],
            "at": row["timestamp"],
            "shardKey": row["key"],
        }
        if before is None or before.row["uuid"] != row["uuid"]:
            event |= {"unique": row["unique"], "presplitHashedZones": False, "capped": False}
        elif list(before.row["key"].items()) != list(row["key"].items()):
            event["oldShardKey"] = before.row["key"]
        else:
            return
        self.records.put(unit, names.KEYS, event)

    def store_database(self, unit: WriteUnit, db: str, row: Document | None) -> None:
        """Write fetched database metadata in a write unit."""
        if row is None or row["primary"] != self._identity.shard_name:
            if self.database(db) is not None:
                self.records.remove(unit, names.DATABASES, db)
            return
        self.records.put(unit, names.DATABASES, row)


def _has_stranded(deleted: Document) -> bool:
    return bool(deleted.get(names.HAS_STRANDED))
