"""The state of a member in its replica set, shared by the parts of replication."""

from __future__ import annotations

from typing import Protocol

from bson.timestamp import Timestamp

from psdb_shardsvr.core.role import ReplicationRole
from psdb_shardsvr.core.storage import Storage
from psdb_shardsvr.replication import states
from psdb_shardsvr.replication.config import MemberConfig, ReplSetConfig
from psdb_shardsvr.replication.consensus.driver import Driver
from psdb_shardsvr.replication.peer_view import PeerView
from psdb_world.hybrid_clock import HybridClock
from psdb_world.ports import World


class LocalServer(Protocol):
    """The server that replication runs in: its address, and the events that it must handle."""

    host: str
    started: float
    is_config_server: bool

    def default_host(self) -> str: ...

    def topology_has_changed(self) -> None: ...

    async def on_step_up(self) -> None: ...

    def on_step_down(self) -> None: ...


class ReplicaSetState(ReplicationRole):
    """The configuration, role and consensus driver of one member.

    Attributes:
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
        peer_views: What each other member last reported, by address.

    """

    is_replicated = True

    def __init__(
        self, name: str, server: LocalServer, world: World, clock: HybridClock, storage: Storage
    ) -> None:
        super().__init__()
        self.name = name
        self.server = server
        self.world = world
        self.clock = clock
        self.storage = storage
        self.log = world.log.bind(component="REPL")
        self.peer_views: dict[str, PeerView] = {}
        self.config: ReplSetConfig | None = None
        self.driver: Driver | None = None
        self.life = world.random.uuid().hex()
        self.is_removed = False
        self.installing = False
        self.election_time = Timestamp(0, 0)
        self.election_wall = 0
        self.change_in_progress = False
        self.changes_itself = False

    @property
    def own(self) -> MemberConfig | None:
        """This member's row of the configuration in effect."""
        if self.config is None:
            return None
        return self.config.by_member_id(self.storage.engine.member.id)

    @property
    def own_host(self) -> str:
        """This member's address, as the others know it."""
        own = self.own
        return self.server.host if own is None else own.host

    @property
    def state(self) -> int:
        """The member's state by MongoDB's numbers."""
        if self.driver is None or self.config is None:
            return states.STARTUP if self.driver is None else states.STARTUP2
        if self.own is None or self.is_removed:
            return states.REMOVED
        if self.is_primary:
            return states.PRIMARY
        if self.storage.engine.writer.failure is not None:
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
        if driver.core.leader == self.storage.engine.member.id and not self.is_primary:
            return None
        return self.config.by_member_id(driver.core.leader)

    @property
    def term(self) -> int:
        """The present term."""
        return self.storage.engine.member.term if self.driver is None else self.driver.core.term

    def was_removed(self) -> None:
        """Take note that the primary has a configuration without this member."""
        if not self.is_removed:
            self.is_removed = True
            self.server.topology_has_changed()
