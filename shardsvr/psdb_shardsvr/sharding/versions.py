"""The shard versioning protocol: checks a router's versions at the start and before each effect.

There is no await between a check and its effect. A request with a different version fails with
StaleConfig (13388) or StaleDbVersion (249). If the shard itself may be the stale side, it first
refreshes from the config server.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from typing import TYPE_CHECKING, Any, Final, TypeVar

from psdb_base.collection_definitions import INTERNAL_DATABASES
from psdb_base.documents import order
from psdb_base.documents.values import Document
from psdb_base.errors import Code, MongoError
from psdb_base.sharding.shard_versions import UNSHARDED, RoutingMetadata, ShardVersion
from psdb_server.dispatch.command import Request
from psdb_shardsvr.core.role import ReplicationRole
from psdb_shardsvr.core.shard_identity import ShardIdentity
from psdb_shardsvr.core.storage import Storage
from psdb_shardsvr.sharding import documents as names
from psdb_shardsvr.sharding.scope import Attempts, Scope

if TYPE_CHECKING:
    from psdb_shardsvr.sharding.state import ShardingState
    from psdb_store.records.collection import Collection
    from psdb_store.records.record import Record

T = TypeVar("T")

_REFRESHES_MAX: Final = 2
_APPLY_POLLS: Final = 20
_APPLY_SECONDS: Final = 0.025
_ADMITTED_MAX: Final = 10_000


class CachedVersionCheck:
    """A cached successful version check for an unsharded collection."""

    __slots__ = ("collections", "databases", "db_key", "ns_key", "record", "version")

    def __init__(
        self,
        collections: Collection,
        ns_key: bytes,
        databases: Collection,
        db_key: bytes,
        record: Record | None,
        version: Document,
    ) -> None:
        self.collections = collections
        self.ns_key = ns_key
        self.databases = databases
        self.db_key = db_key
        self.record = record
        self.version = version

    def holds(self, version: Document | None) -> bool:
        """Return whether the database version is unchanged and the collection is unsharded."""
        collections, databases = self.collections, self.databases
        return (
            databases.by_id(self.db_key) is self.record
            and self.ns_key not in collections.ids
            and version == self.version
            and not databases.dropped
            and not collections.dropped
        )


class ShardVersionCheck:
    """Checks the versions in requests against the shard's metadata."""

    def __init__(
        self, state: ShardingState, storage: Storage, role: ReplicationRole, identity: ShardIdentity
    ) -> None:
        self._state = state
        self._storage = storage
        self._role = role
        self._identity = identity
        self.attempts = Attempts()
        self._admitted: dict[str, CachedVersionCheck] = {}

    def admits(self, request: Request, routed: RoutingMetadata) -> bool:
        """Return whether a request on one unsharded collection can start without `admit`.

        The result is cached for as long as the metadata records behind it are unchanged.
        """
        target = request.target
        return type(target) is str and self.holds(f"{request.db}.{target}", request.db, routed)

    def holds(self, ns: str, db: str, routed: RoutingMetadata) -> bool:
        """Return True if the collection is unsharded and the versions match; False if in doubt."""
        if self._state.sections.closed or routed.shard is not UNSHARDED:
            return False
        known = self._admitted.get(ns)
        if known is not None and known.holds(routed.database):
            return True
        collections = self._state.records.collection(names.COLLECTIONS)
        databases = self._state.records.collection(names.DATABASES)
        if collections is None or databases is None:
            return False
        if routed.database is None or self.mismatch(ns, routed) is not None:
            return False
        if len(self._admitted) > _ADMITTED_MAX:
            self._admitted.clear()
        db_key = order.key(db)
        self._admitted[ns] = CachedVersionCheck(
            collections, order.key(ns), databases, db_key, databases.by_id(db_key), routed.database
        )
        return True

    async def admit(self, request: Request, routed: RoutingMetadata, target: Any) -> None:
        """Wait until a request may start. Raises StaleConfig or StaleDbVersion on a mismatch."""
        if routed.sources is not None:
            for source in routed.sources:
                ns = source["ns"]
                await self._admit_one(request, ns, _source_versions(source))
            return
        if type(target) is dict:
            target = next(iter(target.values()), None)  # explain
        name = target if type(target) is str else None
        await self._admit_one(request, f"{request.db}.{name or ''}", routed)

    async def _admit_one(self, request: Request, ns: str, routed: RoutingMetadata) -> None:
        refreshes = 0
        while True:
            await self._state.sections.wait(request, ns)
            problem = self.mismatch(ns, routed)
            if problem is None:
                return
            if refreshes == _REFRESHES_MAX or not self._may_be_stale(ns, routed):
                raise problem
            refreshes += 1
            if not self._role.is_primary:
                await self._wait_to_apply(ns)
            elif self._identity.config_host is None:
                raise problem  # this shard was removed, so the sender's routing is stale
            else:
                await self._state.refresh(ns)  # fails if the config server is unreachable

    async def _wait_to_apply(self, ns: str) -> None:
        """Give a secondary that is behind the requested version a moment to apply it."""
        before = self._state.records.get(names.COLLECTIONS, ns)
        for _ in range(_APPLY_POLLS):
            await asyncio.sleep(_APPLY_SECONDS)
            if self._state.records.get(names.COLLECTIONS, ns) is not before:
                return

    def mismatch(self, ns: str, routed: RoutingMetadata) -> MongoError | None:
        """Return the error for a request with stale versions, or None if they match."""
        db = ns.partition(".")[0]
        if routed.shard is not None:
            own = self._state.ownership(ns)
            known = UNSHARDED if own is None else own.version
            if not known.agrees(routed.shard) or ns in self._state.sections.closed:
                return self._stale(ns, routed.shard, known)
            if own is not None:
                part = self._storage.engine.catalog.by_uuid.get(bytes(own.row["uuid"]))
                if part is not None and part.ns != ns:  # it is about to be renamed to `ns`
                    return self._stale(ns, routed.shard, known)
        if routed.database is not None:
            row = self._state.database(db)
            known_version = None if row is None else row["version"]
            if known_version != routed.database or db in self._state.sections.closed:
                extra: Document = {"db": db, "vReceived": routed.database}
                if known_version is not None:
                    extra["vWanted"] = known_version
                return MongoError(
                    Code.STALE_DB_VERSION, f"version mismatch for database {db}", extra=extra
                )
        return None

    def _stale(self, ns: str, received: ShardVersion, wanted: ShardVersion) -> MongoError:
        return MongoError(
            Code.STALE_CONFIG,
            f"timestamp mismatch detected for {ns}"
            if received.timestamp != wanted.timestamp
            else f"version mismatch detected for {ns}",
            extra={
                "ns": ns,
                "vReceived": received.document,
                "vWanted": wanted.document,
                "shardId": self._identity.shard_name or "",
            },
        )

    def _may_be_stale(self, ns: str, routed: RoutingMetadata) -> bool:
        """Return whether the shard's metadata may be older than the request's."""
        own = self._state.ownership(ns)
        if routed.shard is not None and own is not None and routed.shard.is_sharded:
            known, received = own.version, routed.shard
            if received.timestamp < known.timestamp:
                return False
            if received.timestamp == known.timestamp and received.major < known.major:
                return False
        return True

    # -- during a statement ----------------------------------------------------------------------

    def scope(self, request: Request, name: str) -> Scope:
        """Return the versions and ownership that a statement on a collection depends on."""
        routed: RoutingMetadata | None = request.message.routed or request.generic.routed
        ns = f"{request.db}.{name}"
        if routed is None:
            return Scope(self._state, self, ns, None, None)
        if routed.sources is not None:
            found = [row for row in routed.sources if row["ns"] == ns]
            routed = _source_versions(found[0]) if found else RoutingMetadata()
        is_sharded = routed.shard is not None and routed.shard.is_sharded
        own = self._state.ownership(ns) if is_sharded else None
        in_past = request.op.snapshot is not None
        return Scope(self._state, self, ns, routed, own, in_past=in_past, op=request.op)

    def require_unsharded(self, ns: str) -> None:
        """Raise StaleConfig (13388) if the collection is sharded, contrary to the router's view."""
        own = self._state.ownership(ns)
        if own is not None:
            raise self._stale(ns, UNSHARDED, own.version)

    async def write_output(self, request: Request, ns: str, work: Callable[[], Awaitable[T]]) -> T:
        """Run the `work` of a command that writes its results to another collection.

        A router's versions describe only the source. The target must be here too, and stay here.
        """
        routed = request.message.routed or request.generic.routed
        if routed is None or routed.database is None:
            return await work()

        async def checked() -> T:
            await self.require_primary_shard(ns.partition(".")[0])
            self.require_unsharded(ns)
            return await work()

        await self._state.sections.wait(request, ns)
        return await self._state.sections.multi_write(ns, checked)

    async def require_primary_shard(self, db: str) -> None:
        """Raise StaleDbVersion (249) if a database of the cluster is not on this shard."""
        if db in INTERNAL_DATABASES or self._identity.config_host is None:
            return
        if not await self._state.is_primary_shard(db):
            raise MongoError(
                Code.STALE_DB_VERSION, f"this is not the primary shard of {db}", extra={"db": db}
            )

    async def admit_renaming(self, request: Request, *namespaces: str) -> None:
        """Wait out critical sections, then raise StaleConfig (13388) if a namespace is sharded."""
        sections = self._state.sections
        scopes = [*namespaces, *(ns.partition(".")[0] for ns in namespaces)]
        while closed := [ns for ns in scopes if ns in sections.closed]:
            await sections.wait(request, closed[0])
        for ns in namespaces:
            self.require_unsharded(ns)


def _source_versions(row: Document) -> RoutingMetadata:
    version = row.get("shardVersion")
    return RoutingMetadata(
        None if version is None else ShardVersion.parse(version), row.get("databaseVersion")
    )
