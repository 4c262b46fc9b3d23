"""DDL operations on the primary: create, drop, rename and modify collections and indexes.

Operations run one at a time. Each waits for the transactions that use its namespaces, and keeps new
transactions out meanwhile. It also waits for work that blocks their writers, such as a copy. It
then marks the affected collections as busy, which blocks writers, appends its log entry and waits
for the commit. The entry's `on_commit` callback applies the change and unblocks the writers. That
happens in log order, even if the caller has stopped waiting.
"""

from __future__ import annotations

import asyncio
from collections.abc import (
    AsyncIterator,
    Awaitable,
    Callable,
    Coroutine,
    Iterator,
    Mapping,
    Sequence,
)
from contextlib import (
    AbstractAsyncContextManager,
    AbstractContextManager,
    asynccontextmanager,
    contextmanager,
    nullcontext,
)
from typing import Any, Final

from bson.binary import UUID_SUBTYPE, Binary

from psdb_base.documents.values import Document
from psdb_base.encoding.bson_codec import encode
from psdb_base.encoding.extjson import document_line
from psdb_base.errors import Code, MongoError
from psdb_base.identifiers.namespaces import check_new_namespace
from psdb_base.identifiers.session_id import SessionId
from psdb_store.errors import CollectionReplacedError
from psdb_store.indexes import builds, specifications
from psdb_store.indexes.index import IdIndex, Index
from psdb_store.indexes.kinds import make_index
from psdb_store.indexes.specifications import is_true, same_or_conflict
from psdb_store.log.journal import Journal
from psdb_store.log.log_writer import LogWriter
from psdb_store.own_indexes import OwnIndexes, is_constraint
from psdb_store.records.catalog import ID_INDEX_SPEC, attach_index, make_collection
from psdb_store.records.collection import Collection, join_options
from psdb_store.state_machine import StateMachine
from psdb_store.transactions.registry import OpenTransactions
from psdb_world.hybrid_clock import HybridClock
from psdb_world.ports import World

_NO_UUID: Final = bytes(16)
type Change = Coroutine[Any, Any, None]
"""A catalog change that starts when it is awaited."""
type TargetCheck = Callable[[Collection | None], None]
"""Raises unless a rename may replace this target. Nothing can change it between the two."""
type Precondition = Callable[[], None] | None
"""Raises unless the rest of the catalog allows a change. It runs under the change's lock."""
type Block = asyncio.Event | None
"""The value of `Collection.busy` while the caller itself blocks a collection's writers."""
type WaitContext = Callable[[], AbstractContextManager[None]]
"""Creates a context manager that is entered while an operation is blocked."""


class _WriterBlock:
    """Keeps writers out of collections until a catalog change is applied or undone."""

    def __init__(self, collections: list[Collection]) -> None:
        self._event = asyncio.Event()
        self._collections: list[Collection] = []
        self._is_released = False
        for c in collections:
            self.add(c)

    def add(self, c: Collection) -> None:
        if not self._is_released:
            c.busy = self._event
            self._collections.append(c)

    def release(self) -> None:
        self._is_released = True
        for c in self._collections:
            c.busy = None
        self._event.set()


class CatalogChanges:
    """The DDL operations of one engine.

    Attributes:
        lock: Held by the operation in progress.
        last: The log index and cluster time of the last change that was logged here.
        own_indexes: Set while a standalone is still a member of its replica set.
    """

    def __init__(
        self,
        world: World,
        clock: HybridClock,
        state: StateMachine,
        journal: Journal,
        writer: LogWriter,
        transactions: OpenTransactions,
        committed: Callable[..., Awaitable[None]],
        lock: asyncio.Lock,
        slice_documents: int,
    ) -> None:
        self._world, self._clock = world, clock
        self._state, self._catalog = state, state.catalog
        self._journal, self._writer = journal, writer
        self._transactions = transactions
        self._wait_for_commit = committed
        self._slice_documents = slice_documents
        self.lock = lock
        self.last = (0, 0)
        self.own_indexes: OwnIndexes | None = None

    async def _log(
        self,
        changes: list[tuple[Collection, Document]],
        busy: list[Collection],
        extra: Callable[[], None] | None = None,
        by: str = "",
    ) -> None:
        """Log catalog changes as one entry and wait until they are applied.

        Args:
            changes: (collection, change) pairs, in order.
            busy: Collections whose writers are blocked until then.
            extra: Called right after the changes are applied.
            by: The origin recorded in the log: `migration`, or "" for a user command.
        """
        await self._committed(self._append(changes, _WriterBlock(busy), extra, by))

    async def _committed(self, index: int) -> None:
        await self._wait_for_commit(index, lone=self._journal.had_single_writer)

    def _append(
        self,
        changes: list[tuple[Collection, Document]],
        block: _WriterBlock,
        extra: Callable[[], None] | None = None,
        by: str = "",
    ) -> int:
        """Append the entry of `_log` and return its index. Its outcome releases `block`."""
        wall_ms = self._world.clock.now_ms()
        addressed = [(c.ns, bytes(c.uuid), change) for c, change in changes]

        def effect() -> None:
            for ns, uuid, change in addressed:
                self._catalog.apply(ns, uuid, change, wall_ms)
            if extra is not None:
                extra()
            block.release()

        try:
            own = self.own_indexes
            if own is not None and len(changes) == 1 and own.takes(*changes[0]):
                effect()
                return self._state.versions.commit_index
            effects = [
                b"%b%b}" % (c.log_catalog, document_line(encode(change), change))
                for c, change in changes
            ]
            index = self._writer.append_catalog(effects, wall_ms, effect, block.release, by)
        except BaseException:
            block.release()
            raise
        self.last = index, self._state.last_at
        return index

    @asynccontextmanager
    async def _exclusive(self, *names: str, held: Block = None) -> AsyncIterator[None]:
        """Acquire the lock once these collections or databases are neither in use nor busy.

        A change would otherwise end another's `blocking_writes` early. The lock is not held during
        the wait, because a transaction or a copy that creates collections needs it to finish.
        """
        transactions = self._transactions
        with transactions.block_new_use(names):
            while True:
                await transactions.wait_until_unused(names)
                await self.lock.acquire()
                block = next((one for one in self._blocks(names) if one is not held), None)
                if block is None and transactions.using(names) is None:
                    break
                self.lock.release()
                if block is not None:
                    with transactions.cancelable_wait():
                        await block.wait()
            try:
                yield
            finally:
                self.lock.release()

    def _blocks(self, names: Sequence[str]) -> Iterator[asyncio.Event]:
        """Yield what makes these collections, or those of these databases, busy."""
        for db, _, name in (one.partition(".") for one in names):
            collections = self._catalog.by_name.get(db, {})
            for c in [collections.get(name)] if name else collections.values():
                if c is not None and c.busy is not None:
                    yield c.busy

    def _exclusive_for(self, ns: str, *specs: Document) -> AbstractAsyncContextManager[None]:
        """Like `_exclusive`, for a change of indexes with these specifications.

        No coordinator reaches a standalone, so its prepared transactions would never end. An index
        without constraints cannot invalidate them, and they compute their keys again at the commit.
        """
        is_own = self.own_indexes is not None and not any(map(is_constraint, specs))
        return self.lock if is_own and self._state.prepared.undecided(ns) else self._exclusive(ns)

    # -- collections -----------------------------------------------------------------------------

    async def create(
        self,
        db: str,
        name: str,
        options: Document,
        uuid: bytes | None = None,
        by: str = "",
        check: Precondition = None,
    ) -> Collection:
        """Create a collection or view. Raises NamespaceExists (48) if the name is in use."""
        check_new_namespace(db, name)
        async with self.lock:
            c = await self._new_collection(db, name, options, uuid)
            if check is not None:
                check()
            change, others = _create(c, options), self._catalog.by_name.get(db, {}).values()
            if c.is_view and not any(other.is_view for other in others):
                change["firstView"] = True
                self._clock.tick()  # the oplog shows the creation of `system.views` before it
            await self._log([(c, change)], [], by=by)
            return self._catalog.by_name[db][name]

    async def create_with_indexes(self, db: str, name: str, specs: list[Document]) -> Collection:
        """Create a collection without options, and its indexes, with a single flush of the log.

        `specs` are checked, distinct and free of conflicts. Raises like `create`.
        """
        check_new_namespace(db, name)
        block = _WriterBlock([])
        async with self.lock:
            c = await self._new_collection(db, name, {})
            for spec in specs:  # applying the committed entry must not fail
                make_index(c, spec, 0)
            # The first entry may commit alone. The collection must stay empty until the second has.
            self._append(
                [(c, _create(c, {}))],
                _WriterBlock([]),
                lambda: block.add(self._catalog.by_name[db][name]),
            )
            indexes = [(c, {"createIndexes": name, "spec": spec}) for spec in specs]
            await self._committed(self._append(indexes, block))
            return self._catalog.by_name[db][name]

    async def _new_collection(
        self, db: str, name: str, options: Document, uuid: bytes | None = None
    ) -> Collection:
        """Return a collection that is not in the catalog yet, after checking that it can be."""
        await self._state.prepared.settled(f"{db}.{name}")
        if self._catalog.by_name.get(db, {}).get(name) is not None:
            raise MongoError(Code.NAMESPACE_EXISTS, f"Collection {db}.{name} already exists.")
        return make_collection(db, name, self._unused_uuid(uuid), options)

    def _unused_uuid(self, chosen: bytes | None) -> bytes:
        if chosen is None:
            return self._world.random.uuid()
        if bytes(chosen) in self._catalog.by_uuid:
            raise MongoError(Code.INVALID_UUID, f"another collection has the UUID {chosen.hex()}")
        return chosen

    async def drop(self, c: Collection, ns: str, by: str = "") -> None:
        """Drop a collection. Its files are removed after the next checkpoint."""
        async with self._exclusive(ns):
            self._check(c, ns)
            await self._log([(c, _drop(c))], [c], by=by)

    async def drop_database(
        self, db: str, known: Sequence[Collection] | None = None, by: str = ""
    ) -> None:
        """Drop a database's collections in one log entry, or only those in `known` if given.

        The drop of an emptied database is also logged, for change streams, as on MongoDB. A cluster
        relies on that, because it drops its sharded collections first. A repeated call logs
        nothing.
        """
        async with self._exclusive(db):
            existing = list(self._catalog.by_name.get(db, {}).values())
            collections = existing if known is None else [c for c in existing if c in known]
            if not collections and (existing or db not in self._catalog.emptied):
                return
            changes: list[tuple[Collection, Document]] = [(c, _drop(c)) for c in collections]
            if len(collections) == len(existing):
                changes.append((make_collection(db, "$cmd", _NO_UUID, {}), {"dropDatabase": 1}))
            await self._log(changes, collections, by=by)

    async def rename(
        self,
        c: Collection,
        ns: str,
        to_db: str,
        to_name: str,
        drop_target: bool,
        by: str = "",
        check: TargetCheck | None = None,
        held: Block = None,
        original: Collection | None = None,
    ) -> None:
        """Rename a collection. In another database it gets a new UUID.

        If it is a copy of `original`, the same log entry drops that.
        Raises NamespaceExists (48) if the target exists and may not be dropped.
        """
        check_new_namespace(to_db, to_name)
        async with self._exclusive(ns, f"{to_db}.{to_name}", held=held):
            self._check(c, ns)
            target = self._catalog.by_name.get(to_db, {}).get(to_name)
            if check is not None:
                check(target)
            if target is c:
                raise MongoError(Code.ILLEGAL_OPERATION, "Can't rename a collection to itself")
            if target is not None and (target.is_view or not drop_target):
                raise MongoError(Code.NAMESPACE_EXISTS, "target namespace exists")
            change: Document = {"renameCollection": c.ns, "to": f"{to_db}.{to_name}"}
            if to_db != c.db:
                change["uuid"] = self._unused_uuid(None)
            changes: list[tuple[Collection, Document]] = [(c, change)]
            busy = [c]
            if target is not None:
                changes.insert(0, (target, _drop(target)))
                busy.append(target)
            if original is not None:
                changes.append((original, _drop(original)))
                busy.append(original)
            await self._log(changes, busy, by=by)

    async def set_options(
        self,
        c: Collection,
        ns: str,
        old: Document,
        options: Document,
        requested: Document,
        by: str,
        check: Precondition,
    ) -> bool:
        """Replace a collection's options; return False if they are no longer `old`.

        `requested` is the client's request. It is logged for oplog readers even if nothing changes.
        """
        async with self._exclusive(ns):
            self._check(c, ns)
            if c.options is not old:
                return False
            if check is not None:
                check()
            change: Document = {
                "collMod": c.name,
                "options": join_options(options, c.search_indexes),
                "before": old,
                "asked": requested,
            }
            await self._log([(c, change)], [c], by=by)
        return True

    async def set_search_indexes(
        self, c: Collection, ns: str, edit: Callable[[Document | None], Document | None]
    ) -> None:
        """Replace a collection's search index definitions with `edit(current)`, unless it is None.

        Writers and transactions are not affected, so the change waits for neither.
        """
        async with self.lock:
            self._check(c, ns)
            edited = edit(c.search_indexes)
            if edited is not None:
                options = join_options(c.options, edited)
                await self._log([(c, {"collMod": c.name, "options": options, "search": True})], [])

    # -- indexes ---------------------------------------------------------------------------------

    async def create_index(
        self, c: Collection, ns: str, spec: Document, progress: builds.Progress = None
    ) -> Index:
        """Build one index, like `create_indexes`."""
        return (await self.create_indexes(c, ns, [spec], progress))[0]

    async def create_indexes(
        self,
        c: Collection,
        ns: str,
        specs: list[Document],
        progress: builds.Progress = None,
        waiting: WaitContext = nullcontext,
        by: str = "",
    ) -> list[Index]:
        """Build indexes in one scan, without blocking writes, then commit them together.

        Indexes that exist already are returned as they are. If an identical or conflicting index is
        being built, this build waits for it, since it may still fail. Waits, mainly for commits,
        happen inside `waiting()`.

        `specs` are in stored form: without a collation an index uses binary order, whatever the
        collection's default is. (`specifications.check` adds the default to a client's request.)

        Raises DuplicateKey (11000) and other errors; a failed build leaves nothing behind.
        """
        self._check(c, ns)
        specs = [specifications.check(spec, time_series=c.is_timeseries) for spec in specs]
        while (blocker := _blocker(c, specs)) is not None:
            with waiting():
                await blocker.wait()
            self._check(c, ns)
        existing, new = self._existing_and_new(c, specs)
        for index in existing:
            index.ref_count += 1
        try:
            if new:
                await self._build(c, ns, new, progress, waiting, by)
        except MongoError:
            for index in existing:
                with waiting():
                    await self._rollback_index(c, index)
            raise
        return existing + new

    def _existing_and_new(
        self, c: Collection, specs: list[Document]
    ) -> tuple[list[Index], list[Index]]:
        """Return the requested indexes that exist, and empty ones for the others.

        Raises on a conflict.
        """
        known = [index.spec for index in (*c.indexes.values(), *c.building.values())]
        existing: dict[str, Index] = {}
        new: list[Index] = []
        for spec in specs:
            name = same_or_conflict(known, spec)
            if name is None:
                new.append(make_index(c, spec, self._world.clock.now_ms()))
                known.append(spec)
            elif name in c.indexes:
                existing[name] = c.indexes[name]
        return list(existing.values()), new

    async def _build(
        self,
        c: Collection,
        ns: str,
        indexes: list[Index],
        progress: builds.Progress,
        waiting: WaitContext,
        by: str,
    ) -> None:
        try:
            with self._index_build_context(c):
                await builds.build(c, indexes, self._slice_documents, progress)
            with waiting():
                async with self._exclusive_for(ns, *(index.spec for index in indexes)):
                    builds.check_not_aborted(c, indexes)
                    await self._finish_indexes(c, indexes, by)
        finally:
            for index in indexes:
                builds.abandon(c, index)

    @contextmanager
    def _index_build_context(self, c: Collection) -> Iterator[None]:
        """Add MongoDB's "Index build failed" context to errors."""
        try:
            yield
        except MongoError as error:
            build, collection_uuid = (
                Binary(value, UUID_SUBTYPE).as_uuid()
                for value in (self._world.random.uuid(), c.uuid)
            )
            context = f"Index build failed: {build}: Collection {c.ns} ( {collection_uuid} )"
            raise error.with_context(context) from error

    async def _finish_indexes(self, c: Collection, indexes: list[Index], by: str) -> None:
        """Verify the finished indexes and log them, with writers blocked until the last commits."""
        known = [other.spec for other in c.indexes.values()]
        for index in indexes:
            same_or_conflict(known, index.spec)
            known.append(index.spec)
            with self._index_build_context(c):
                builds.check_finished(c, index)
        for index in indexes[:-1]:
            self._append_index(c, index, _WriterBlock([]), by)
        await self._committed(self._append_index(c, indexes[-1], _WriterBlock([c]), by))

    def _append_index(self, c: Collection, index: Index, block: _WriterBlock, by: str) -> int:
        def attach() -> None:
            # Applying the change attached an empty index, as on a secondary. Replace it with the
            # built one.
            builds.abandon(c, index)
            index.ready = True
            attach_index(c, index)

        change: Document = {"createIndexes": c.name, "spec": index.spec}
        if c.count:
            change["built"] = True
            self._clock.tick()  # the oplog shows the build's start just before its commit
        return self._append([(c, change)], block, attach, by)

    async def drop_index(self, c: Collection, ns: str, name: str, by: str) -> None:
        """Drop an index, or abort its build.

        Raises IndexNotFound (27), or InvalidOptions (72) for the `_id_` index.
        """
        if name in c.building and name not in c.indexes:
            await builds.stop(c.building[name])
            if name not in c.indexes:  # the build was aborted before it finished
                return
        async with self._exclusive_for(ns, *_spec_of(c, name)):
            self._check(c, ns)
            if name not in c.indexes:
                raise MongoError(Code.INDEX_NOT_FOUND, f"index not found with name [{name}]")
            if isinstance(c.indexes[name], IdIndex):
                raise MongoError(Code.INVALID_OPTIONS, "cannot drop _id index")
            change: Document = {"dropIndexes": c.name, "index": name, "spec": c.indexes[name].spec}
            await self._log([(c, change)], [c], by=by)

    async def _rollback_index(self, c: Collection, index: Index) -> None:
        """Release one command's reference to an index; drop the index if it was the last."""
        async with self._exclusive(c.ns):
            index.ref_count -= 1
            if not c.dropped and c.indexes.get(index.name) is index and not index.ref_count:
                change: Document = {"dropIndexes": c.name, "index": index.name, "spec": index.spec}
                await self._log([(c, change)], [c])

    async def set_index_options(
        self, c: Collection, ns: str, name: str, changes: Mapping[str, Any]
    ) -> None:
        """Change an index's `hidden`, `expireAfterSeconds`, `unique` or `prepareUnique` option.

        A value of False or None removes the option.
        """
        async with self._exclusive_for(ns, dict(changes), *_spec_of(c, name)):
            self._check(c, ns)
            if name not in c.indexes:
                raise MongoError(Code.INDEX_NOT_FOUND, f"cannot find index {name} for ns {c.ns}")
            spec = dict(c.indexes[name].spec)
            requested = {"name": name, **changes}
            if "unique" in changes:  # `unique` clears `prepareUnique` implicitly
                requested.pop("prepareUnique", None)
            for option, value in changes.items():
                if value is None or (type(value) is bool and not is_true(value)):
                    spec.pop(option, None)
                else:
                    spec[option] = value
            change: Document = {
                "collMod": c.name,
                "index": name,
                "spec": spec,
                "before": c.indexes[name].spec,
                "options": c.options,
                "asked": requested,
            }
            await self._log([(c, change)], [c])

    # -- sessions --------------------------------------------------------------------------------

    async def forget_sessions(self, lsids: list[SessionId]) -> None:
        """Remove the retryable-write records of these sessions."""
        known = [lsid for lsid in lsids if self._state.sessions.get(lsid) is not None]
        if not known:
            return
        async with self.lock:
            admin = make_collection("admin", "$cmd", _NO_UUID, {})
            await self._log([(admin, {"forgetSessions": [lsid.value for lsid in known]})], [])

    def _check(self, c: Collection, ns: str) -> None:
        """Raise NamespaceNotFound (26) if the collection was dropped or is no longer named `ns`."""
        if c.dropped or c.ns != ns:
            db, _, name = ns.partition(".")
            is_replaced = name in self._catalog.by_name.get(db, {})
            kind = CollectionReplacedError if is_replaced else MongoError
            raise kind(Code.NAMESPACE_NOT_FOUND, f"ns not found: {ns}")


def _create(c: Collection, options: Document) -> Document:
    """Return the catalog change that creates a collection or view."""
    change: Document = {"create": c.name, "options": options}
    if not c.is_view and not c.is_timeseries:
        change["idIndex"] = {**ID_INDEX_SPEC, **_id_index_options(options)}
    return change


def _drop(c: Collection) -> Document:
    """Return the catalog change that drops a collection or view."""
    return {"drop": c.name, "view": True} if c.is_view else {"drop": c.name, "count": c.count}


def _spec_of(c: Collection, name: str) -> list[Document]:
    return [c.indexes[name].spec] if name in c.indexes else []


def _blocker(c: Collection, specs: list[Document]) -> asyncio.Event | None:
    """Return what a new index build must wait for before it checks the existing indexes.

    That is a catalog change in progress, or the build of an identical or conflicting index.
    """
    if c.busy is not None:
        return c.busy
    for index in c.building.values():
        try:
            if any(same_or_conflict([index.spec], spec) is not None for spec in specs):
                return index.finished
        except MongoError:
            return index.finished
    return None


def _id_index_options(options: Document) -> Document:
    return {"collation": options["collation"]} if "collation" in options else {}
