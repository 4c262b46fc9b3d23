"""`Member`: a shard server or standalone, which builds its components and wires them together.

No component depends on `Member`. Only command handlers see it, as `Request[Member].node`. Its other
methods are the hooks of `Node` and of replication, which delegate to the components.
"""

from __future__ import annotations

from collections.abc import Callable
from copy import copy
from functools import cached_property
from typing import TYPE_CHECKING, Any, Final

import msgspec
from bson.objectid import ObjectId

from psdb_base.documents.values import Document
from psdb_base.errors import MongoError
from psdb_base.former_behavior import Former
from psdb_base.identifiers.session_id import SessionId
from psdb_base.limits import PROFILING_MODES
from psdb_base.sharding.shard_versions import RoutingMetadata
from psdb_server.declarations.model import Role
from psdb_server.declarations.table import declared
from psdb_server.diagnostics.findings import Finding, outside_set
from psdb_server.diagnostics.startup import startup_entry
from psdb_server.dispatch.command_table import CommandTable
from psdb_server.dispatch.operations import Operation
from psdb_server.dispatch.templates import FastPath, RequestTemplate
from psdb_server.node import Node
from psdb_server.node_findings import of_server
from psdb_server.peers.pools import pool_counts
from psdb_server.sessions.cursors import Cursor
from psdb_shardsvr.auth import time_key
from psdb_shardsvr.auth.store import AccountStore
from psdb_shardsvr.catalog import compatibility
from psdb_shardsvr.catalog.access import CollectionAccess
from psdb_shardsvr.catalog.local_catalog import LocalCatalog
from psdb_shardsvr.catalog.settings import Settings, default_concern
from psdb_shardsvr.change_streams.stream import ChangeStreams
from psdb_shardsvr.concurrency.session_checkout import SessionCheckout
from psdb_shardsvr.concurrency.write_admission import WriteAdmission
from psdb_shardsvr.coordination.coordinator import PrimaryOnlyService
from psdb_shardsvr.core.metadata_epoch import MetadataEpoch
from psdb_shardsvr.core.peers import ClusterPeers
from psdb_shardsvr.core.role import ReplicationRole
from psdb_shardsvr.core.shard_identity import ShardIdentity
from psdb_shardsvr.core.storage import Storage
from psdb_shardsvr.core.storage_findings import of_storage
from psdb_shardsvr.maintenance import member_findings, out_leftovers, profiler, status, ttl
from psdb_shardsvr.maintenance.accounting import account
from psdb_shardsvr.maintenance.backup_records import BackupRecords
from psdb_shardsvr.maintenance.backups import Backups
from psdb_shardsvr.maintenance.profiler import Profiler, ProfileWriter
from psdb_shardsvr.maintenance.reaper import Reaper
from psdb_shardsvr.maintenance.ttl import TtlMonitor
from psdb_shardsvr.middleware.admissions import Admissions
from psdb_shardsvr.middleware.direct_access import DirectAccess
from psdb_shardsvr.middleware.direct_writes import DirectWrites
from psdb_shardsvr.middleware.local_database import LocalDatabase
from psdb_shardsvr.middleware.membership import Membership
from psdb_shardsvr.middleware.read_concern import ReadConcernLayer
from psdb_shardsvr.middleware.stacks import command_stack, transaction_stack
from psdb_shardsvr.middleware.transactions import StatementSteps
from psdb_shardsvr.middleware.writes import WriteLayers
from psdb_shardsvr.migration import recovery
from psdb_shardsvr.migration.context import Migrations
from psdb_shardsvr.migration.range_deletion import RangeDeleter
from psdb_shardsvr.pipelines import spill
from psdb_shardsvr.reads.oplog import NewestEntry
from psdb_shardsvr.replication.config import ReplSetConfig
from psdb_shardsvr.replication.oplog.local_collections import LocalCollections
from psdb_shardsvr.search.registry import SearchIndexes
from psdb_shardsvr.sharding import config_servers
from psdb_shardsvr.sharding.acquisitions import Acquisitions
from psdb_shardsvr.sharding.documents import DELETIONS, Records
from psdb_shardsvr.sharding.snapshot_catalog import SnapshotCatalog
from psdb_shardsvr.sharding.state import ShardingState
from psdb_shardsvr.sharding.versions import ShardVersionCheck
from psdb_shardsvr.transactions import reporting
from psdb_shardsvr.transactions.sessions import Transactions
from psdb_shardsvr.transactions.snapshot_reads import WINDOW, History, SnapshotReads
from psdb_shardsvr.transactions.two_phase_commit import CommitCoordinators
from psdb_shardsvr.writes.inserts import InsertExecutor
from psdb_shardsvr.writes.new_documents import NewDocuments
from psdb_shardsvr.writes.validation import Validators
from psdb_shardsvr.writes.writer import WriterFactory
from psdb_store.engine import Engine
from psdb_store.options import StoreOptions
from psdb_wire.admission import AdmissionControl
from psdb_wire.connection import Handler
from psdb_wire.connectors import Peer
from psdb_wire.identity import CONFIG_SERVERS, Identity
from psdb_world.background import BackgroundTasks
from psdb_world.hybrid_clock import HybridClock
from psdb_world.ports import World

if TYPE_CHECKING:
    from psdb_server.diagnostics.survey import Report
    from psdb_shardsvr.fast_path.base import FastPathContext
    from psdb_shardsvr.pipelines.merge import MergeExecutor
    from psdb_shardsvr.pipelines.out import OutExecutor
    from psdb_shardsvr.pipelines.ports import PipelineRunner
    from psdb_shardsvr.replication.replica_set import ReplicaSet
    from psdb_shardsvr.replication.service import ReplicationService
    from psdb_shardsvr.writes.executor import StatementExecutor

_PLANNING_COMPONENTS: Final = ("pipelines", "statements")
"""These are built on first use, so that a server can listen before it has imported the planner."""


class Member(Node):
    """A server with its own storage engine, standalone or in a replica set.

    Args:
        clock: A cluster clock shared with other servers in the same process.

    Attributes:
        catalog: Catalog changes, and access to the server's own collections.
        collections: Access to collections on behalf of client operations.
        replica_set: None on a standalone.
        replication: The role of `replica_set`, or that of a standalone.
        commits: The two-phase commits that this shard coordinates.
        before_new_user: Called before `createUser` stores a user.
    """

    role = "mongod"
    is_config_server = False

    def __init__(
        self,
        world: World,
        table: CommandTable,
        options: Document,
        dbpath: str,
        *,
        clock: HybridClock | None = None,
    ) -> None:
        super().__init__(world, table, options)
        if clock is not None:
            self.clock = clock
        self.storage = Storage(dbpath)
        self.storage.on_engine.append(self._attach_engine)
        self.tasks = BackgroundTasks(world)
        self.identity = ShardIdentity(self.storage, is_config_server=self.is_config_server)
        self.peers = ClusterPeers(self.clock, self.identity)
        self.catalog = LocalCatalog(self.storage, self.tasks)
        self.contexts.stored_functions = self.catalog.stored_functions
        self.validators = Validators(
            world.log, self.contexts.env_without_client, self.parameters.version
        )
        self.fsync_lock = self.storage.fsync_lock
        profiling: Document = options.get("operationProfiling", {})
        self.profiler = Profiler(PROFILING_MODES.index(profiling.get("mode", "off")))
        self.settings = Settings(self.storage, self.catalog)
        self.accounts: AccountStore = AccountStore(self.storage, self.catalog)
        self.before_new_user: Callable[[], None] = lambda: None
        self.backups = Backups()
        self.backup_records = BackupRecords(self.settings, world.clock)
        self.newest_entry = NewestEntry()
        self.change_streams = ChangeStreams(self.storage, self.settings, world.clock)
        self.search_indexes = SearchIndexes(
            self.parameters, self.operations, self.tasks, self.fsync_lock
        )
        self.replica_set: ReplicaSet | None = None
        self._replication_service: ReplicationService | None = None
        if name := options.get("replication", {}).get("replSetName"):
            self._wire_replication(name)
        self.replication: ReplicationRole = self.replica_set or ReplicationRole()
        self.write_admission = WriteAdmission(self.replication, self.storage, self.fsync_lock)
        self.local_database = LocalDatabase(world, self.storage, self._view_on)
        self._wire_sharding()
        self._wire_transactions()
        self._wire_maintenance()
        self._wire_statements()
        self._wire_middleware()

    def _wire_replication(self, name: str) -> None:
        # A standalone never imports the code of replica sets.
        from psdb_shardsvr.replication.replica_set import ReplicaSet
        from psdb_shardsvr.replication.service import ReplicationService

        self.replica_set = ReplicaSet(
            name, self, self.world, self.clock, self.storage, self.tasks, self.fail_points
        )
        self._replication_service = ReplicationService(self, self.replica_set)

    def _wire_sharding(self) -> None:
        world = self.world
        log = world.log.bind(component="SHARDING")
        self.sharding = ShardingState(
            self.storage,
            Records(self.storage, self.catalog),
            self.identity,
            self.peers,
            log,
            self.optimizations,
        )
        self._versions = ShardVersionCheck(
            self.sharding, self.storage, self.replication, self.identity
        )
        self.acquisitions = Acquisitions(self.sharding, self.storage, self.catalog, self._versions)
        self.coordinators = PrimaryOnlyService(
            self.storage, self.catalog, self.operations, world, log, self.tasks
        )
        self.migrations = Migrations(
            self.sharding,
            self.storage,
            self.catalog,
            self.identity,
            self.peers,
            self.coordinators,
            self.cursors,
            self.clock,
            world,
        )
        self.range_deleter = RangeDeleter(
            self.migrations, self.replication, self.operations, self.parameters
        )

    def _wire_transactions(self) -> None:
        world = self.world
        self.session_checkout = SessionCheckout()
        self._epoch = MetadataEpoch()
        self.history = History(self.storage, self.parameters, world.clock)
        self.transactions = Transactions(
            world,
            self.parameters,
            self.storage,
            self.history,
            self.cursors,
            self.tasks,
            lambda: self.slow_log.slow_ms,
        )
        self.commits = CommitCoordinators(
            self.coordinators,
            self.transactions,
            self.identity,
            self.peers,
            self.parameters,
            self.write_admission,
            self.session_checkout,
        )

    def _wire_maintenance(self) -> None:
        world = self.world
        self._reaper = Reaper(
            world.clock,
            self.storage,
            self.catalog,
            self.write_admission,
            self.history,
            self.backups,
            self.parameters.session_seconds,
        )
        self.ttl = TtlMonitor(
            world,
            self.parameters,
            self.storage,
            self.write_admission,
            self.sharding.is_orphan,
            self.settings,
        )
        self._profile_writer = ProfileWriter(
            world,
            self.profiler,
            self.storage,
            self.catalog,
            self.contexts,
            self.write_admission,
            self.tasks,
        )

    def _wire_statements(self) -> None:
        self.collections = CollectionAccess(
            self.storage,
            self.catalog,
            self.parameters,
            SnapshotCatalog(self.storage, self.identity, self.sharding),
            self.world.log,
            startup_entry=lambda: startup_entry(
                self.host, self.started_ms, self.reported_options(), self.parameters.version
            ),
        )
        self.new_documents = NewDocuments(self.clock, self.world.random, self.optimizations)
        self.writers = WriterFactory(self.storage, self.transactions)
        self.inserts = InsertExecutor(
            self.storage, self.collections, self.acquisitions, self.validators, self.new_documents
        )
        for name in _PLANNING_COMPONENTS:  # a copy of this member builds its own
            vars(self).pop(name, None)

    @cached_property
    def statements(self) -> StatementExecutor:
        from psdb_shardsvr.writes.executor import StatementExecutor
        from psdb_shardsvr.writes.selections import DocumentSelector

        selector = DocumentSelector(self.collections, self.sharding.sections)
        return StatementExecutor(
            self.collections,
            selector,
            self.contexts,
            self.acquisitions,
            self.validators,
            self.new_documents,
        )

    @cached_property
    def pipelines(self) -> PipelineRunner:
        from psdb_shardsvr.pipelines.ports import PipelineRunner

        return PipelineRunner(
            self.world,
            self.parameters,
            self.storage,
            self.catalog,
            self.collections,
            self.contexts,
            self._output_stages,
        )

    def _view_on(self, storage: Storage) -> Member:
        """Return this member as a standalone server on another storage, for `LocalDatabase`."""
        view = copy(self)
        view.storage, view.clock = storage, storage.engine.clock
        view.replica_set = view._replication_service = None  # noqa: SLF001 -- a copy of this object
        view.replication = ReplicationRole()
        view.catalog = LocalCatalog(storage, self.tasks)
        view.write_admission = WriteAdmission(view.replication, storage, self.fsync_lock)
        view._wire_statements()  # noqa: SLF001
        monitor = TtlMonitor(self.world, self.parameters, storage, view.write_admission)
        monitor.rescheduled = self.ttl.rescheduled
        self.services.supervise("LocalTTLMonitor", monitor.run)
        return view

    def _output_stages(self) -> tuple[OutExecutor, MergeExecutor]:
        from psdb_shardsvr.pipelines.merge import MergeExecutor
        from psdb_shardsvr.pipelines.out import OutExecutor

        shared = self.collections, self.contexts, self.validators, self.new_documents
        return (
            OutExecutor(
                self.storage, self.catalog, self.collections, self.inserts, self.world.random
            ),
            MergeExecutor(self.storage, *shared),
        )

    def _wire_middleware(self) -> None:
        storage, replica_set, role = self.storage, self.replica_set, self.replication
        admissions = Admissions(
            storage,
            replica_set,
            self.clock,
            self.profiler,
            self._versions,
            self.settings,
            self.sharding.sections,
            self._epoch,
            self.local_database,
            self.identity,
            self.cluster_role,
        )
        snapshots = SnapshotReads(storage, self.history, role, self.identity)
        self.read_concern = ReadConcernLayer(storage, replica_set, snapshots)
        self.write_layers = WriteLayers(
            storage,
            replica_set,
            self.settings,
            self.fsync_lock,
            self.session_checkout,
            self.write_admission,
            self._epoch,
            DirectWrites(self.sharding, storage),
        )
        statements = StatementSteps(
            storage,
            role,
            self.identity,
            self.transactions,
            self.session_checkout,
            self.world.clock,
            self._epoch,
        )
        direct = DirectAccess(self.identity, storage) if self.enforces_auth else None
        stack = command_stack(
            admissions,
            self.acquisitions,
            self.read_concern,
            self.write_layers,
            self.local_database,
            direct,
            Membership(storage) if replica_set is None else None,
        )
        in_transactions = transaction_stack(
            admissions, self.acquisitions, statements, self.write_layers, direct
        )
        self.compose(stack, in_transactions)
        self._stacks = stack, in_transactions

    @cached_property
    def _fast_path(self) -> FastPathContext:
        from psdb_shardsvr.fast_path.base import FastPathContext

        return FastPathContext(
            self,
            *self._stacks,
            self.storage,
            self.replica_set,
            self._epoch,
            self.sharding,
            self.transactions,
            self.fsync_lock,
            self.new_documents,
            self.validators,
            self.contexts,
            self._versions,
        )

    @property
    def engine(self) -> Engine:
        """The current storage engine."""
        return self.storage.engine

    @property
    def store_options(self) -> StoreOptions:
        """The engine's settings; the launcher sets them before `start`."""
        return self.storage.options

    @store_options.setter
    def store_options(self, options: StoreOptions) -> None:
        self.storage.options = options

    @property
    def connect(self) -> Callable[[str], Peer] | None:
        """Creates the client for another server of the cluster; set by the launcher."""
        return self.peers.connect

    @connect.setter
    def connect(self, connect: Callable[[str], Peer]) -> None:
        self.peers.connect = connect

    def check_database(self, name: str) -> None:
        """Validate a new database name. An earlier release may have stored an empty one."""
        if name not in self.storage.engine.catalog.by_name:
            super().check_database(name)

    @property
    def handler(self) -> Handler:
        """The message handler."""
        service = self._replication_service
        return super().handler if service is None else service.handler

    def open_fast_path(
        self, known: RequestTemplate, routed: RoutingMetadata | None
    ) -> FastPath | None:
        """Return the fast path for a request template; see `psdb_shardsvr.fast_path`."""
        from psdb_shardsvr.fast_path import commands as fast_path

        return super().open_fast_path(known, routed) or fast_path.open_fast_path(
            self._fast_path, known, routed
        )

    @property
    def watches_requests(self) -> bool:
        """Whether any database is profiled."""
        return self.profiler.active

    async def start(self) -> None:
        """Open the engine (recovering from its files) and begin background work."""
        service = self._replication_service
        if service is not None:
            self.storage.options = msgspec.structs.replace(self.storage.options, alone=False)
        given = WINDOW in self.options.get("setParameter", {})
        self.storage.options = msgspec.structs.replace(
            self.storage.options, history_ms=self.history.milliseconds if given else 0
        )
        await self.storage.open(self.world, self.clock)
        spill.sweep(self.world, self.storage.dbpath)
        if service is not None:
            await self.local_database.start()
            await service.start()
        elif self.engine.state.memberships:
            await self._start_outside_set()
            return
        else:
            if self.store_options.oplog_end is not None:  # a tool reads a stopped member
                (local := LocalCollections(self.storage)).show()
                local.measure()
            await self.on_step_up()
        await super().start()
        self.services.supervise("TTLMonitor", self.ttl.run)
        if service is not None:
            self.services.supervise("NoopWriter", service.write_noops)
            self.services.supervise("FindingsLogger", service.log_findings)
        self.services.supervise("RangeDeleter", self.range_deleter.run)
        self.services.supervise(
            "ShardIdentityUpdater",
            lambda: config_servers.follow(
                self.replication, self.identity, self.peers, self.sharding.log
            ),
        )

    async def _start_outside_set(self) -> None:
        """Serve a member's data as a standalone. Background work would change it unasked."""
        self.world.log.bind(component="CONTROL").warning(
            20547,
            "Document(s) exist in 'system.replset', but started without --replSet. Restart with "
            "--replSet unless you are doing maintenance. The TTL monitor does not run. After a "
            "change of documents, collections, users, or unique or TTL indexes, a member of a "
            "larger set can rejoin only by a resynchronization, or by a forced reconfiguration",
        )
        self._reaper.expires_sessions = False
        local, config = LocalCollections(self.storage), self.engine.state.memberships[-1][1]
        local.show()
        local.take_config(ReplSetConfig.parse(config).document())
        await self.local_database.start()
        await super().start()

    async def on_step_up(self) -> None:
        """Recover the primary's work before serving. A standalone does this at startup."""
        await out_leftovers.drop(self.engine)
        await self._resume_work()

    async def _resume_work(self) -> None:
        await compatibility.ensure(self.engine)
        if self.proofs.needs_stored_key and self.replica_set and not self.identity.is_shard:
            await time_key.ensure(self.engine, self.catalog)
        self.coordinators.end()
        self.migrations.reset()
        recovery.resume(self.migrations)
        self.commits.resume()

    def on_step_down(self) -> None:
        """Stop the work that only a primary does."""
        self.transactions.forget_all()
        self.coordinators.end()
        self.migrations.reset()

    def keep_history(self) -> None:
        self.history.note_read()

    def _resume_alone(self) -> None:
        """Discard what a standalone derived from the writes that a full disk has undone."""
        if not self.engine.state.memberships:
            self.on_step_down()
            self.tasks.keep(self._resume_work())

    def _attach_engine(self, engine: Engine) -> None:
        if self.replica_set is None:
            engine.on_resumed = self._resume_alone
        self.proofs.stored_key = lambda: time_key.stored(engine)
        engine.record_cache.uses_blocks = lambda: self.optimizations.attempts("bsonBlocks")
        engine.blocks.bytes_max = lambda: self.parameters["maxBlocksSizeMB"] << 20
        engine.writer.shard_key = self.sharding.shard_key
        engine.writer.batches_inserts = not Former.SINGLE_INSERT_ENTRIES.applies(
            self.parameters.version
        )
        self.change_streams.follow(engine)
        self.search_indexes.follow(engine)

    async def parameter(self, name: str) -> Any:
        """Return a value for `getParameter`. The feature compatibility version is stored data."""
        if name == compatibility.IDENTITY:
            return {"version": compatibility.version_of(self.engine, self.parameters.version)}
        return await super().parameter(name)

    def parameter_changed(self, name: str) -> None:
        """Apply a new snapshot history window or TTL interval."""
        super().parameter_changed(name)
        if name == ttl.SLEEP:
            self.ttl.rescheduled.set()
        if name == WINDOW:
            history_ms: int = self.parameters[WINDOW] * 1000
            self.storage.options = msgspec.structs.replace(
                self.storage.options, history_ms=history_ms
            )
            self.storage.engine.set_history_window(history_ms)

    @property
    def is_primary(self) -> bool:
        """Whether this member accepts writes."""
        return self.replication.is_primary

    @property
    def cluster_id(self) -> ObjectId | None:
        return self.identity.cluster_id

    def findings(self) -> list[Finding]:
        service = self._replication_service
        host = self.host if service is None else service.replica_set.own_host
        engine, world = self.engine, self.world
        if service is None:
            found = [
                *of_storage(engine, host, "no other member has data"),
                *self.lock_findings(host),
            ]
            found += [outside_set(host)] if engine.state.memberships else []
        else:
            found = service.findings()
        found += [*of_server(self, host), *member_findings.of_space(world.disk, engine, host)]
        if self.is_primary:
            found += self.backup_records.findings(host)
        if self.is_primary and not self.is_config_server:
            found += member_findings.of_settings(
                self.settings, self.replication, self.identity, host
            )
            sections = self.sharding.sections
            found += member_findings.of_locks(
                engine, self.transactions, sections, world.clock, host
            )
        return service.with_logins(found) if service and self.enforces_auth else found

    def lock_findings(self, host: str) -> list[Finding]:
        return list(member_findings.of_fsync_lock(self.fsync_lock, self.replication, host))

    async def report(self) -> Report | None:
        """Return this member's place in its replica set, for a survey."""
        service = self._replication_service
        return None if service is None else await service.report()

    def server_identity(self) -> Identity:
        replica_set = self.replica_set
        names = ("", "") if replica_set is None else (replica_set.name, replica_set.set_id)
        try:
            cluster = str(self.cluster_id or "")
            shard = CONFIG_SERVERS if self.is_config_server else self.identity.shard_name or ""
        except MongoError:  # the other members must reach a member whose files are damaged
            cluster = shard = ""
        return Identity(cluster, shard, *names, self.engine.member.id)

    @property
    def config_host(self) -> str:
        """The connection string of the cluster's config servers, or "" outside a cluster."""
        return self.identity.config_host or ""

    def admission_control(self) -> AdmissionControl:
        storage = self.storage
        return AdmissionControl(
            self.world.disk,
            storage.options.admission_bytes,
            self.queued_requests,
            lambda: storage.engine.versions.tail_bytes,
        )

    def pool_rows(self) -> dict[str, Document]:
        return pool_counts(self.peers.pools())

    def replica_set_rows(self) -> Document:
        return self.peers.statistics()

    def status_sections(self) -> Document:
        """Return the `serverStatus` sections that only a member has."""
        repl = None
        if self.replica_set is not None:
            role = self.describe_role("isWritablePrimary")
            repl = {"topologyVersion": self.topology_version(), **role}
        durability = self.options.get("storage", {}).get("durability", "disk")
        own: Document = {"opLatencies": {"transactions": self.transactions.metrics.latencies()}}
        if self.identity.is_shard:
            own["sharding"] = {"configsvrConnectionString": self.config_host}
            own["twoPhaseCommitCoordinator"] = self.commits.describe()
            tasks = self.engine.collection("config", DELETIONS)
            own["shardingStatistics"] = {"rangeDeleterTasks": 0 if tasks is None else tasks.count}
        return own | status.sections(
            self.engine,
            self.ttl,
            self.fsync_lock,
            self.transactions.metrics.describe(self.operations.counters),
            repl=repl,
            version=self.parameters.version,
            durability=durability,
        )

    async def reap(self) -> None:
        """Release expired resources."""
        await super().reap()
        await self._reaper.reap()

    def end_transaction(self, lsid: SessionId) -> None:
        """Abort a session's open transaction."""
        self.transactions.end_session(lsid)

    def idle_session_rows(self) -> list[Document]:
        """Return the `currentOp` entries of open transactions that have no running command."""
        return [
            reporting.idle_row(self.host, self.world.clock, transaction)
            for transaction in self.transactions.idle()
        ]

    async def end_session(self, lsid: SessionId) -> None:
        """Discard a session and its transaction."""
        self.transactions.forget_session(lsid)
        await super().end_session(lsid)

    async def before_shutdown(self, *, force: bool, timeout_seconds: int) -> None:
        """Transfer leadership. Raises ExceededTimeLimit (262) on failure, unless `force` is set."""
        if (service := self._replication_service) is not None:
            await service.before_shutdown(force=force, timeout_seconds=timeout_seconds)

    async def stop(self, *, save: bool = True) -> None:
        """Transfer leadership, stop serving and release the dbpath. `save` writes a checkpoint."""
        if (service := self._replication_service) is not None:
            await service.stop()
        await super().stop()
        await self.search_indexes.prepare_to_stop()
        await self.tasks.stop()
        self.change_streams.close()
        await self.peers.close()
        await self.local_database.close()
        await self.storage.engine.close(save=save, save_derived=self.search_indexes.save)

    def cursor_fields(self, cursor: Cursor) -> Document:
        execution = cursor.execution and cursor.execution()
        return {} if execution is None else profiler.summary_of(execution, is_find=False)

    def slow_fields(self, op: Operation) -> Document:
        """Return the plan summary and the examined counts for the slow-operation log."""
        if op.execution is None and not (op.by_id or op.counted or op.lookup):
            return {}
        return profiler.summary_field(op) | profiler.examined_counts(op)

    def lock_fields(self) -> Document:
        """Return the `currentOp` fields that report the fsync lock."""
        if not self.fsync_lock.locks:
            return {}
        return {
            "fsyncLock": True,
            "info": "use db.fsyncUnlock() to terminate the fsync write/snapshot lock",
        }

    def ended(
        self, op: Operation, micros: int, raw: memoryview | None, error: Exception | None
    ) -> None:
        """Count a finished operation, and record it if its database is profiled."""
        collection = self.storage.engine.collection(op.db, op.ns[len(op.db) + 1 :])
        if type(op.command.get(op.name)) is str and not declared(op.name).names_collection:
            collection = None  # its argument only resembles the name of one
        account(self.operations.counters, collection, op, micros)
        if op.profiled:
            self._profile_writer.record(
                op,
                micros,
                raw,
                error,
                slow_ms=self.slow_log.slow_ms,
                sample_rate=self.slow_log.sample_rate,
            )

    def operation_time(self, op: Operation | None) -> int:
        """Return the cluster time of the operation's write, or of the newest that it could see."""
        if op is not None and op.write_time is not None:
            return op.write_time
        if op is not None and op.committed:
            return self.storage.engine.versions.committed_at
        return self.storage.engine.state.last_at

    def describe_role(self, primary: str, server_name: str = "", /) -> Document:
        """Return the role fields of `hello`."""
        service = self._replication_service
        return {primary: True} if service is None else service.describe_role(primary, server_name)

    @property
    def is_arbiter(self) -> bool:
        return self.storage.engine.is_witness

    def reported_options(self) -> Document:
        """`psdb shardsvr` also runs plain replica sets, which tools must not take for shards."""
        options = super().reported_options()
        if options.get("argv", [])[:2] == ["psdb", "shardsvr"] and not self.identity.is_shard:
            options.pop("sharding", None)
        return options

    def needs_default_write_concern(self) -> bool:
        """Return whether this replica set decides its own default write concern, and has none."""
        concern = default_concern(self.settings, "defaultWriteConcern")
        return not concern and self.cluster_role() is None

    def cluster_role(self) -> Role | None:
        """Return the role in a sharded cluster. `mongod --shardsvr` has it before `addShard`."""
        if self.is_config_server:
            return Role.CONFIG
        is_added = self.identity.has_role and self.identity.is_shard
        return Role.SHARD if is_added or "sharding" in self.reported_options() else None
