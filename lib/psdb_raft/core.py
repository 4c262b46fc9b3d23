"""The Raft state machine of one member: the `Raft` class.

Design
------
The core has no clock, randomness, storage or network. Its inputs are method calls: a message, a
tick, a storage report, or an entry that the leader appended. Its outputs accumulate until the
*driver*, the code that does the I/O, collects them as one `Ready`.

The core holds no entries. It tracks the term of each log index and gives the driver the ranges to
store, truncate and send. The leader encodes each entry once and the other members store it
verbatim. A hash chain through the entries verifies the Log Matching property: equal (index, term)
implies equal history.

Safety
------
Names and section numbers follow the Raft paper (Ongaro and Ousterhout, 2014) and Ongaro's thesis.

- *Election Safety*: there is at most one leader per term. A member votes once per term, its term
  and vote are durable before it responds, and a candidate counts its own vote only once it is
  durable.
- *Leader Append-Only*: a leader never removes entries from its log.
- *Log Matching*: a follower appends entries only after a position that it shares with the leader,
  and truncates conflicting entries.
- *Leader Completeness*: a voter rejects a candidate whose log is less up-to-date than its own. A
  leader commits by counting replicas only for entries of its own term, and counts only durable
  replicas, including its own.
- *State Machine Safety*: the commit index never decreases, and no entry at or below it is
  truncated.
- *Membership*: one voter changes at a time. A configuration takes effect when it is appended and is
  reverted if it is truncated. A change waits until the previous one, and an entry of the current
  term, are committed. Members respond to any member of their group without consulting the
  configuration.
- *Reads*: a majority confirms leadership after the read was requested (ReadIndex), and only once an
  entry of the leader's term is committed. There are no read leases, because clocks are not trusted.

Liveness
--------
PreVote keeps a member that cannot win from raising the term. A leader steps down if it hears from
no majority for an election timeout (CheckQuorum) or if its disk hangs. A member that hears from a
leader rejects vote requests, except during a leadership transfer. A member whose log was set back
rejects the entries that it had acknowledged, and the leader sends them again.

Durability
----------
The core holds a message back until the driver reports, through `saved_hard_state` or `durable_to`,
that the state it depends on is durable. The driver can therefore send messages immediately. Each
report identifies the hard state or log generation it refers to, and stale reports are ignored. An
illegal transition fails an assertion: the driver or a peer is broken, and continuing would put the
log at risk.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from psdb_raft import candidate, follower, leader
from psdb_raft.log import LogTable
from psdb_raft.messages import (
    Append,
    AppendResponse,
    Heartbeat,
    HeartbeatResponse,
    InstallSnapshot,
    Message,
    PreVote,
    PreVoteResponse,
    TimeoutNow,
    Vote,
    VoteResponse,
)
from psdb_raft.state import State
from psdb_raft.values import (
    Cause,
    Config,
    ConfigChange,
    HardState,
    Position,
    ReadState,
    Ready,
    Role,
    RoleChange,
    Settings,
)


class Raft(State):
    """One member's Raft state machine. `State` documents the readable attributes.

    Args:
        id_: This member's random id.
        group: The replica set's id. Messages from other groups are dropped.
        hard_state: The persisted term and vote; `HardState(0)` for a new member.
        log: The terms of the log on disk, all of which must be durable.
        configs: The `(index, configuration)` of the snapshot or manifest, followed by those of the
            log's configuration entries. Empty if the member has not joined a group.
        commit: An index known to be committed and applied; 0 if unknown.
        below: Returns a random integer in [0, n).
    """

    def __init__(
        self,
        id_: str,
        group: str,
        *,
        below: Callable[[int], int],
        hard_state: HardState = HardState(0),  # noqa: B008 -- immutable
        log: LogTable | None = None,
        configs: list[tuple[int, Config]] | None = None,
        commit: int = 0,
        settings: Settings | None = None,
    ) -> None:
        super().__init__(id_, group, settings or Settings(), below)
        self.log = log or LogTable()
        self.term, self.vote, self.saved = hard_state.term, hard_state.vote, hard_state
        if self.log.last_term > self.term:  # stale hard state: no vote is known for that term
            self.term, self.vote = self.log.last_term, None
        assert commit <= self.log.last_index, "the log ends before the commit index"
        self.durable = self.log.last_index
        self.commit = self.applied = max(commit, self.log.before.index)
        self.configs = list(configs or [])
        assert self.config_index <= self.log.last_index, "a configuration beyond the log's end"
        self._reported_commit = self.commit
        self._reported_role = RoleChange(Role.FOLLOWER, self.term, None)
        self._reported_config: tuple[int, Config] | None = None
        self._requested_hard_state = self.saved

    # -- inputs: time and messages -----------------------------------------------------------------

    def tick(self) -> None:
        """Advance logical time by one tick."""
        if self.frozen:
            self.frozen -= 1
        if self.is_saving:
            self.save_ticks += 1
        if self.is_leader:
            leader.tick(self)
        else:
            follower.tick(self)

    def step(self, message: Message) -> None:
        """Process a message. Messages for another group or member are dropped.

        The driver passes an `InstallSnapshot` only after it has received and verified the whole
        snapshot, and an `Append` with its entries as `payload`.
        """
        if message.group != self.group or message.to != self.id or message.sender == self.id:
            return
        if message.term > self.term:
            if not self._handle_higher_term(message):
                return
        elif message.term < self.term:
            self._reject_old_term(message)
            return
        _HANDLERS[type(message)](self, message)

    def _handle_higher_term(self, message: Message) -> bool:
        """Adopt a higher term if the message requires it; return whether to process it."""
        if isinstance(message, PreVote):
            return True
        if isinstance(message, PreVoteResponse) and message.granted:
            return True
        if isinstance(message, Vote) and not message.transfer and self.has_active_leader:
            return False
        if self.is_leader:
            leader.record_higher_term(self, message.sender)
        from_leader = isinstance(message, Append | Heartbeat | InstallSnapshot)
        self.become_follower(message.term, message.sender if from_leader else None)
        return True

    def _reject_old_term(self, message: Message) -> None:
        """Reject a message from an earlier term, so that its sender learns the current one."""
        if isinstance(message, Append | Heartbeat | InstallSnapshot):
            answer: Message = AppendResponse(
                group=self.group, sender=self.id, to=message.sender, term=self.term,
                match=0, rejected=True,
            )  # fmt: skip
        elif isinstance(message, PreVote):
            answer = PreVoteResponse(
                group=self.group, sender=self.id, to=message.sender, term=self.term, granted=False
            )
        elif isinstance(message, Vote):
            answer = VoteResponse(
                group=self.group, sender=self.id, to=message.sender, term=self.term, granted=False
            )
        else:
            return
        self.send(answer)

    def _handle_append_response(self, message: AppendResponse) -> None:
        if self.is_leader:
            leader.handle_append_response(self, message)

    def _handle_heartbeat_response(self, message: HeartbeatResponse) -> None:
        if self.is_leader:
            leader.handle_heartbeat_response(self, message)

    def _handle_timeout_now(self, message: TimeoutNow) -> None:
        if self.leader == message.sender and not self.is_leader:
            candidate.campaign(self, transfer=True)

    # -- inputs: reports from the driver -----------------------------------------------------------

    def saved_hard_state(self, hard_state: HardState) -> None:
        """Report that `Ready.hard_state` is durable."""
        assert hard_state.term >= self.saved.term, "hard states must be persisted in order"
        self.saved = hard_state
        if not self.is_saving:
            candidate.hard_state_saved(self)

    def durable_to(self, index: int, generation: int) -> None:
        """Report that the log is durable up to `index`.

        Also call this after each `Truncate` and `Install`.

        Args:
            generation: The generation of the last `Truncate` or `Install` executed before this
                report, initially 0. Reports from an earlier generation are ignored.
        """
        if generation != self.generation:
            return
        assert index <= self.log.last_index, "durable index beyond the log"
        if index <= self.durable:
            return
        self.durable = index
        self.stalled = 0
        if self.installing and index >= self.installing:
            self.installing = 0
        if self.is_leader:
            leader.advance_commit(self)
        else:
            self.acknowledge()

    def disk_progressed(self) -> None:
        """Report that the disk has finished part of a write, so it is slow rather than hung."""
        self.stalled = 0

    def applied_to(self, index: int) -> None:
        """Report that the log is applied up to `index`. A follower notifies the leader."""
        assert index <= self.commit, "applied before it was committed"
        if index > self.applied:
            self.applied = index
            if not self.is_leader:
                self.acknowledge(always=True)

    def request_applied_reports(self, index: int) -> None:
        """Ask the peers to report as soon as they have applied the log up to `index`."""
        if self.is_leader and index > self.wanted:
            self.wanted = index
            leader.request_heartbeats(self)

    def compacted(self, index: int) -> None:
        """Report that the driver discarded the entries up to `index`, which must be applied."""
        assert index <= self.applied, "an entry not applied was removed"
        self.log.compact_to(index)
        while len(self.configs) > 1 and self.configs[1][0] <= index:
            self.configs.pop(0)

    def unreachable(self, peer: str) -> None:
        """Report that the connection to a peer broke, so messages may have been lost."""
        if self.is_leader:
            leader.unreachable(self, peer)

    def report_unreachable(self, peer: str) -> None:
        """Report that a peer refuses connections. It is no transfer target until it responds."""
        if self.is_leader:
            leader.report_unreachable(self, peer)

    def snapshot_finished(self, peer: str, index: int | None) -> None:
        """Report the end of a snapshot transfer, with the snapshot's index or None on failure.

        Back off before reporting a failure, because the core requests another transfer at once.
        """
        if self.is_leader:
            leader.snapshot_finished(self, peer, index)

    # -- inputs: client requests and administration ------------------------------------------------

    def appended(
        self, index: int, term: int, *, size_bytes: int = 0, config: Config | None = None
    ) -> None:
        """Report an entry that the leader's driver appended to its own log.

        The first entry after an election must be a no-op. There must be no `await` between checking
        that this member leads in `term` and appending the entry.

        Args:
            index: The previous last index plus one.
            term: The current term.
            size_bytes: The entry's size, for flow control.
            config: The content of a configuration entry, approved by `check_config`.
        """
        leader.appended(self, index, term, config, size_bytes)

    def check_config(self, config: Config) -> str | None:
        """Return the reason why a configuration cannot be appended now, or None if it can."""
        return leader.check_config(self, config)

    def bootstrap(self, config: Config, after_term: int = 0) -> Position:
        """Create a new group; return the position for its first configuration entry.

        Exactly one member does this, and its group must not have voters yet. The driver appends the
        entry at that position, reports it as durable, and may then campaign.
        """
        assert not self.config.voters, "the group is already bootstrapped"
        assert self.role is Role.FOLLOWER
        assert config.find(self.id) is not None
        term = max(self.term, self.log.last_term, after_term) + 1
        self.begin_term(term)
        self.log.append(term)
        self.add_config(self.log.last_index, config)
        return self.log.last

    def regroup(self, group: str) -> None:
        """Keep the log, but belong to `group`, in which the logged configurations have no voters.

        The group's leader must have every entry that this member knows to be committed, and its
        first term must be higher than any in this log.
        """
        self.step_down(cause=Cause.SUPERSEDED)
        self.become_follower(self.term, None)
        self.group, self.votes = group, None
        self.matched = self.acked = 0
        self.configs = [(index, config.without_voters()) for index, config in self.configs]
        self.outbox.clear()

    def read_index(self, context: Any) -> None:
        """Request a linearizable read. The result arrives in `Ready.reads` with `context`.

        Either fix the state to be served before calling this, or serve a state at or after the
        result's index. On a non-leader the result is immediate and has no index.
        """
        if self.is_leader:
            leader.read_index(self, context)
        else:
            self.read_states.append(ReadState(context, None))

    def transfer(self, to: str | None = None) -> str | None:
        """Start a leadership transfer; return None, or the reason why it cannot start.

        The target is `to`, or the most up-to-date electable member. The driver accepts no writes
        while `is_transferring`, which ends with a `Ready.role` or after an election timeout.
        """
        if not self.is_leader:
            return "not the leader"
        if self.is_transferring:
            return "a leadership transfer is already in progress"
        targets = [m for m in self.config.members if leader.can_take_over(self, m)]
        if to is not None:
            targets = [member for member in targets if member.id == to]
        if not targets:
            return "no electable member is reachable"
        best = max(targets, key=lambda m: (self.progress[m.id].match, m.priority))
        leader.begin_transfer(self, best.id)
        return None

    def step_down(self, freeze_ticks: int = 0, cause: str = "stepped down") -> None:
        """Step down immediately and do not campaign for `freeze_ticks`."""
        self.freeze(freeze_ticks)
        if self.is_leader:
            leader.step_down(self, cause)

    def freeze(self, ticks: int) -> None:
        """Do not campaign for this many ticks. 0 unfreezes the member."""
        self.frozen = ticks

    def pause(self) -> None:
        """Set `is_paused`, and give up a campaign."""
        self.is_paused = True
        if not self.is_leader and self.role is not Role.FOLLOWER:
            self.become_follower(self.term, None)

    def rename(self, id_: str) -> None:
        """Switch to a new id that has cast no vote, because the data directory is a copy."""
        assert not self.is_leader, "a leader cannot change its id"
        self.become_follower(self.term, None)
        self.id, self.vote, self.votes = id_, None, None
        self.outbox.clear()

    def campaign_now(self, *, has_rivals: bool = True) -> None:
        """Start a pre-vote soon, because there is no leader, or none that can be reached.

        The member forgets its leader, so that it can also grant the other members' pre-votes. It
        waits a random moment only if they might campaign too.
        """
        if self.is_leader:
            return
        if self.role is Role.FOLLOWER:
            self.leader = None
        if (self.is_sole_voter or not has_rivals) and self.is_electable and not self.is_saving:
            candidate.campaign(self)
        else:
            soon = self.elapsed + 1 + self.below(self.settings.campaign_jitter_ticks)
            self.timeout = min(self.timeout, soon)

    # -- outputs -----------------------------------------------------------------------------------

    def ready(self) -> Ready:
        """Collect the pending output. The result is falsy if there is none.

        Call this after one or more inputs. The driver then does the following, in any order:

        - Send `messages` immediately, in order for each peer. Attach its entries to an `Append`,
          unless this member has left the message's term in the meantime.
        - Persist `hard_state`.
        - Execute `storage` sequentially, after the operations of earlier `Ready` objects.
        - Apply the log up to `committed` synchronously, then call `applied_to`.

        When `role` is set, a new leader with a priority above 0 finishes the pending storage
        operations, applies the rest of its log, and appends and reports a no-op. It serves clients
        once `is_serving` is true. A former leader undoes what it applied beyond `commit` but keeps
        those entries in its log: only a `Truncate` removes entries.
        """
        if self.is_leader:
            leader.flush(self)
            if self.leaving:
                leader.step_down(self, Cause.NO_VOTER)
        result = Ready(
            self.take_sendable(), storage=self.storage, reads=self.read_states,
            snapshots=self.snapshots, progressed=self.progressed,
        )  # fmt: skip
        self.storage, self.read_states, self.snapshots, self.progressed = [], [], [], False
        if self.set_back:
            result.set_back, self.set_back = self.set_back, []
        requested, reported = self._requested_hard_state, self._reported_role
        if self.term != requested.term or self.vote != requested.vote:
            self._requested_hard_state = result.hard_state = HardState(self.term, self.vote)
            self.save_ticks = 0
        committed = min(self.commit, self.durable)
        if committed > self._reported_commit:
            self._reported_commit = result.committed = committed
        if (
            self.role is not reported.role
            or self.term != reported.term
            or self.leader != reported.leader
        ):
            self._reported_role = result.role = RoleChange(
                self.role, self.term, self.leader, self.resigned
            )
            self.resigned = None
        if self.configs and self.configs[-1] is not self._reported_config:
            if self.configs[-1] != self._reported_config:
                result.config = ConfigChange(*self.configs[-1])
            self._reported_config = self.configs[-1]
        return result


_HANDLERS: dict[type[Message], Callable[[Any, Any], None]] = {
    Append: follower.handle_append,
    AppendResponse: Raft._handle_append_response,  # noqa: SLF001 -- the class's own table
    Heartbeat: follower.handle_heartbeat,
    HeartbeatResponse: Raft._handle_heartbeat_response,  # noqa: SLF001
    InstallSnapshot: follower.handle_snapshot,
    PreVote: candidate.handle_pre_vote,
    PreVoteResponse: candidate.handle_pre_vote_response,
    TimeoutNow: Raft._handle_timeout_now,  # noqa: SLF001
    Vote: candidate.handle_vote,
    VoteResponse: candidate.handle_vote_response,
}
