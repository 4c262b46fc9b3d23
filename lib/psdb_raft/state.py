"""A Raft member's state, and the transitions shared by all roles.

The modules `follower`, `candidate` and `leader` implement the roles as functions of this state.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from psdb_raft.log import LogTable
from psdb_raft.messages import AppendResponse, Message, PreVote, PreVoteResponse, VoteResponse
from psdb_raft.progress import PeerProgress
from psdb_raft.values import (
    Config,
    HardState,
    Position,
    ReadState,
    Role,
    SendSnapshot,
    Settings,
    StepDown,
    StorageOperation,
    Truncate,
)

_LEADERLESS_TIMEOUTS = 3
"""Election timeouts without a leader after which a member with priority 0 may campaign."""


class State:
    """A member's Raft state. Drivers may read it; only the core modifies it.

    Attributes:
        prefers_snapshot: Returns whether a peer without entries should skip the complete log.
        id, group: The ids of this member and its replica set.
        term, vote: The current term and vote. `saved` holds their durable values.
        role, leader: The current role, and this term's leader if known.
        log: The terms of the log, including entries that are not durable yet.
        generation: Incremented whenever entries are removed; see `Raft.durable_to`.
        durable: The log is on this member's disk up to this index.
        matched: Follower: the log matches the current leader's up to this index.
        commit: The commit index.
        applied: The driver has applied the log up to this index.
        wanted: A client is waiting for this index to be applied here or, on a leader, by the peers.
        configs: The `(index, configuration)` of each configuration in the log, oldest first. The
            first may precede the log, and the last is in effect.
        progress: Leader: the progress of each peer by id, in configuration order.
        transferee: Leader: the target of the leadership transfer in progress.
        votes: The responses to this member's candidacy in this term; None if it is not a candidate
            in this term or the election is over.
        save_ticks: Ticks taken so far by the current, or else the last, write of the hard state.
        stalled: Ticks for which the disk has had work and made no progress.
        behind_ticks: Leader: the stalled ticks in which a majority of other members was ahead.
        resigned: The reason for the last step-down, until it is reported to the driver.
        is_paused: The member does not campaign. A leader keeps its role.
        is_log_frozen: The member accepts no entries.
        is_peer_paused: Returns whether a peer stores entries without applying them.
        unelectable: Members that declared themselves unelectable, which are never transfer targets.
            If this member is one of them, its priority is 0. Set by the driver.
    """

    def __init__(
        self, id_: str, group: str, settings: Settings, below: Callable[[int], int]
    ) -> None:
        self.id = id_
        self.group = group
        self.settings = settings
        self.below = below
        self.prefers_snapshot: Callable[[str], bool] = lambda _peer: False
        self.term = 0
        self.vote: str | None = None
        self.saved = HardState(0)
        self.role = Role.FOLLOWER
        self.leader: str | None = None
        self.log = LogTable()
        self.generation = 0
        self.durable = 0
        self.commit = 0
        self.applied = 0
        self.wanted = 0
        self.configs: list[tuple[int, Config]] = []
        # follower
        self.matched = 0
        self.acked = 0
        self.installing = 0
        # candidate
        self.pre_votes: dict[str, bool] = {}
        self.votes: dict[str, bool] | None = None
        # leader
        self.progress: dict[str, PeerProgress] = {}
        self.transferee: str | None = None
        self.unelectable: tuple[str, ...] = ()
        self.transfer_ticks = 0
        self.transfer_sent = False
        self.round = 0
        self.heartbeats_requested = False
        self.reads: list[tuple[int, int, Any]] = []
        self.pending_reads: list[Any] = []
        self.leaving = False
        self.takeover_wait = 0
        self.resigned: StepDown | None = None
        # timers, in ticks
        self.elapsed = 0
        self.timeout = 0
        self.leaderless = 0
        self.heartbeat_elapsed = 0
        self.frozen = 0
        self.is_paused = self.is_log_frozen = False
        self.is_peer_paused: Callable[[str], bool] = lambda _peer: False
        self.save_ticks = 0
        self.stalled = 0
        self.behind_ticks = 0
        # output for the next `Ready`
        self.outbox: list[Message] = []
        self.storage: list[StorageOperation] = []
        self.read_states: list[ReadState] = []
        self.snapshots: list[SendSnapshot] = []
        self.set_back: list[tuple[str, int]] = []
        self.progressed = False
        self.reset_election_timer()

    # -- queries -----------------------------------------------------------------------------------

    @property
    def config(self) -> Config:
        """The configuration in effect; empty if there is none yet."""
        return self.configs[-1][1] if self.configs else Config(())

    @property
    def config_index(self) -> int:
        """The log index of the configuration in effect; 0 if there is none."""
        return self.configs[-1][0] if self.configs else 0

    @property
    def is_leader(self) -> bool:
        """Whether this member is the leader. It may not be serving yet."""
        return self.role is Role.LEADER

    @property
    def is_serving(self) -> bool:
        """Whether this member is the leader and has committed an entry of its term.

        A member with priority 0 never serves; see `is_caretaker`.
        """
        return self.is_leader and self.log.term_at(self.commit) == self.term and self.priority > 0

    @property
    def priority(self) -> float:
        """This member's priority in the configuration in effect."""
        member = self.config.find(self.id)
        return 0 if member is None or self.id in self.unelectable else member.priority

    @property
    def is_caretaker(self) -> bool:
        """Whether this member may campaign, but only in order to pass leadership on.

        A member with priority 0 can have the longest log and so block all other candidates. After a
        long time without a leader it leads, without serving, until an electable member catches up.
        It need not append or apply any entry for that, so a member without data can do it too.
        """
        return self.priority == 0 and self.leaderless >= _LEADERLESS_TIMEOUTS

    @property
    def is_transferring(self) -> bool:
        """Whether a leadership transfer is in progress. New entries would delay it."""
        return self.transferee is not None

    @property
    def has_active_leader(self) -> bool:
        """Whether a known leader made contact within the election timeout."""
        return self.leader is not None and self.elapsed < self.settings.election_ticks

    @property
    def is_saving(self) -> bool:
        """Whether the current term or vote is not durable yet."""
        return self.saved.term != self.term or self.saved.vote != self.vote

    @property
    def is_sole_voter(self) -> bool:
        """Whether this member is a majority on its own."""
        return len(self.config.voters) == 1 and self.id in self.config.voters

    @property
    def is_electable(self) -> bool:
        """Whether this member may campaign."""
        member = self.config.find(self.id)
        return (
            member is not None
            and member.voter
            and (self.priority > 0 or self.is_caretaker)
            and not self.frozen
            and not self.is_paused
            and not self.installing
            and self.stalled < self.settings.disk_ticks
        )

    def quorum_value(self, own: int, of: Callable[[PeerProgress], int]) -> int:
        """Return the highest value that a majority of the voters has reached.

        Args:
            own: This member's value.
            of: Returns a peer's value.
        """
        voters = self.config.voters
        if not voters:
            return 0
        values = sorted(
            (own if id_ == self.id else of(self.progress[id_]) for id_ in voters), reverse=True
        )
        return values[len(voters) // 2]

    # -- sending -----------------------------------------------------------------------------------

    def send(self, message: Message) -> None:
        """Queue a message. It is released once the state it depends on is durable."""
        assert message.to != self.id, "a message addressed to its sender"
        self.outbox.append(message)

    def acknowledge(self, *, always: bool = False) -> None:
        """Report the durable match index to the leader if it advanced, or if `always` is set."""
        match = min(self.durable, self.matched)
        if self.leader is None or self.leader == self.id or not (always or match > self.acked):
            return
        self.acked = match
        self.send(
            AppendResponse(
                group=self.group, sender=self.id, to=self.leader, term=self.term,
                match=match, applied=self.applied,
            )
        )  # fmt: skip

    def take_sendable(self) -> list[Message]:
        """Remove and return the queued messages whose prerequisites are durable.

        A message waits until its term is durable, and a granted vote until the vote is durable. A
        granted vote from an earlier term is dropped, since it would be ignored. A granted pre-vote
        also waits for the disk, because a member still persisting one vote could not cast another.
        """
        if not self.outbox:
            return []
        outbox, self.outbox = self.outbox, []
        ready: list[Message] = []
        for message in outbox:
            granted = type(message) is VoteResponse and message.granted
            if granted and message.term < self.term:
                continue
            waits = message.term > self.saved.term and message.term <= self.term
            if type(message) is PreVote:
                waits = False  # a pre-vote changes no persistent state
            if granted and self.saved != HardState(message.term, message.to):
                waits = True
            elif type(message) is PreVoteResponse and message.granted:
                waits = self.is_saving
            (self.outbox if waits else ready).append(message)
        return ready

    # -- timers ------------------------------------------------------------------------------------

    def reset_election_timer(self) -> None:
        """Restart the election timer with a new random timeout."""
        self.elapsed = 0
        ticks = self.settings.election_ticks
        self.timeout = ticks + self.below(max(1, ticks // 2))

    # -- roles and terms ---------------------------------------------------------------------------

    def become_follower(self, term: int, leader: str | None) -> None:
        """Become a follower in this or a later term, discarding any leader state."""
        assert term >= self.term, "the term cannot decrease"
        if term > self.term:
            self.begin_term(term)
        self.role = Role.FOLLOWER
        self.leader = leader
        self.reset_role_state()
        self.reset_election_timer()

    def begin_term(self, term: int, vote: str | None = None) -> None:
        """Move to a later term, resetting the vote, the leader and the match index."""
        assert term > self.term, "a new term must be higher"
        self.term, self.vote = term, vote
        self.votes = None
        self.leader = None
        self.matched = self.acked = 0

    def reset_role_state(self) -> None:
        """Discard the candidate and leader state, and fail the pending reads."""
        self.pre_votes = {}
        self.progress = {}
        self.transferee = None
        self.transfer_sent = False
        self.leaving = False
        self.snapshots = []
        contexts = [context for _, _, context in self.reads] + self.pending_reads
        self.read_states += [ReadState(context, None) for context in contexts]
        self.reads, self.pending_reads = [], []
        self.heartbeats_requested = False
        self.heartbeat_elapsed = 0

    # -- log ---------------------------------------------------------------------------------------

    def truncate_to(self, index: int) -> None:
        """Remove the entries after `index`, which conflict with the leader's log."""
        assert index >= self.commit, "truncation of a committed entry"
        assert not self.is_leader, "a leader cannot truncate its log (Leader Append-Only)"
        self.log.truncate_to(index)
        self.generation += 1
        self.durable = min(self.durable, index)
        while self.configs and self.configs[-1][0] > index:
            self.configs.pop()
        self.storage.append(Truncate(index, self.generation))

    def restore_log(self, position: Position, config_index: int, config: Config) -> None:
        """Reset the log to start after a snapshot."""
        self.log.restore(position)
        self.generation += 1
        self.durable = 0
        self.commit = max(self.commit, position.index)
        self.configs = [(config_index, config)]

    def commit_to(self, index: int) -> None:
        """Advance the commit index. It never decreases."""
        assert index <= self.log.last_index, (
            f"commit {index} is beyond the log's end {self.log.last_index}: was the log lost?"
        )
        self.commit = max(self.commit, index)

    def add_config(self, index: int, config: Config) -> None:
        """Put the configuration of a newly appended entry into effect."""
        assert index > self.config_index or not self.configs
        self.configs.append((index, config))
