"""Admissions: the checks that decide whether a command may run on this member now."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from typing import TYPE_CHECKING, Any, Final

from bson.timestamp import Timestamp

from psdb_base.errors import Code, MongoError
from psdb_base.sharding.shard_versions import RoutingMetadata
from psdb_query.numeric import clamp_to_long
from psdb_server.arguments.generic_values import Generic
from psdb_server.auth.grants import BYPASS_MAX_TIME
from psdb_server.auth.resources import Privilege
from psdb_server.auth.targets import targets_of
from psdb_server.declarations.model import Kind, Role
from psdb_server.declarations.table import WRITES, names_where
from psdb_server.dispatch.command import Request
from psdb_server.dispatch.templates import RequestTemplate
from psdb_shardsvr.catalog.settings import DEFAULT_MAX_TIME, Settings, default_concern
from psdb_shardsvr.change_streams import start_times
from psdb_shardsvr.core.metadata_epoch import MetadataEpoch
from psdb_shardsvr.core.shard_identity import ShardIdentity
from psdb_shardsvr.core.storage import Storage
from psdb_shardsvr.maintenance.profiler import Profiler
from psdb_shardsvr.middleware import write_block
from psdb_shardsvr.middleware.local_database import LocalDatabase
from psdb_shardsvr.migration.departure import finish_before_use
from psdb_shardsvr.sharding.critical_sections import CriticalSections, Use
from psdb_shardsvr.sharding.versions import ShardVersionCheck
from psdb_shardsvr.transactions.prepare_conflicts import decided
from psdb_world.hybrid_clock import HybridClock, timestamp_to_int

if TYPE_CHECKING:
    from psdb_shardsvr.replication.replica_set import ReplicaSet

_SORT_MEMORY_BYTES_MIN: Final = 1024 * 1024
"""Far above what a lookup sorts. With a lower limit, a planned sort might spill or fail."""
_LOOKUP_MICROS_MAX: Final = 4_000
"""A generous bound on the duration of a lookup."""
_LOOKING_UP: Final = names_where(lambda row: row.is_query) | WRITES | {"_shardsvrFindForWrite"}


class Admissions:
    """The admissions of a member, each followed by the conditions under which it is a no-op.

    An admission returns None to admit a request, returns an awaitable to delay it, or raises.
    """

    def __init__(
        self,
        storage: Storage,
        replica_set: ReplicaSet | None,
        clock: HybridClock,
        profiler: Profiler,
        versions: ShardVersionCheck,
        settings: Settings,
        sections: CriticalSections,
        epoch: MetadataEpoch,
        local: LocalDatabase,
        identity: ShardIdentity,
        cluster_role: Callable[[], Role | None],
    ) -> None:
        self._cluster_role = cluster_role
        self._identity = identity
        self._storage = storage
        self._replica_set = replica_set
        self._clock = clock
        self._profiler = profiler
        self._versions = versions
        self._settings = settings
        self._sections = sections
        self._epoch = epoch
        self._local = local
        self.is_replicated = replica_set is not None

    def primary(self, request: Request) -> Awaitable[None] | None:
        replica_set = self._replica_set
        assert replica_set is not None
        if replica_set.admits(request.db) or self._local.takes(request):
            return None
        return replica_set.admit(request)

    def is_stable_primary(self, template: RequestTemplate) -> bool:
        return self._replica_set is None or self._replica_set.admits(template.db)

    def standalone(self, request: Request) -> None:
        generic = request.generic
        if (generic.write_concern or generic.read_concern) and (error := self._needs_set(generic)):
            raise error

    def suits_standalone(self, template: RequestTemplate, _routed: RoutingMetadata | None) -> bool:
        return self._needs_set(template.generic) is None

    def _needs_set(self, generic: Generic) -> MongoError | None:
        """Return the error for a concern that needs a replica set. A lone shard counts as one."""
        w = generic.write_concern.get("w", 1)
        if "afterOpTime" in generic.read_concern:
            code = Code.NOT_A_REPLICA_SET
            message = "node needs to be a replica set member to use read concern"
        elif w in (0, 1, "majority", "") or type(w) is dict:
            return None
        elif type(w) is str:
            code = Code.BAD_VALUE
            message = (
                f"cannot use non-majority 'w' mode \"{w}\" when a host is not a member of a "
                "replica set"
            )
        else:
            code, message = Code.BAD_VALUE, "cannot use 'w' > 1 when a host is not replicated"
        return MongoError(code, message) if self._identity.shard_name is None else None

    def cluster_setting(self, request: Request) -> None:
        """Refuse a direct client, which would see or change only one copy of the setting."""
        command, role = request.command, self._cluster_role()
        if role is not None and role in command.routed_on and not request.is_from_server:
            raise MongoError(
                command.unrouted_code,
                f"'{command.name}' is not supported on the members of a sharded cluster. Run it on "
                "a router (mongos)",
            )

    def read_time(self, request: Request) -> Awaitable[None] | None:
        concern = request.generic.read_concern
        if not concern or not ("afterClusterTime" in concern or "atClusterTime" in concern):
            return None
        after = concern.get("afterClusterTime")
        if after is not None and request.generic.autocommit is not None:
            if 0 < timestamp_to_int(after) <= self._storage.engine.versions.committed_at:
                return None
        return self._wait_for_time(request)

    async def _wait_for_time(self, request: Request) -> None:
        """Validate the read concern's cluster time, and wait until this member has reached it."""
        concern = request.generic.read_concern
        name = "atClusterTime" if "atClusterTime" in concern else "afterClusterTime"
        after = concern[name]
        if after == Timestamp(0, 0):
            raise MongoError(Code.INVALID_OPTIONS, f"{name} cannot be a null timestamp")
        if self._clock.number < timestamp_to_int(after) <= request.generic.cluster_time:
            await self._fetch_time()
        if after > self._clock.now:
            raise MongoError(
                Code.INVALID_OPTIONS,
                f"readConcern {name} value must not be greater than the current clusterTime",
            )
        committed = concern.get("level") in ("majority", "snapshot")
        if self._replica_set is not None:
            await self._replica_set.waiters.wait_for_time(request, after, committed=committed)
        elif committed and self._storage.engine.versions.committed_time < after:
            await self._storage.engine.committed(self._storage.engine.log_end)
        if request.generic.autocommit is None:  # a transaction waits at its snapshot's time
            await decided(self._storage.engine, request, timestamp_to_int(after))

    async def _fetch_time(self) -> None:
        """Adopt the primary's cluster time, because the client's has an unknown signature."""
        replica_set = self._replica_set
        if replica_set is not None and replica_set.leader and not replica_set.is_primary:
            await replica_set.heartbeats.send(replica_set.leader.host)

    def has_read_time(self, template: RequestTemplate) -> bool:
        """Return whether `afterClusterTime` is committed and no transaction is prepared."""
        after = template.after
        return after is None or (
            self._epoch.end is not None and 0 < after <= self._storage.engine.versions.committed_at
        )

    def prepare_conflicts(self, request: Request[Any]) -> Awaitable[None] | None:
        engine = self._storage.engine
        if request.generic.read_concern.get("level") == "linearizable" and engine.state.prepared:
            return decided(engine, request, engine.state.last_at)
        return None

    def missed_commits(self, _request: Request) -> None:
        start_times.record_read(self._storage.engine)

    def sees_all_commits(self, _template: RequestTemplate, _routed: RoutingMetadata | None) -> bool:
        return not start_times.has_unapplied_commit(self._storage.engine)

    def profiling(self, request: Request) -> None:
        profiler, op = self._profiler, request.op
        if profiler.active and self._is_profiled(request):
            op.profiled = True
        elif op.name in _LOOKING_UP:
            op.may_look_up = allows_lookups(request.node)

    def _is_profiled(self, request: Request) -> bool:
        databases = {request.db}
        if request.command.kind is Kind.WRITE:  # its statements are recorded where they write
            databases.update(target.db for target in targets_of(request))
        return any(self._profiler.level(db).level for db in databases)

    def is_unprofiled(self, _template: RequestTemplate) -> bool:
        return not self._profiler.active

    def has_no_critical_section(self, template: RequestTemplate) -> bool:
        sections = self._sections
        if sections.barriers and template.name in WRITES:
            return not (sections.closed or sections.barrier_for(template.ns, Use.WRITE))
        return not sections.closed

    def has_version(self, template: RequestTemplate, routed: RoutingMetadata | None) -> bool:
        return routed is None or self._versions.mismatch(template.ns, routed) is None

    def departure(self, request: Request[Any]) -> Awaitable[None] | None:
        if request.routed is None and self._identity.is_leaving:
            return finish_before_use(request.node.migrations, request)
        return None

    def is_staying(self, _template: RequestTemplate, _routed: RoutingMetadata | None) -> bool:
        return not self._identity.is_leaving

    def raw_data(self, request: Request) -> None:
        if not request.generic.raw_data:
            return
        names = [row.get("ns") for row in request.args.get("nsInfo", ()) if type(row) is dict]
        for ns in names or [request.op.ns]:
            db, _, name = str(ns).partition(".")
            found = self._storage.engine.collection(db, name)
            if found is not None and found.is_timeseries:
                raise MongoError(
                    Code.COMMAND_NOT_SUPPORTED,
                    f"PSDB keeps measurements without buckets: use {ns} without rawData",
                )

    def defaults(self, request: Request) -> None:
        concern = request.generic.read_concern
        settings = self._settings
        if settings.any_set:
            concern = concern or default_concern(settings, "defaultReadConcern")
            limit = settings.get(DEFAULT_MAX_TIME).get("readOperations")
            if (
                limit
                and request.body.get("maxTimeMS") is None
                and not _has(request, BYPASS_MAX_TIME)
            ):
                request.op.limit(clamp_to_long(limit))
        if concern:
            request.op.committed = concern.get("level") == "majority"

    def write_block(self, request: Request) -> None:
        write_block.admit(self._settings, request)

    def has_no_settings(self, _template: RequestTemplate, _routed: RoutingMetadata | None) -> bool:
        """Return whether no default concern, cluster parameter or write block is set."""
        return not self._settings.any_set


def allows_lookups(node: Any) -> bool:
    """Return whether no setting makes the planner's work visible in the log or as an error."""
    parameters = node.parameters
    return (
        not node.slow_log.is_slow(_LOOKUP_MICROS_MAX)
        and not parameters["notablescan"]
        and parameters["internalQueryMaxBlockingSortMemoryUsageBytes"] >= _SORT_MEMORY_BYTES_MIN
    )


def _has(request: Request, privilege: Privilege) -> bool:
    return request.op.grants is not None and request.op.grants.includes(privilege)
