"""`LocalCatalog`, which runs DDL on this member and opens the server's internal collections."""

from __future__ import annotations

import asyncio
from collections.abc import Coroutine
from contextlib import nullcontext, suppress
from typing import Any, Final

from psdb_base.collection_definitions import STORED_FUNCTIONS
from psdb_base.documents.values import Document
from psdb_base.errors import Code, MongoError
from psdb_base.limits import YIELD_DOCUMENTS
from psdb_query.stages.namespaces import foreign_names
from psdb_server.arguments.namespaces import BUCKETS, check_new_collection_name, series_name
from psdb_server.dispatch.operations import Operation
from psdb_shardsvr.catalog.collections import VIEW_DEPTH_MAX, not_on_view
from psdb_shardsvr.catalog.derived_collections import buckets_view
from psdb_shardsvr.catalog.timeseries import first_index
from psdb_shardsvr.concurrency.write_timeout import cancel_on_timeout, waiting
from psdb_shardsvr.core.storage import Storage
from psdb_store.catalog_changes import Precondition
from psdb_store.indexes import specifications
from psdb_store.records.collection import Collection
from psdb_store.records.record import documents_of
from psdb_world.background import BackgroundTasks
from psdb_world.futures import shield

_LIMITS_SECONDS: Final = 0.1
"""The polling interval for a catalog change that has outlasted its operation's limits."""


class LocalCatalog:
    """Creates collections and resolves views on the server's own authority.

    An operation of a client opens collections through `CollectionAccess` instead.
    """

    def __init__(self, storage: Storage, tasks: BackgroundTasks) -> None:
        self._storage = storage
        self._tasks = tasks

    async def change[T](
        self, change: Coroutine[Any, Any, T], op: Operation | None = None, *, works: bool = False
    ) -> T:
        """Run a catalog change to completion, even if the client disconnects.

        Args:
            change: The change. By default, all of its time counts against `wtimeout`.
            op: If this operation is killed or times out while the change is still waiting for
                transactions, the change is canceled.
            works: The change does long work, and marks its own waits with `waiting`.
        """
        task = self._tasks.detach(change)
        cancel_on_timeout(task)
        try:
            with nullcontext() if works else waiting():
                await asyncio.sleep(0)  # most changes end in their first step
                if op is not None:
                    await self._watch(task, op)
                return await shield(task)
        finally:
            del task  # break the cycle: task, error, traceback, this frame

    async def _watch(self, change: asyncio.Task[Any], op: Operation) -> None:
        """Wait for a change, canceling it if `op` is interrupted before the change has started.

        Once it has started, the client learns its outcome, unless the log has stopped committing.
        """
        committed, blocked = -1, self._storage.engine.transactions.waiting
        op.report = lambda: {"waitingForLock": op.waiting or change in blocked}
        while not change.done():
            try:
                await op.watch(change)
            except MongoError:
                if change in blocked:
                    change.cancel()
                    await asyncio.gather(change, return_exceptions=True)
                    raise
                engine = self._storage.engine
                if engine.commit_index > committed or engine.commit_index == engine.log_end:
                    op.grant_grace()
                committed = engine.commit_index
                with suppress(TimeoutError, MongoError):
                    async with asyncio.timeout(_LIMITS_SECONDS):
                        await shield(change)

    def check_database_case(self, db: str) -> None:
        """Raise DatabaseDifferCase (13297) if a database's name differs from `db` only in case."""
        if db in self._storage.engine.catalog.by_name:
            return
        lowered = db.lower()
        for known in self._storage.engine.databases():
            if known.lower() == lowered:
                raise MongoError(
                    Code.DATABASE_DIFFER_CASE,
                    f"db already exists with different case already have: [{known}] trying to "
                    f"create [{db}]",
                )

    async def create(
        self,
        db: str,
        name: str,
        options: Document,
        uuid: bytes | None = None,
        check: Precondition = None,
    ) -> Collection:
        """Create a collection, and the default index if it is a time series collection.

        Raises NamespaceExists (48) if it exists.
        """
        made = await self.change(
            self._storage.engine.create_collection(db, name, options, uuid, check=check)
        )
        if made.is_timeseries:
            spec = first_index(options)
            if spec is not None:
                spec = specifications.check(spec, options.get("collation"))
                try:
                    await self.change(self._storage.engine.create_index(made, spec))
                except MongoError:
                    if not made.dropped:
                        raise  # a concurrent drop, by contrast, does not fail the creation
        return made

    async def create_if_missing(self, db: str, name: str, options: Document) -> None:
        """Create a collection unless it exists."""
        try:
            await self.change(self._storage.engine.create_collection(db, name, options))
        except MongoError as error:
            if error.code != Code.NAMESPACE_EXISTS:
                raise

    def stored_functions(self, db: str) -> list[Document]:
        """Return the documents of `system.js`. As in MongoDB, calling them needs no privilege."""
        stored = self._storage.collection(db, STORED_FUNCTIONS)
        if stored is None or stored.is_view:
            return []
        documents: list[Document] = []
        after = None
        while records := stored.scan(after, YIELD_DOCUMENTS):
            documents += documents_of(records)
            after = records[-1].rid
        return documents

    def series_of(self, db: str, name: str) -> Collection | None:
        """Return the time series whose buckets have this name, or None."""
        if not name.startswith(BUCKETS):
            return None
        found = self._storage.collection(db, series_name(name))
        return found if found is not None and found.is_timeseries else None

    def readable(self, db: str, name: str) -> Collection | None:
        """Return a collection or view. To a reader, the buckets of a time series are a view."""
        series = self.series_of(db, name)
        return self._storage.collection(db, name) if series is None else buckets_view(series)

    def view_sources(self, ns: str) -> list[str]:
        """Return the collections and views that a view reads, at any depth. Others have none."""
        found = [ns]
        for each in found:
            db, _, name = each.partition(".")
            if (view := self.readable(db, name)) is not None and view.is_view:
                joined = foreign_names(view.view_pipeline, db)
                sources = map(".".join, [(db, view.options["viewOn"]), *joined])
                found += [source for source in dict.fromkeys(sources) if source not in found]
        return found[1:]

    def resolve_view(
        self, db: str, collection: Collection
    ) -> tuple[str, list[Any], Document | None]:
        """Resolve a chain of views to the underlying collection.

        Returns:
            The collection's name, the pipeline to prepend to the caller's, and the view's
            collation.

        Raises:
            MongoError: ViewDepthLimitExceeded (165) if views are nested too deeply.
        """
        pipeline: list[Any] = []
        collation: Document | None = collection.options.get("collation")
        current: Collection | None = collection
        name = collection.name
        for _ in range(VIEW_DEPTH_MAX):
            if current is None or not current.is_view:
                return name, pipeline, collation
            name = current.options["viewOn"]
            pipeline = [*current.view_pipeline, *pipeline]
            if pipeline and "$collStats" in pipeline[0]:
                return name, pipeline, collation  # it describes its source, even if that is a view
            current = self.readable(db, name)
        raise MongoError(
            Code.VIEW_DEPTH_LIMIT_EXCEEDED,
            f"View depth too deep or view cycle detected; maximum depth is {VIEW_DEPTH_MAX}",
        )

    async def for_write(self, db: str, name: str) -> Collection:
        """Return an internal collection that no catalog change holds, creating it if necessary.

        The result stays valid until the caller's next `await`. Coordinators and migrations write
        their metadata after this call, so this is where they wait for the fsync lock.
        """
        while True:
            await self._storage.fsync_lock.until_thawed()
            collection = self._storage.engine.collection(db, name)
            if collection is None:
                self.check_new_name(db, name)
                await self.create_if_missing(db, name, {})
            elif collection.is_view:
                raise not_on_view(collection)
            elif collection.busy is None:
                return collection
            else:
                with waiting():
                    await collection.busy.wait()

    def check_new_name(self, db: str, name: str) -> None:
        """Raise unless a write may implicitly create a collection with this name."""
        check_new_collection_name(db, name)
        self.check_database_case(db)
