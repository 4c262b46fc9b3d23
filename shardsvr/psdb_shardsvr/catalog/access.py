"""Collection access: every client operation opens its collections here.

The methods take the operation, so that they can apply what depends on it: its grants
(`psdb_server.auth.grants`), the collections that its transaction has created, its snapshot, and
how long it may wait for a lock. Code that reads or writes the server's own collections uses the
engine or `LocalCatalog` directly.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import Any, Protocol

from psdb_base.documents.values import Document
from psdb_base.errors import Code, MongoError
from psdb_base.former_behavior import Restriction
from psdb_base.identifiers.namespaces import LOCAL
from psdb_query.stages.transactions import check_in_transaction
from psdb_server.auth.client_login import LOGINS
from psdb_server.auth.grants import Access
from psdb_server.declarations.model import Kind
from psdb_server.declarations.table import WRITES, declared
from psdb_server.dispatch.operations import Operation
from psdb_server.parameters import Parameters
from psdb_shardsvr.catalog.collections import (
    VIEWS,
    check_writable_name,
    not_on_view,
    private_collection,
)
from psdb_shardsvr.catalog.derived_collections import (
    STARTUP_LOG,
    buckets_view,
    startup_log,
    system_views,
)
from psdb_shardsvr.catalog.local_catalog import LocalCatalog
from psdb_shardsvr.concurrency.write_timeout import waiting
from psdb_shardsvr.core.storage import Storage
from psdb_store.catalog_changes import Precondition
from psdb_store.records.collection import Collection
from psdb_store.records.states import Committed, State
from psdb_store.transactions.transaction import Transaction
from psdb_world.log import Logger


class Snapshots(Protocol):
    """The catalog as of a snapshot; see `psdb_shardsvr.sharding.snapshot_catalog`."""

    def for_read(self, snapshot: Any, ns: str, latest: Collection | None) -> Collection | None: ...

    def for_write(
        self, transaction: Transaction, ns: str, latest: Collection | None, moved: Code
    ) -> Collection | None: ...

    def check_ownership(self, collection: Collection, snapshot: Any, code: Code) -> None: ...


class CollectionAccess:
    """Opens collections on behalf of client operations."""

    def __init__(
        self,
        storage: Storage,
        catalog: LocalCatalog,
        parameters: Parameters,
        snapshots: Snapshots,
        log: Logger,
        *,
        startup_entry: Callable[[], Document],
    ) -> None:
        self._startup_entry = startup_entry
        self._storage = storage
        self._catalog = catalog
        self._parameters = parameters
        self._snapshots = snapshots
        self._log = log.bind(component="ACCESS")

    def is_backlogged(self) -> bool:
        return self._storage.engine.is_backlogged()

    async def throttle(self, ns: str, *, is_single: bool = False) -> None:
        """Apply backpressure before a write unit; see `Engine.throttle`."""
        await self._storage.engine.throttle(ns, is_single=is_single)

    def check_granted(self, op: Operation, db: str, name: str, access: Access) -> None:
        """Raise Unauthorized (13) unless the grants of the operation cover a collection.

        Authorization should have refused the command earlier, so this is logged as an error.
        The passwords of other servers are withheld from every client, also on an open server.
        """
        if name == LOGINS and db == "config":
            raise MongoError(Code.UNAUTHORIZED, f"no client may use config.{LOGINS}")
        if op.grants is None or op.grants.covers(db, name, access):
            return
        ns = f"{db}.{name}"
        self._log.error(
            20436,
            "Operation opened a collection that it was not authorized for",
            command=op.name,
            user=str(op.grants.user),
            namespace=ns,
            access=access.value,
        )
        raise MongoError(Code.UNAUTHORIZED, f"not authorized for {access.value} access to {ns}")

    def resolve_view(
        self, op: Operation, view: Collection
    ) -> tuple[str, list[Any], Document | None]:
        """Return the source, pipeline and collation of a view, and grant access to its sources."""
        self.check_granted(op, view.db, view.name, Access.METADATA)
        source, pipeline, collation = self._catalog.resolve_view(view.db, view)
        if isinstance(op.snapshot, Transaction):
            check_in_transaction(pipeline)
        if op.grants is not None:
            op.grants.imply_view_sources(view.db, view.name, source, pipeline)
        return source, pipeline, collation

    def get(self, op: Operation, db: str, name: str) -> Collection | None:
        """Return the collection that a name refers to for an operation, or None."""
        found = self.latest(op, db, name)
        if found is None and (derived := self.derived(op, db, name)) is not None:
            return derived
        if op.snapshot is None:
            return found
        if op.name in WRITES:
            return self._to_write(op, db, name)
        if found is not None and found.is_capped and op.snapshot.reads_at_time:
            if Restriction.CAPPED_SNAPSHOT.applies(version := self._parameters.version):
                raise Restriction.CAPPED_SNAPSHOT.error(Code.SNAPSHOT_UNAVAILABLE, version)
        return self._snapshots.for_read(op.snapshot, f"{db}.{name}", found)

    def derived(self, op: Operation, db: str, name: str) -> Collection | None:
        """Return a collection that is not stored. A command that changes it finds none."""
        command = declared(op.name)
        if command.kind is not Kind.READ and not command.inspects:
            return None
        if name == VIEWS:
            return system_views(db, self._storage.collections(db))
        if (db, name) == (LOCAL, STARTUP_LOG):
            return startup_log(self._startup_entry())
        series = self._catalog.series_of(db, name)
        return None if series is None else buckets_view(series)

    def _to_write(self, op: Operation, db: str, name: str) -> Collection | None:
        """Return the collection that a write changes. Only a transaction writes to a snapshot."""
        found = self._storage.collection(db, name)
        if not isinstance(op.snapshot, Transaction):
            return found
        if found is not None and found.is_capped and op.name == "delete":
            raise MongoError(
                Code.ILLEGAL_OPERATION,
                "Cannot remove from a capped collection in a multi-document transaction: "
                f"{found.ns}",
            )
        return self._snapshots.for_write(op.snapshot, f"{db}.{name}", found, _moved_data_code(op))

    def state_of(self, op: Operation, collection: Collection) -> State:
        """Return the state of a collection that an operation reads: latest, committed or snapshot.

        Virtual and unreplicated collections have no committed state, so they show the latest one.
        """
        self.check_granted(op, collection.db, collection.name, Access.READ)
        if self._storage.holder(collection.db, collection.name) is not self._storage or (
            collection.name == VIEWS
        ):
            return collection
        if op.acquisition is not None:
            op.acquisition.include(collection.ns)
        if op.snapshot is not None:
            if op.acquisition is None or op.acquisition.past_ns != collection.ns:
                self._snapshots.check_ownership(collection, op.snapshot, _moved_data_code(op))
            state: State = op.snapshot.state(collection)
            return state
        if not op.committed or collection.virtual:
            return collection
        return Committed(collection, self._storage.engine.versions)

    def latest(self, op: Operation, db: str, name: str) -> Collection | None:
        """Return a collection of the current catalog, ignoring the operation's transaction."""
        self.check_granted(op, db, name, Access.METADATA)
        return self._storage.collection(db, name)

    def by_uuid(self, op: Operation, uuid: bytes) -> Collection | None:
        found = self._storage.engine.catalog.by_uuid.get(uuid)
        return None if found is None else self.latest(op, found.db, found.name)

    def of_database(self, op: Operation, db: str) -> list[Collection]:
        """Return the collections that a client can open, given the privileges."""
        self.check_granted(op, db, "", Access.METADATA)
        return [c for c in self._storage.collections(db) if (db, c.name) != ("config", LOGINS)]

    async def create(
        self,
        op: Operation,
        db: str,
        name: str,
        options: Document,
        uuid: bytes | None = None,
        check: Precondition = None,
    ) -> Collection:
        """Create a collection outside a transaction. Raises NamespaceExists (48) if it exists."""
        self.check_granted(op, db, name, Access.METADATA)
        return await self._catalog.create(db, name, options, uuid, check=check)

    async def create_with_indexes(
        self, op: Operation, db: str, name: str, specs: list[Document]
    ) -> Collection:
        """Create a collection implicitly, for new indexes. Raises like `create`."""
        self.check_granted(op, db, name, Access.METADATA)
        check_writable_name(db, name)
        self._catalog.check_new_name(db, name)
        return await self._catalog.change(self._storage.engine.create_with_indexes(db, name, specs))

    async def for_write(
        self, op: Operation, db: str, name: str, access: Access = Access.WRITE
    ) -> Collection:
        """Return a collection that no catalog change holds, creating it if necessary.

        A collection that a transaction creates is private to it until it commits. The result stays
        valid until the caller's next `await`.
        """
        self.check_granted(op, db, name, access)
        check_writable_name(db, name)
        while True:
            collection = self._to_write(op, db, name)
            if collection is None:
                self._catalog.check_new_name(db, name)
                op.check_write_block(db)
                if isinstance(op.snapshot, Transaction):  # not a snapshot read with `$merge`
                    return private_collection(op, db, name)
                await self._catalog.create_if_missing(db, name, {})
            elif collection.is_view:
                raise not_on_view(collection)
            elif collection.busy is None:
                return collection
            else:
                await self._until_free(op, collection)

    async def ready(
        self, op: Operation, db: str, name: str, access: Access = Access.WRITE
    ) -> Collection | None:
        """Return an existing collection once no catalog change holds it, or None."""
        self.check_granted(op, db, name, access)
        while True:
            collection = self._to_write(op, db, name)
            engine = self._storage.engine
            pending = engine.state.catalog_index
            if collection is None and op.snapshot is None and pending > engine.commit_index:
                with waiting():  # it may be a rename to this name, whose `wtimeout` has expired
                    await engine.committed(pending)
            elif collection is None or collection.busy is None:
                return collection
            else:
                await self._until_free(op, collection)

    async def _until_free(self, op: Operation, collection: Collection) -> None:
        """Wait for the catalog change that holds a collection.

        A transaction raises LockTimeout (24) after `maxTransactionLockRequestTimeoutMillis`.
        """
        assert collection.busy is not None, "the caller found the collection busy"
        limit = self._parameters["maxTransactionLockRequestTimeoutMillis"]
        if not isinstance(op.snapshot, Transaction) or limit < 0:
            op.waiting = True
            try:
                with waiting():
                    await collection.busy.wait()
            finally:
                op.waiting = False
            return
        try:
            async with asyncio.timeout(limit / 1000):
                await collection.busy.wait()
        except TimeoutError:
            raise MongoError(
                Code.LOCK_TIMEOUT,
                f"Unable to acquire IX lock on '{{Collection : {collection.ns}}}' "
                f"within {limit}ms.",
            ) from None

    def check_uuid(self, op: Operation, db: str, name: str, wanted: Any) -> None:
        """Raise CollectionUUIDMismatch (361) unless `wanted` is None or the UUID."""
        if wanted is None:
            return
        found = self.latest(op, db, name)
        if found is not None and not found.is_view and bytes(found.uuid) == bytes(wanted):
            return
        actual = next(
            (c.name for c in self._storage.collections(db) if bytes(c.uuid) == bytes(wanted)), None
        )
        raise MongoError(
            Code.COLLECTION_UUID_MISMATCH,
            "Collection UUID does not match that specified",
            extra={
                "db": db,
                "collectionUUID": wanted,
                "expectedCollection": name,
                "actualCollection": actual,
            },
        )


def _moved_data_code(op: Operation) -> Code:
    """Return the error code for an operation whose snapshot predates a migration."""
    if op.name in WRITES and op.snapshot is not None and op.snapshot.reads_at_time:
        return Code.MIGRATION_CONFLICT
    return Code.SNAPSHOT_UNAVAILABLE
