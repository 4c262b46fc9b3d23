"""The state of a member in its replica set, shared by the parts of replication."""

from __future__ import annotations

from typing import Protocol

from bson.timestamp import Timestamp

from psdb_base.documents.values import Document
from psdb_server.diagnostics.findings import Finding
from psdb_server.parameters import Parameters
from psdb_shardsvr.core.role import ReplicationRole
from psdb_shardsvr.core.storage import Storage
from psdb_shardsvr.replication import states
from psdb_shardsvr.replication.config import MEMBER_IDS, NO_LINEAGE, ReplSetConfig, split_group
from psdb_shardsvr.replication.consensus.driver import Driver
from psdb_shardsvr.replication.member_config import MemberConfig
from psdb_shardsvr.replication.peer_view import PeerView
from psdb_store.log.hard_state import DELAY, LEFT_AT, SUPERSEDED_BY
from psdb_wire.identity import Expected
from psdb_world.hybrid_clock import HybridClock
from psdb_world.ports import World


class LocalServer(Protocol):
    """The server that replication runs in: its address, and the events that it must handle."""

    host: str
    options: Document
    started: float
    is_config_server: bool
    parameters: Parameters

    def needs_default_write_concern(self) -> bool: ...

    def findings(self) -> list[Finding]: ...

    def lock_findings(self, host: str) -> list[Finding]: ...

    def topology_has_changed(self) -> None: ...

    def keep_history(self) -> None: ...

    async def on_step_up(self) -> None: ...

    def on_step_down(self) -> None: ...


class ReplicaSetState(ReplicationRole):
    """The configuration, role and consensus driver of one member.

    Attributes:
        name: The set name given by `--replSet`.
        logged_config: The latest configuration in the log, or None before there is one.
        config: That configuration, with each member at its present address; see `placement`.
        driver: The Raft driver, or None before the member belongs to a set.
        life: A random id that distinguishes this process from others with the same member id.
        is_primary: The member accepts writes.
        is_removed: The primary reported that this member is no longer in the configuration.
        change_in_progress: The configuration is being changed.
        is_auto_reconfig: That change is automatic: it promotes a learner or admits a new directory.
        is_forcing: This member is carrying out a forced reconfiguration.
        is_fenced: The member is superseded, but has not stored that yet.
        installing: A snapshot is being installed.
        is_full: This witness has no room for more entries.
        maintenance: How many times maintenance mode has been entered and not left.
        is_healing: The member is copying another's data to replace its damaged files.
        failed_syncs: By member id, the number of consecutive snapshots that could not be sent, and
            the last reason.
        healing_obstacle: Why the last attempt to replace damaged files failed, or "".
        election_time: The cluster time of this member's last election win.
        election_wall: The wall time of that election, in milliseconds.
        peer_views: The last reported status of each other member, by address.
        address_problems: For each configured address of this member that it has tried, why that
            does not lead to it, or "".
        invited_by: The last member of a set that has sent a heartbeat while this one had no set.
        has_unresolved_name: The machine's new name did not resolve at startup; see `default_name`.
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
        self.address_problems: dict[str, str] = {}
        self.invited_by = ""
        self.has_unresolved_name = False
        self.config: ReplSetConfig | None = None
        self.logged_config: ReplSetConfig | None = None
        self.driver: Driver | None = None
        self.life = world.random.uuid().hex()
        self.is_removed = False
        self.installing = False
        self.is_full = False
        self.maintenance = 0
        self.is_healing = False
        self.healing_obstacle = ""
        self.failed_syncs: dict[str, tuple[int, str]] = {}
        self.election_time = Timestamp(0, 0)
        self.election_wall = 0
        self.change_in_progress = False
        self.is_auto_reconfig = False
        self.is_forcing = False
        self.is_fenced = False

    def expected(self, member_id: str = "") -> Expected:
        """Return what a connection to one member of this set, or to any, must find."""
        return Expected(set_name=self.name, set_id=self.set_id, member=member_id)

    def hears_from(self, member_id: str) -> bool:
        """On the leader, return whether a member has sent a Raft message recently."""
        if self.driver is None:
            return False
        core = self.driver.core
        peer = core.progress.get(member_id)
        is_recent = peer is not None and peer.silent_ticks < core.settings.election_ticks
        return is_recent or member_id == core.id

    # -- incarnations ----------------------------------------------------------------------------

    @property
    def set_id(self) -> str:
        """The id of the set, which all its incarnations share; "" before the member has one."""
        return "" if self.driver is None else split_group(self.driver.core.group)[0]

    @property
    def incarnation(self) -> int:
        """The incarnation whose Raft group this member follows."""
        return 0 if self.driver is None else split_group(self.driver.core.group)[1]

    @property
    def latest_incarnation(self) -> int:
        """The latest incarnation that this member has heard of."""
        return max(self.incarnation, int(self.storage.engine.member.marks.get(SUPERSEDED_BY, 0)))

    @property
    def is_superseded(self) -> bool:
        return self.is_fenced or self.latest_incarnation > self.incarnation

    @property
    def has_standalone_writes(self) -> bool:
        return self.storage.engine.has_standalone_writes

    @property
    def is_detached(self) -> bool:
        """Whether the member takes no part in consensus, and contacts no other member."""
        return self.is_superseded or self.has_standalone_writes

    @property
    def current_config(self) -> ReplSetConfig | None:
        """The configuration, unless it predates the incarnation and so may name other servers."""
        config = self.config
        return config if config is not None and config.incarnation == self.incarnation else None

    @property
    def lineage(self) -> int:
        """The incarnation whose history the log continues, or `NO_LINEAGE`."""
        return NO_LINEAGE if self.current_config is None else self.incarnation

    @property
    def log_position(self) -> tuple[int, int]:
        """The term and index of the last entry that came from the replica set."""
        engine = self.storage.engine
        if self.has_standalone_writes:
            term, index = engine.member.marks[LEFT_AT]
            return term, index
        return engine.journal.end.term, engine.journal.end.index

    # -- roles -----------------------------------------------------------------------------------

    @property
    def own(self) -> MemberConfig | None:
        """This member's entry in the current configuration."""
        if self.config is None:
            return None
        return self.config.by_member_id(self.storage.engine.member.id)

    @property
    def own_host(self) -> str:
        """This member's address as the other members know it."""
        own = self.own
        return self.server.host if own is None else own.host

    @property
    def state(self) -> int:
        """MongoDB's numeric member state."""
        if self.driver is None or self.config is None:
            return states.STARTUP if self.driver is None else states.STARTUP2
        if self.is_removed or self.is_superseded or self.lineage == NO_LINEAGE:
            return states.REMOVED
        if (own := self.own) is None:  # a new member receives the older configurations first
            return states.STARTUP2 if self.driver.core.has_active_leader else states.REMOVED
        if self.is_primary:
            return states.PRIMARY
        if self.storage.engine.writer.failure is not None or self.has_standalone_writes:
            return states.RECOVERING
        if own.is_arbiter:
            return states.ARBITER
        if self.installing or self.is_syncing:
            return states.STARTUP2
        return states.RECOVERING if self.is_withdrawn else states.SECONDARY

    @property
    def is_withdrawn(self) -> bool:
        """Whether the member replicates and votes, but serves no reads and must not be primary."""
        return self.maintenance > 0 or self.is_healing

    @property
    def is_frozen(self) -> bool:
        """Whether the member does not stand for election at present."""
        if self.driver is None:
            return False
        core = self.driver.core
        return core.frozen > 0 or core.is_paused or self.is_withdrawn

    @property
    def is_syncing(self) -> bool:
        """Whether the member has yet to apply the log up to the configuration that added it."""
        engine = self.storage.engine
        if not engine.state.last_at or not engine.state.memberships:
            return True
        if engine.member.marks.get(DELAY):
            return False
        return engine.member.id not in engine.state.memberships[0][1][MEMBER_IDS].values()

    @property
    def state_name(self) -> str:
        return states.NAMES[self.state]

    @property
    def leader(self) -> MemberConfig | None:
        """The primary, as far as this member knows."""
        driver = self.driver
        if driver is None or self.config is None or driver.core.leader is None:
            return None
        if driver.core.leader == self.storage.engine.member.id and not self.is_primary:
            return None
        row = self.config.by_member_id(driver.core.leader)
        return row if row is not None and row.priority > 0 else None

    @property
    def term(self) -> int:
        return self.storage.engine.member.term if self.driver is None else self.driver.core.term

    def report_unelectable(self) -> None:
        """Pass the frozen members, and those in maintenance mode, to the Raft core."""
        if self.config is None or self.driver is None:
            return
        core, views = self.driver.core, self.peer_views
        frozen = [
            row for row in self.config.members if row.host in views and views[row.host].frozen
        ]
        others = tuple(row.member_id for row in frozen if row.member_id != core.id)
        core.unelectable = (*others, core.id) if self.is_withdrawn else others

    def set_removed(self, *, is_removed: bool) -> None:
        """Record whether the primary's configuration lacks this member."""
        if self.is_removed != is_removed:
            self.is_removed = is_removed
            self.server.topology_has_changed()
