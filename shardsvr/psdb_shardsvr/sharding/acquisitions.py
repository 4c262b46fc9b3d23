"""Collection acquisition: the one place where a request meets the placement of what it uses.

A router's versions describe the collection that a request names. The request may also join others,
read the sources of views, or store its results. A router sends such a request whole only if all of
those are untracked collections of this shard, so that is what the shard expects of them.

1. `admit` waits out the critical sections of all these collections, and checks their versions.
2. `holding` repeats the check after the request's other waits, and holds the collections:

   - A change of placement waits for a request that changes a definition or stores its results.
   - It never waits for a reader, whose cursor may be idle or on a secondary. The reader has an
     `Acquisition`, which it verifies before any result is returned or stored.
   - It aborts a transaction, unless that is prepared.

The statements of a write have a `ShardScope` instead, which they check before each effect. A batch
can thereby stop between two statements, and the router sends the rest to their new shard.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Awaitable
from contextlib import asynccontextmanager
from typing import Any, Final

from psdb_base.documents.values import Document
from psdb_base.errors import Code, MongoError
from psdb_base.sharding.shard_versions import UNSHARDED, RoutingMetadata, ShardVersion
from psdb_server.arguments.namespaces import without_buckets
from psdb_server.auth.grants import Access
from psdb_server.auth.targets import placed_as, targets_of, written_namespaces
from psdb_server.declarations.model import Kind
from psdb_server.dispatch.command import Request
from psdb_server.dispatch.middleware import Run
from psdb_server.dispatch.operations import Operation
from psdb_shardsvr.catalog.local_catalog import LocalCatalog
from psdb_shardsvr.core.storage import Storage
from psdb_shardsvr.sharding import documents as names
from psdb_shardsvr.sharding.critical_sections import Use
from psdb_shardsvr.sharding.placement_history import check_former_owner
from psdb_shardsvr.sharding.scope import Attempts, ShardScope
from psdb_shardsvr.sharding.state import ShardingState
from psdb_shardsvr.sharding.versions import ShardVersionCheck

_UNTRACKED: Final = RoutingMetadata(UNSHARDED)
_UNCHECKED: Final = RoutingMetadata()


class Acquisition:
    """The collections that a read uses, from its start to the end of its cursor.

    A change that leaves their documents here does not concern it. For example, it continues to read
    a collection that has been sharded, until a range deletion begins.

    Attributes:
        past_ns: The collection of which a snapshot read has been given this shard's former ranges.
    """

    def __init__(self, state: ShardingState, storage: Storage) -> None:
        self._state = state
        self._storage = storage
        self._at = storage.engine.state.last_at
        self.past_ns = ""
        self._held: dict[str, tuple[Any, RoutingMetadata]] = {}

    def hold(self, ns: str, routed: RoutingMetadata) -> None:
        """Add a collection whose versions have just been checked."""
        db, _, name = ns.partition(".")
        collection = self._storage.engine.collection(db, name)
        self._held[ns] = None if collection is None else collection.uuid, routed

    def include(self, ns: str) -> None:
        """Add a collection that is being read, such as the new source of a redefined view."""
        if ns not in self._held:
            if self._state.ownership(ns) is not None:
                raise _moved(ns)
            self.hold(ns, _UNTRACKED)

    def verify(self, op: Operation) -> None:
        """Raise StaleConfig (13388) if the read may have missed documents that have moved away."""
        state = self._state
        if self._storage.engine.state.last_at == self._at or op.snapshot is not None:
            return  # a snapshot keeps the deleted documents; see also `placement_history`
        for ns, (uuid, routed) in self._held.items():
            if routed.database is not None:
                row = state.database(ns.partition(".")[0])
                if row is None or row["version"] != routed.database:
                    raise _moved(ns)
            if routed.shard is not None and routed.shard.is_sharded:
                # The request's own collection has a shard filter, which knows its ranges. Another
                # is joined for a router's `$group`, and has been read before the first batch.
                if ns == without_buckets(op.ns) or op.has_effect:
                    continue
            if (own := state.ownership(ns)) is not None:
                is_deleting = state.records.changed_at(names.DELETED, ns) > self._at
                if is_deleting or own.row["uuid"] != uuid:
                    raise _moved(ns)


def _moved(ns: str) -> MongoError:
    return MongoError(Code.STALE_CONFIG, f"{ns} has moved during the operation", extra={"ns": ns})


class Acquisitions:
    """Acquires the collections of a member's routed requests."""

    def __init__(
        self,
        state: ShardingState,
        storage: Storage,
        catalog: LocalCatalog,
        versions: ShardVersionCheck,
    ) -> None:
        self._state = state
        self._storage = storage
        self._catalog = catalog
        self._versions = versions

    @property
    def attempts(self) -> Attempts:
        return self._versions.attempts

    def _expected(self, request: Request) -> dict[str, RoutingMetadata]:
        """Return the versions that a request assumes of each collection that it uses."""
        expected = _stated(request)
        if request.command.kind is not Kind.READ:
            return expected
        if request.command.uses_others:
            for db, name, access in targets_of(request):
                if name and access is not Access.WRITE:
                    expected.setdefault(f"{db}.{name}", _UNTRACKED)
            for ns in _outputs(request):
                expected.setdefault(ns, _UNTRACKED)
        for ns in list(expected):
            # If one of them is tracked, the handler returns the view's definition to the router.
            for source in self._catalog.view_sources(ns):
                expected.setdefault(source, _UNCHECKED)
        return expected

    def admit(self, request: Request) -> Awaitable[None] | None:
        """Wait until a request may start. Raises StaleConfig (13388) or StaleDbVersion (249)."""
        if request.routed is None:
            return None
        expected = request.once(self._expected)
        request.once(self._applied)
        if not _outputs(request) and self._versions.admits(request, expected):
            return None
        return self._admit(request, expected)

    def _applied(self, _request: Request) -> int:
        """Return the time of the last applied entry, which every change of placement advances.

        The end of the log would not do, because a secondary applies entries after it appends them.
        """
        return self._storage.engine.state.last_at

    async def _admit(self, request: Request, expected: dict[str, RoutingMetadata]) -> None:
        for ns in _outputs(request):
            if expected[ns].database is None:
                database = await self._versions.primary_version(request, ns)
                expected[ns] = RoutingMetadata(UNSHARDED, database)
        for ns, routed in expected.items():
            await self._versions.admit(request, ns, routed, _use_of(request, ns))

    def holding(self, run: Run) -> Run:
        """Wrap the handler of a read or a DDL command, so that it holds its collections."""

        async def held(request: Request) -> Any:
            expected = request.once(self._expected)
            sections, at = self._state.sections, request.once(self._applied)
            if sections.closed or sections.barriers or at != self._applied(request):
                self._check(request, expected)
            if request.command.kind is Kind.READ:
                return await self._read(request, expected, run)
            if request.command.name == "createIndexes":
                # A build may take too long for a critical section to wait for it. If its collection
                # has moved meanwhile, it has had no effect in the new place, and is repeated there.
                reply = await run(request)
                self._check(request, expected)
                return reply
            with self._state.sections.writing(*expected):
                return await run(request)

        return lambda request: run(request) if request.routed is None else held(request)

    async def _read(self, request: Request, expected: dict[str, RoutingMetadata], run: Run) -> Any:
        op, command = request.op, request.command
        if not (command.is_query or command.uses_others):
            return await run(request)  # it reads no documents
        acquisition = op.acquisition = Acquisition(self._state, self._storage)
        for ns, routed in expected.items():
            acquisition.hold(ns, routed)
            if routed.is_past:
                check_former_owner(self._state, self._storage, ns, op.snapshot)
                acquisition.past_ns = ns
        if outputs := _outputs(request):
            with self._state.sections.writing(*outputs):
                return await run(request)
        reply = await run(request)
        if not command.rule.opens_cursor:  # a cursor verifies each batch
            acquisition.verify(op)
        return reply

    def _check(self, request: Request, expected: dict[str, RoutingMetadata]) -> None:
        for ns, routed in expected.items():
            self._versions.check(ns, routed, _use_of(request, ns))

    @asynccontextmanager
    async def untracked(
        self, request: Request, *namespaces: str, on_primary_shard: bool
    ) -> AsyncIterator[None]:
        """Hold collections that must not be tracked, even if no router has sent the request."""
        expected = dict.fromkeys(namespaces, _UNTRACKED)
        for ns in namespaces:
            if on_primary_shard:
                database = await self._versions.primary_version(request, ns)
                expected[ns] = RoutingMetadata(UNSHARDED, database)
            if request.routed is None:  # otherwise a critical section may be waiting for it
                await self._state.sections.wait(request, ns, Use.DDL)
        self._check(request, expected)
        with self._state.sections.writing(*namespaces):
            yield

    def scope(self, request: Request, name: str) -> ShardScope:
        """Return the versions and ownership that a statement on a collection depends on."""
        routed, ns, op = request.routed, f"{request.db}.{name}", request.op
        use = _use_of(request)
        if routed is None:
            return ShardScope(self._state, self._versions, ns, None, None, use)
        if routed.sources is not None:
            routed = next((_of_row(row) for row in routed.sources if row["ns"] == ns), _UNCHECKED)
        is_sharded = routed.shard is not None and routed.shard.is_sharded
        own = self._state.ownership(ns) if is_sharded else None
        in_past = op.snapshot is not None
        return ShardScope(self._state, self._versions, ns, routed, own, use, in_past=in_past, op=op)


def _stated(request: Request) -> dict[str, RoutingMetadata]:
    """Return the versions that the router has sent, by namespace."""
    routed, target = request.routed, request.target
    assert routed is not None
    if routed.sources is not None:
        return {row["ns"]: _of_row(row) for row in routed.sources}
    if type(target) is dict:
        target = next(iter(target.values()), None)  # explain
    name = placed_as(request.command, target) if type(target) is str else ""
    return {f"{request.db}.{name}": routed}


def _of_row(row: Document) -> RoutingMetadata:
    version = row.get("shardVersion")
    return RoutingMetadata(
        None if version is None else ShardVersion.parse(version), row.get("databaseVersion")
    )


def _use_of(request: Request, ns: str = "") -> Use:
    """Return whether a request reads, writes or redefines one of its collections."""
    command = request.command
    if command.kind is Kind.READ:
        return Use.WRITE if ns and ns in _outputs(request) else Use.READ
    if command.kind is Kind.DDL:
        return Use.DDL
    if not command.writes:
        return Use.READ
    return Use.WRITE if request.generic.autocommit is None else Use.TRANSACTION


def _outputs(request: Request) -> list[str]:
    """Return the collections in which a read stores its results."""
    if not request.command.stores_result(request.body):
        return []
    return [f"{db}.{name}" for db, name in written_namespaces(request)]
