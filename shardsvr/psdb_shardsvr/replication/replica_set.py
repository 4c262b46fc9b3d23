"""A member's participation in a replica set: wiring, role transitions and command admission.

A member started with `--replSet` belongs to no set until it runs `replSetInitiate` or a leader adds
it. In the second case, the first Raft message addressed to its id makes it a learner.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import suppress
from functools import partial
from typing import Final

from psdb_base.documents.values import Document
from psdb_base.errors import Code, MongoError
from psdb_raft.messages import InstallSnapshot
from psdb_raft.values import Role, RoleChange
from psdb_server.dispatch.command import Request
from psdb_server.dispatch.operations import shutting_down
from psdb_server.failpoints.registry import FailPoints
from psdb_shardsvr.core.storage import Storage
from psdb_shardsvr.replication import (
    default_name,
    diagnosis,
    log_format,
    placement,
    seed_data,
    states,
)
from psdb_shardsvr.replication.config import ReplSetConfig, group_name, split_group
from psdb_shardsvr.replication.consensus.driver import Driver
from psdb_shardsvr.replication.consensus.raft_config import raft_config, settings_of
from psdb_shardsvr.replication.heartbeats import Heartbeats
from psdb_shardsvr.replication.oplog.local_collections import OPLOG, LocalCollections, check_write
from psdb_shardsvr.replication.set_state import LocalServer, ReplicaSetState
from psdb_shardsvr.replication.snapshots import Snapshots
from psdb_shardsvr.replication.states import not_primary, stepped_down
from psdb_shardsvr.replication.transport import Transport
from psdb_shardsvr.replication.waiters import ReplicationWaiters
from psdb_store.engine import Engine
from psdb_store.errors import disk_failure
from psdb_store.files import departure
from psdb_store.log.hard_state import INCARNATION
from psdb_world.background import BackgroundTasks
from psdb_world.hybrid_clock import HybridClock
from psdb_world.ports import World

_NOT_SERVING: Final = "not in primary or recovering state"
_ASK_SECONDS: Final = 1.0


class ReplicaSet(ReplicaSetState):
    """The replication subsystem of one member.

    Attributes:
        heartbeats: Polls the status of the other members.
        transport: Sends and receives Raft messages.
        waiters: The operations that are waiting for replication progress.
        incarnation_lock: Held while the member changes its incarnation.
    """

    def __init__(
        self,
        name: str,
        server: LocalServer,
        world: World,
        clock: HybridClock,
        storage: Storage,
        tasks: BackgroundTasks,
        fail_points: FailPoints,
    ) -> None:
        super().__init__(name, server, world, clock, storage)
        self.tasks = tasks
        self.fail_points = fail_points
        self.transport = Transport(
            self, fail_points, self.run, self.discard_seed_data, self._change_kind
        )
        self.waiters = ReplicationWaiters(self, self.transport.peers)
        self.heartbeats = Heartbeats(self, self.transport.peers)
        self.local = LocalCollections(storage)
        self.snapshots = Snapshots(self, self.transport)
        self.incarnation_lock = asyncio.Lock()
        self._promotion: asyncio.Task[None] | None = None
        self._was_syncing = False
        storage.on_engine.append(self._watch)

    def _watch(self, engine: Engine) -> None:
        engine.on_resumed = lambda: self.rejoin(engine)

    # -- lifecycle -------------------------------------------------------------------------------

    async def start(self, check_identity: Callable[[ReplSetConfig], Awaitable[None]]) -> None:
        """Rejoin the set whose configuration is in the log, if any, and start heartbeats."""
        engine = self.storage.engine
        engine.writer.refusal = engine.writer.failure or not_primary()
        if engine.state.memberships:
            config = ReplSetConfig.parse(engine.state.memberships[-1][1])
            if config.name != self.name:
                raise MongoError(
                    Code.INVALID_REPLICA_SET_CONFIG,
                    f"Local replica set configuration document set name of {config.name} does not "
                    f"match command line --replSet name of {self.name}",
                )
            await check_identity(await default_name.follow_at_startup(self, config))
            self._join(config)
        self.heartbeats.start()

    def _join(self, config: ReplSetConfig) -> None:
        joined = max(config.incarnation, self.storage.engine.member.marks.get(INCARNATION, 0))
        driver = self.run(group_name(config.set_id, joined))
        if self.is_detached:
            driver.regroup(driver.core.group)
        if self.has_standalone_writes:
            self.log.warning(7200052, states.STANDALONE_WRITES)
        self._take_config(config)
        if driver.core.is_sole_voter:  # there is no leader to wait for
            driver.core.campaign_now()

    def rejoin(self, engine: Engine) -> None:
        """Take part again as after a restart, with an engine that has recovered from a failure."""
        old = self.driver
        if old is not None:
            self._on_role(RoleChange(Role.FOLLOWER, old.core.term, None, None))
        if engine is not self.storage.engine:
            self._use_engine(engine)
        engine.writer.refusal = engine.writer.failure or not_primary()
        self.driver = self.config = self.logged_config = None
        if engine.state.memberships:
            self._join(ReplSetConfig.parse(engine.state.memberships[-1][1]))
        elif old is not None and engine.log_end:
            self.run(old.core.group)  # it was being added, and has yet to get its configuration
        self.server.topology_has_changed()
        self.heartbeats.send_now()

    def run(self, group: str) -> Driver:
        """Create and start the Raft driver for the set with id `group`."""
        if incarnation := split_group(group)[1]:
            self.storage.engine.member.marks[INCARNATION] = incarnation
        driver = Driver(self.world, self.storage.engine, group)
        driver.on_role = self._on_role
        driver.on_config = self._take_config
        driver.on_progress = self._on_progress
        driver.send = self.transport.send
        driver.on_snapshot = self.snapshots.send
        driver.core.prefers_snapshot = self.snapshots.beats_replay
        driver.on_install = self._install
        lock = self.storage.fsync_lock
        driver.applies = lambda: (
            not lock.is_frozen and self.fail_points.fire("rsSyncApplyStop") is None
        )
        driver.is_needed = partial(diagnosis.is_needed, self)
        driver.core.is_peer_paused = lambda peer: peer in diagnosis.locked_members(self)
        driver.core.is_paused = driver.core.is_log_frozen = lock.is_frozen
        self.driver = driver
        driver.start()
        if driver.engine.has_own_indexes:  # snapshots take them from a checkpoint
            driver.engine.schedule.start()
        return driver

    async def stop(self) -> None:
        """Stop taking part in the set, without handing leadership over."""
        self.heartbeats.stop()
        self.snapshots.close()
        if self._promotion is not None:
            self._promotion.cancel()
        if self.driver is not None:
            self.driver.close()
        # Uncommitted entries may never commit: keep them in the log, out of the checkpoint.
        self.storage.engine.raft_log.step_down(not_primary(), shutting_down())
        await self.transport.peers.close()
        self.waiters.wake()

    # -- driver callbacks ------------------------------------------------------------------------

    async def _install(self, message: InstallSnapshot) -> Engine:
        """Replace the store with a snapshot. The member serves no reads in the meantime."""
        self.installing = True
        self.server.topology_has_changed()
        try:
            self.storage.engine.raft_log.step_down(not_primary(), stepped_down())
            engine = await self.snapshots.install(message)
            self._use_engine(engine)
        finally:
            self.installing = False
        self.local.show()
        if self.config is not None:
            self.local.take_config(self.config.document())
        self.server.topology_has_changed()
        return engine

    def discard_seed_data(self) -> None:
        """Start emptying the store if it holds only seed data, so that it can join a set."""
        if not self.change_in_progress and seed_data.is_discardable(self.storage.engine):
            self.change_in_progress = True
            self.tasks.keep(self._discard_seed_data())

    async def _discard_seed_data(self) -> None:
        self.log.info(7200040, "Discarding the initial data to join a replica set")
        try:
            self._use_engine(await seed_data.discard(self.storage.engine))
        finally:
            self.change_in_progress = False

    def _change_kind(self) -> None:
        """Start over, because a witness was added as a data member or the reverse."""
        if not self.change_in_progress:
            self.change_in_progress = True
            self.tasks.keep(self._start_over_as_other_kind())

    async def _start_over_as_other_kind(self) -> None:
        was = "an arbiter" if self.storage.engine.is_witness else "a data member"
        self.log.warning(
            7200082,
            f"This member was {was}, and has been added as another kind. Its files were moved "
            "aside, and it starts empty",
            directory=await self.start_over(),
        )

    async def start_over(self) -> str:
        """Become an empty member of no set. Return the path under which the old files are kept."""
        assert self.driver is not None
        old = self.storage.engine
        self.driver.abandon()
        self.change_in_progress = self.installing = True
        try:
            engine, kept = await departure.set_aside(old)
        except OSError as error:
            old.fail_disk(error, "the member's files")
            raise disk_failure(error, "the member's files") from error
        self.driver = self.config = self.logged_config = None
        self.change_in_progress = self.installing = False
        self._use_engine(engine)
        self.server.topology_has_changed()
        return kept

    def _use_engine(self, engine: Engine) -> None:
        """Switch to the engine that replaced the member's store."""
        engine.writer.refusal = engine.writer.failure or not_primary()
        old = self.storage.engine
        self.storage.install(engine)
        # Requests may have started to wait on the old engine during the replacement.
        old.raft_log.step_down(not_primary(), stepped_down())
        self.local = LocalCollections(self.storage)

    def follow_addresses(self) -> None:
        """Use the addresses at which the heartbeats have found the members."""
        logged, present = self.logged_config, self.config
        if logged is None or present is None:
            return
        if (now := placement.updated(logged, present, self.peer_views)) != present:
            hosts = {str(row.id): row.host for row in now.members}
            self.log.warning(7200091, "Members have exchanged their addresses", hosts=hosts)
            self._use_config(now)

    def _take_config(self, logged: ReplSetConfig) -> None:
        self.logged_config = logged = default_name.followed(self, logged)
        self._use_config(placement.placed(logged, self.peer_views))

    def _use_config(self, config: ReplSetConfig) -> None:
        self.config = config
        self.is_removed = False
        if self.driver is not None:
            self.driver.core.settings = settings_of(config)
        self.report_unelectable()
        self.transport.keep_links()
        self.transport.update_liveness()
        self.local.show()
        self.local.take_config(config.document())
        log_format.upgrade(self)  # the last member of an older release may have left
        self.server.topology_has_changed()
        self._on_progress()

    def _on_role(self, change: RoleChange) -> None:
        self.transport.keep_links()
        self.transport.update_liveness()
        if self._promotion is not None:
            self._promotion.cancel()
            self._promotion = None
        self.server.on_step_down()  # an unfinished step-up may already have resumed work
        if self.is_primary:
            self.is_primary = False
            self.log.info(
                21358,
                "Replica set state transition",
                newState="SECONDARY",
                oldState="PRIMARY",
                term=change.term,
                **self._reason(change),
            )
        self.server.topology_has_changed()
        self.waiters.wake()

    def _reason(self, change: RoleChange) -> Document:
        """Return the log attributes that explain a step-down."""
        resigned = change.resigned
        if resigned is None:
            return {"reason": "unknown"}
        if resigned.member is None:
            return {"reason": resigned.cause}
        host = self.transport.address(resigned.member)
        return {"reason": resigned.cause, "member": host or resigned.member}

    def _on_progress(self) -> None:
        driver = self.driver
        if driver is not None and driver.is_serving and not self.is_primary:
            if self._promotion is None:
                self._promotion = self.tasks.keep(self._promote())
        if not self.is_primary and self._was_syncing != self.is_syncing:
            self._was_syncing = not self._was_syncing
            self.server.topology_has_changed()
            self.heartbeats.send_now()
        self.waiters.wake()

    async def _promote(self) -> None:
        """Become primary, now that this term's no-op is committed and applied."""
        driver = self.driver
        assert driver is not None
        self.storage.engine.writer.refusal = None
        self.election_time = self.storage.engine.state.last_time
        self.election_wall = self.world.clock.now_ms()
        try:
            await self.server.on_step_up()
        except MongoError as error:
            self.log.error(7200001, "Failed to step up as primary", error=str(error))
            driver.step_down(20, "failed to step up as primary")
            return
        self._promotion = None
        if not driver.is_serving:
            return
        self.is_primary = True
        log_format.upgrade(self)
        self.server.topology_has_changed()
        self.log.info(
            21331,
            "transition to primary complete; database writes are now permitted",
            term=driver.core.term,
        )
        # Testcontainers for Rust waits for this message of MongoDB 5.0.
        self.log.info(7200120, "Rebuilding PrimaryOnlyService due to stepUp")
        self.heartbeats.send_now()
        self.waiters.wake()

    # -- commands --------------------------------------------------------------------------------

    def admits(self, db: str) -> bool:
        """Return whether a command can start without the full checks of `admit`."""
        driver = self.driver
        return (
            self.is_primary
            and db != "local"
            and not (driver is not None and driver.core.is_transferring)
        )

    async def admit(self, request: Request) -> None:
        """Check that the member's state permits a command, waiting out a leadership transfer.

        Raises:
            MongoError: NotWritablePrimary (10107), NotPrimaryNoSecondaryOk (13435) or
                NotPrimaryOrSecondary (13436).
        """
        command = request.command
        if request.db == "local":
            await self._admit_local(request)
        if command.writes:
            if not self.is_primary:
                raise not_primary()
            driver = self.driver
            if driver is not None and driver.core.is_transferring:
                await driver.transfer_ended()
                if not self.is_primary:
                    raise not_primary()
            return
        if command.secondary_ok or self.is_primary or request.db == "local":
            return
        if (state := self.state) != states.SECONDARY:
            how = "recovering" if state == states.RECOVERING else _NOT_SERVING
            raise MongoError(Code.NOT_PRIMARY_OR_SECONDARY, f"node is {how}")
        preference = request.generic.read_preference
        if preference is None or preference["mode"] == "primary":
            raise MongoError(Code.NOT_PRIMARY_NO_SECONDARY_OK, "not primary and secondaryOk=false")

    async def _admit_local(self, request: Request) -> None:
        """Refresh the oplog's statistics for readers, and reject writes to it."""
        target = request.target if type(request.target) is str else None
        if request.command.writes:
            check_write(request.db, target, request.command.name)
        elif OPLOG in (target, request.args.get("collection")) or target is None:
            self.local.measure()

    async def ask_primary(self, command: Document) -> None:
        if (leader := self.leader) is not None:
            with suppress(MongoError):
                await self.transport.peers.request(leader.host, command, _ASK_SECONDS)

    def write_concern_obstacle(self, w: object) -> str:
        return diagnosis.write_concern_obstacle(self, w)

    def set_maintenance(self, *, enters: bool) -> None:
        """Enter or leave maintenance mode, in which the member replicates but serves no reads.

        Raises NotSecondary (95) on a primary, or OperationFailed (96) if there is nothing to leave.
        """
        assert self.driver is not None
        if self.driver.core.is_leader and self.driver.core.priority > 0:
            raise MongoError(Code.NOT_SECONDARY, "primaries can't modify maintenance mode")
        if not enters and not self.maintenance:
            raise MongoError(Code.OPERATION_FAILED, "already out of maintenance mode")
        self.maintenance += 1 if enters else -1
        self.announce_withdrawal()

    def announce_withdrawal(self) -> None:
        """Notify the Raft core, clients and other members that `is_withdrawn` has changed."""
        self.report_unelectable()
        self.server.topology_has_changed()
        self.heartbeats.send_now()

    # -- membership ------------------------------------------------------------------------------

    async def initiate(self, config: ReplSetConfig) -> None:
        """Initiate the set, with the configuration as the first entry that all members share."""
        engine = self.storage.engine
        driver = self.run(str(config.set_id))
        position = driver.core.bootstrap(raft_config(config))
        await engine.member.advance(position.term)
        engine.writer.term = position.term
        driver.bootstrap(config.document(internal=True), log_format.read_by_all(self, config))
        self._take_config(config)
        await self._durable(position.index)
        driver.core.campaign_now(has_rivals=False)  # no other member has the configuration yet
        driver.schedule()

    async def reincarnate(self, config: ReplSetConfig, after_term: int) -> None:
        """Log a forced configuration as the seed of a new incarnation."""
        engine, driver = self.storage.engine, self.driver
        assert driver is not None
        own, document = config.by_member_id(engine.member.id), config.document(internal=True)
        last = await engine.raft_log.last_unapplied() if own and own.delay_seconds else None
        if last is None:
            await self._apply_whole_log()
        driver.regroup(config.group)
        position = driver.core.bootstrap(raft_config(config), after_term)
        if last is None:
            driver.bootstrap(document, engine.raft_log.log_format())
        else:
            engine.raft_log.receive([engine.writer.membership_after(last, position.term, document)])
        self._take_config(config)
        driver.schedule()
        await self._durable(position.index)
        # The others must follow the new group before they can vote.
        await asyncio.gather(*(self.heartbeats.send(row.host) for row in config.voters))
        driver.core.campaign_now()

    async def _apply_whole_log(self) -> None:
        engine = self.storage.engine
        engine.state.apply_to(engine.log_end)
        while engine.raft_log.has_backlog:
            await engine.schedule.throttle()
            await engine.raft_log.load()
            if engine.writer.failure is not None:
                raise engine.writer.failure.copy()
            engine.state.apply_to(engine.log_end)

    async def _durable(self, index: int) -> None:
        while self.storage.engine.journal.durable.index < index:
            if self.storage.engine.writer.failure is not None:
                raise self.storage.engine.writer.failure.copy()
            await asyncio.sleep(0.01)

    async def change(self, config: ReplSetConfig) -> None:
        """Log a new configuration and wait until it is committed.

        Raises NewReplicaSetConfigurationIncompatible (103) if the Raft core rejects it.
        """
        driver = self.driver
        if driver is None or not self.is_primary:
            raise not_primary()
        refusal = driver.core.check_config(raft_config(config))
        if refusal is not None:
            raise MongoError(Code.NEW_REPLICA_SET_CONFIGURATION_INCOMPATIBLE, refusal)
        index = self.storage.engine.writer.append_membership(config.document(internal=True))
        driver.schedule()
        await self.storage.engine.committed(index)
