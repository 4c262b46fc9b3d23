"""The shard versioning protocol: checks a router's versions at the start and before each effect.

There is no await between a check and its effect. A request with a different version fails with
StaleConfig (13388) or StaleDbVersion (249). If the shard itself may be the stale side, it first
refreshes from the config server.
"""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Final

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
from psdb_shardsvr.sharding.critical_sections import Use
from psdb_shardsvr.sharding.scope import Attempts
from psdb_world.hybrid_clock import timestamp_to_int

if TYPE_CHECKING:
    from psdb_shardsvr.sharding.state import ShardingState
    from psdb_store.records.collection import Collection
    from psdb_store.records.record import Record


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

    def admits(self, request: Request, expected: dict[str, RoutingMetadata]) -> bool:
        """Return whether a request with these versions can start without `admit`."""
        sections = self._state.sections
        return not (sections.closed or sections.barriers) and all(
            (self._holds(ns, routed) or self.mismatch(ns, routed) is None)
            and not self._follows_handover(request, ns)
            for ns, routed in expected.items()
        )

    def _follows_handover(self, request: Request, ns: str) -> bool:
        """Return whether a secondary's read may depend on a write to the data's next owner.

        Such a write is later than the start of the critical section, which this member has applied
        while it waited for the read's time. A read without a time may be stale in any case.
        """
        concern = request.generic.read_concern
        if not concern or self._role.is_primary:
            return False
        time = concern.get("atClusterTime") or concern.get("afterClusterTime")
        return time is not None and self._state.has_logged_section(ns, timestamp_to_int(time))

    def check(self, ns: str, routed: RoutingMetadata, use: Use) -> None:
        """Raise the error of `mismatch`, if any."""
        if self._state.sections.barriers or not self._holds(ns, routed):
            if (problem := self.mismatch(ns, routed, use)) is not None:
                raise problem

    def _holds(self, ns: str, routed: RoutingMetadata) -> bool:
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
        db_key = order.key(ns.partition(".")[0])
        self._admitted[ns] = CachedVersionCheck(
            collections, order.key(ns), databases, db_key, databases.by_id(db_key), routed.database
        )
        return True

    async def admit(self, request: Request, ns: str, routed: RoutingMetadata, use: Use) -> None:
        """Wait until a request may use a collection. Raises the error of `mismatch`."""
        refreshes = 0
        while True:
            await self._state.sections.wait(request, ns, use)
            if self._follows_handover(request, ns):
                await asyncio.sleep(_APPLY_SECONDS)
                request.op.check()
                continue
            problem = self.mismatch(ns, routed)
            if problem is None:
                return
            if refreshes == _REFRESHES_MAX or not self._may_be_stale(ns, routed):
                raise problem
            refreshes += 1
            if not self._role.is_primary:
                await self._wait_to_apply(ns, routed)
            elif self._identity.config_host is None:
                raise problem  # this shard was removed, so the sender's routing is stale
            else:
                await self._refresh(request, ns)

    async def _refresh(self, request: Request, ns: str) -> None:
        """Fetch the metadata. Fails if the config server is unreachable, or a drop is pending."""
        try:
            await self._state.refresh(ns)
        except MongoError as error:
            is_dropping = error.code == Code.CONFLICTING_OPERATION_IN_PROGRESS
            if is_dropping and request.generic.autocommit is not None:
                # The drop may be waiting for this transaction on another shard.
                raise MongoError(Code.LOCK_TIMEOUT, error.message) from error
            raise

    async def _wait_to_apply(self, ns: str, routed: RoutingMetadata) -> None:
        """Refresh a secondary, whose metadata changes only when its primary logs a refresh."""
        await self._role.ask_primary({"_shardsvrRefresh": 1, "namespaces": [ns]})
        for _ in range(_APPLY_POLLS):
            await asyncio.sleep(_APPLY_SECONDS)
            if self.mismatch(ns, routed) is None or not self._may_be_stale(ns, routed):
                return

    def mismatch(self, ns: str, routed: RoutingMetadata, use: Use = Use.READ) -> MongoError | None:
        """Return the error for a request with stale versions, or None if they match.

        A critical section that holds back this use counts as a mismatch, so that the router repeats
        the request, which then waits in `admit`.
        """
        db, sections = ns.partition(".")[0], self._state.sections
        is_held = bool(sections.barriers) and sections.barrier_for(ns, use) is not None
        if routed.shard is not None:
            own = self._state.ownership(ns)
            known = UNSHARDED if own is None else own.version
            if not known.agrees(routed.shard) or ns in sections.closed or is_held:
                return self._stale(ns, routed.shard, known)
            if own is not None:
                part = self._storage.engine.catalog.by_uuid.get(bytes(own.row["uuid"]))
                if part is not None and part.ns != ns:  # it is about to be renamed to `ns`
                    return self._stale(ns, routed.shard, known)
        if routed.database is not None:
            row = self._state.database(db)
            known_version = None if row is None else row["version"]
            if known_version != routed.database or db in sections.closed or is_held:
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

    async def primary_version(self, request: Request, ns: str) -> Document | None:
        """Return the version of a collection's database, for a request that states none.

        Raises StaleDbVersion (249) if the cluster's database is not on this shard.
        """
        db, state = ns.partition(".")[0], self._state
        if db in INTERNAL_DATABASES or self._identity.config_host is None:
            return None
        if not self._role.is_primary:
            return None  # it forwards the request to its primary
        await state.sections.wait(request, ns, Use.WRITE)
        if state.database(db) is None:
            await state.refresh(ns)
        if (row := state.database(db)) is None:
            raise MongoError(
                Code.STALE_DB_VERSION, f"this is not the primary shard of {db}", extra={"db": db}
            )
        version: Document = row["version"]
        return version
