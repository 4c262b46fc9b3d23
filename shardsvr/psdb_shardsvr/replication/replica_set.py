"""What a member is in its replica set: its state, its way to the others, who waits for what.

A member started with `--replSet` is of no set until `replSetInitiate` founds one on it, or the
leader of one adds it: the first message of Raft that names this member's id makes it a learner.
"""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING

from bson.timestamp import Timestamp

from psdb_base.errors import Code, MongoError
from psdb_base.values import Document
from psdb_raft.messages import InstallSnapshot
from psdb_raft.values import RoleChange
from psdb_server.dispatch.command import Request
from psdb_server.dispatch.operations import shutting_down
from psdb_shardsvr.core.role import ReplicationRole
from psdb_shardsvr.replication import identity, log_format, membership, seed_data, states, stepdown
from psdb_shardsvr.replication.config import MemberConfig, ReplSetConfig
from psdb_shardsvr.replication.consensus.driver import Driver
from psdb_shardsvr.replication.consensus.raft_config import raft_config, settings_of
from psdb_shardsvr.replication.heartbeats import Heartbeats, PeerView
from psdb_shardsvr.replication.oplog.local_collections import OPLOG, LocalCollections
from psdb_shardsvr.replication.snapshots import Snapshots
from psdb_shardsvr.replication.states import not_primary, stepped_down
from psdb_shardsvr.replication.transport import Transport
from psdb_shardsvr.replication.waiters import ReplicationWaiters
from psdb_store.engine import Engine

if TYPE_CHECKING:
    from psdb_shardsvr.member import Member


class ReplicaSet(ReplicationRole):
    """The replication side of one member.

    Attributes:
        member: The node.
        log: Of replication.
        name: As given by `--replSet`.
        config: The configuration in effect, None before there is one.
        driver: Runs the core; None before the member belongs to a set.
        life: Names this process among those that the folder has had or will have.
        is_primary: It takes writes.
        is_removed: The primary said that this member is not in its configuration any more.
        change_in_progress: The configuration is being changed.
        changes_itself: It is, and nobody asked: a learner becomes a voter, or a folder is new.
        installing: A snapshot is being installed.
        election_time: Cluster time of the last election won here, and its wall time in ms.
        heartbeats: What the other members last said of themselves.
        transport: Raft's messages to and from the others.
        waiters: Who waits for the others.

    """

    is_replicated = True

    def __init__(self, member: Member, name: str) -> None:
        super().__init__()
        self.member = member
        self.log = member.world.log.bind(component="REPL")
        self.name = name
        self.config: ReplSetConfig | None = None
        self.driver: Driver | None = None
        self.life = member.world.random.uuid().hex()
        self.is_removed = False
        self.installing = False
        self.election_time = Timestamp(0, 0)
        self.election_wall = 0
        self.change_in_progress = False
        self.changes_itself = False
        self.transport = Transport(self)
        self.waiters = ReplicationWaiters(self)
        self.heartbeats: Heartbeats = Heartbeats(self)
        self.local = LocalCollections(self)
        self.snapshots = Snapshots(self)
        self._promotion: asyncio.Task[None] | None = None

    # -- life ------------------------------------------------------------------------------------

    async def start(self) -> None:
        """Take up the role that the log gives this member."""
        engine = self.member.engine
        engine.writer.refusal = engine.writer.failure or not_primary()
        if engine.state.memberships:
            config = ReplSetConfig.parse(engine.state.memberships[-1][1])
            if config.name != self.name:
                raise MongoError(
                    Code.INVALID_REPLICA_SET_CONFIG,
                    f"Local replica set configuration document set name of {config.name} does not "
                    f"match command line --replSet name of {self.name}",
                )
            await identity.check(self, config)
            self.run(str(config.set_id))
            self._take_config(config)
        self.heartbeats.start()

    def run(self, group: str) -> Driver:
        """Make the core and let it run, as a member of the set with this id."""
        driver = Driver(self.member.world, self.member.engine, group)
        driver.on_role = self._on_role
        driver.on_config = self._take_config
        driver.on_progress = self._on_progress
        driver.send = self.transport.send
        driver.on_snapshot = self.snapshots.send
        driver.on_install = self._install
        driver.applies = lambda: self.member.fail_points.fire("rsSyncApplyStop") is None
        self.driver = driver
        driver.start()
        return driver

    async def stop(self) -> None:
        """Hand leadership over if another member can take it, then take no part any more."""
        await stepdown.before_stop(self, 5.0)
        self.heartbeats.stop()
        self.snapshots.close()
        if self._promotion is not None:
            self._promotion.cancel()
        if self.driver is not None:
            self.driver.close()
        # What is not committed may never be: it stays in the log, outside the last checkpoint.
        self.member.engine.raft_log.step_down(not_primary(), shutting_down())
        await self.transport.peers.close()
        self.waiters.wake()

    # -- state -----------------------------------------------------------------------------------

    @property
    def own(self) -> MemberConfig | None:
        """This member's row of the configuration in effect."""
        if self.config is None:
            return None
        return self.config.by_member_id(self.member.engine.member.id)

    @property
    def own_host(self) -> str:
        """This member's address, as the others know it."""
        own = self.own
        return self.member.host if own is None else own.host

    @property
    def state(self) -> int:
        """The member's state by MongoDB's numbers."""
        if self.driver is None or self.config is None:
            return states.STARTUP if self.driver is None else states.STARTUP2
        if self.own is None or self.is_removed:
            return states.REMOVED
        if self.is_primary:
            return states.PRIMARY
        if self.member.engine.writer.failure is not None:
            return states.RECOVERING
        return states.STARTUP2 if self.installing else states.SECONDARY

    @property
    def state_name(self) -> str:
        """The member's state by MongoDB's names."""
        return states.NAMES[self.state]

    @property
    def leader(self) -> MemberConfig | None:
        """The primary as far as this member knows."""
        driver = self.driver
        if driver is None or self.config is None or driver.core.leader is None:
            return None
        if driver.core.leader == self.member.engine.member.id and not self.is_primary:
            return None
        return self.config.by_member_id(driver.core.leader)

    @property
    def term(self) -> int:
        """The present term."""
        return self.member.engine.member.term if self.driver is None else self.driver.core.term

    # -- what the driver has done ----------------------------------------------------------------

    async def _install(self, message: InstallSnapshot) -> Engine:
        """Replace this member's store by a snapshot; it serves no reads meanwhile."""
        member = self.member
        self.installing = True
        member.topology_has_changed()
        try:
            member.engine.raft_log.step_down(not_primary(), stepped_down())
            engine = await self.snapshots.install(message)
            self._use_engine(engine)
        finally:
            self.installing = False
        self.local.show()
        if self.config is not None:
            self.local.take_config(self.config.document())
        member.topology_has_changed()
        return engine

    def discard_seed_data(self) -> None:
        """Start emptying the store if it holds only seed data, so that it can join a set."""
        if not self.change_in_progress and seed_data.is_discardable(self.member.engine):
            self.change_in_progress = True
            self.member.spawn(self._discard_seed_data())

    async def _discard_seed_data(self) -> None:
        self.log.info(7200040, "Discarding the initial data to join a replica set")
        try:
            self._use_engine(await seed_data.discard(self.member.engine))
        finally:
            self.change_in_progress = False

    def _use_engine(self, engine: Engine) -> None:
        """Switch to the engine that replaced the member's store."""
        member = self.member
        engine.writer.refusal = engine.writer.failure or not_primary()
        old = member.engine
        member.storage.install(engine)
        # Requests may have started to wait on the old engine during the replacement.
        old.raft_log.step_down(not_primary(), stepped_down())
        self.local = LocalCollections(self)

    def _take_config(self, config: ReplSetConfig) -> None:
        self.config = config
        self.is_removed = False
        if self.driver is not None:
            self.driver.core.settings = settings_of(config)
        self.transport.keep_links()
        self.transport.update_liveness()
        self.local.show()
        self.local.take_config(config.document())
        log_format.upgrade(self)  # it may have been the one that has left
        self.member.topology_has_changed()
        self._on_progress()

    def _on_role(self, change: RoleChange) -> None:
        self.transport.update_liveness()
        if self._promotion is not None:
            self._promotion.cancel()
            self._promotion = None
        self.member.on_step_down()  # who did not serve yet may have taken things up already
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
        self.member.topology_has_changed()
        self.waiters.wake()

    def _reason(self, change: RoleChange) -> Document:
        """Return what the log says of why it stepped down."""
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
                self._promotion = asyncio.get_running_loop().create_task(self._promote())
        self.waiters.wake()

    async def _promote(self) -> None:
        """Serve: the no-op of this term is committed, and everything before it is applied."""
        member, driver = self.member, self.driver
        assert driver is not None
        member.engine.writer.refusal = None
        self.election_time = member.engine.state.last_time
        self.election_wall = member.world.clock.now_ms()
        try:
            await member.on_step_up()
        except MongoError as error:
            self.log.error(7200001, "Cannot take up office", error=str(error))
            driver.step_down(20, "cannot take up office")
            return
        self._promotion = None
        if not driver.is_serving:
            return
        self.is_primary = True
        log_format.upgrade(self)
        member.topology_has_changed()
        self.log.info(
            21331,
            "transition to primary complete; database writes are now permitted",
            term=driver.core.term,
        )
        self.heartbeats.ask_now()
        self.waiters.wake()

    # -- commands --------------------------------------------------------------------------------

    def admits(self, db: str) -> bool:
        """Tell at once whether a command may begin, where that is plain; else `admit` does."""
        driver = self.driver
        return (
            self.is_primary
            and db != "local"
            and not (driver is not None and driver.core.is_transferring)
        )

    async def admit(self, request: Request) -> None:
        """Let a command in, or raise what this member's state has to say.

        Raises:
            MongoError: 10107, 13435, 13436.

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
        if command.secondary_ok or self.is_primary:
            return
        if self.state != states.SECONDARY:
            raise MongoError(
                Code.NOT_PRIMARY_OR_SECONDARY, "node is not in primary or recovering state"
            )
        preference = request.generic.read_preference
        if preference is None or preference["mode"] == "primary":
            raise MongoError(Code.NOT_PRIMARY_NO_SECONDARY_OK, "not primary and secondaryOk=false")

    async def _admit_local(self, request: Request) -> None:
        """Tell who reads `local.oplog.rs` how large it is, and keep others from writing it."""
        target = request.target if type(request.target) is str else None
        if request.command.writes:
            self.local.check_write(request.db, target, request.command.name)
        elif OPLOG in (target, request.args.get("collection")) or target is None:
            self.local.measure()

    # -- founding and changing -------------------------------------------------------------------

    async def initiate(self, config: ReplSetConfig) -> None:
        """Found the set: the configuration becomes the first entry that all members share."""
        engine = self.member.engine
        driver = self.run(str(config.set_id))
        position = driver.core.bootstrap(raft_config(config))
        await engine.member.advance(position.term)
        engine.writer.term = position.term
        driver.bootstrap(config.document(internal=True), log_format.read_by_all(self, config))
        self._take_config(config)
        await self._durable(position.index)
        driver.core.campaign_now()

    async def _durable(self, index: int) -> None:
        while self.member.engine.journal.durable.index < index:
            if self.member.engine.writer.failure is not None:
                raise self.member.engine.writer.failure.copy()
            await asyncio.sleep(0.01)

    def was_removed(self) -> None:
        """Take note that the primary has a configuration without this member."""
        if not self.is_removed:
            self.is_removed = True
            self.member.topology_has_changed()

    async def on_heartbeat(self, host: str, view: PeerView) -> None:
        """See what another member's answer asks this one to do."""
        await membership.on_heartbeat(self, host, view)

    async def change(self, config: ReplSetConfig) -> None:
        """Log another configuration and wait until it is committed.

        Raises MongoError 103 when the core refuses it, 109 when another change is under way.
        """
        driver = self.driver
        if driver is None or not self.is_primary:
            raise not_primary()
        refusal = driver.core.check_config(raft_config(config))
        if refusal is not None:
            raise MongoError(Code.NEW_REPLICA_SET_CONFIGURATION_INCOMPATIBLE, refusal)
        index = self.member.engine.writer.append_membership(config.document(internal=True))
        driver.schedule()
        await self.member.engine.committed(index)
