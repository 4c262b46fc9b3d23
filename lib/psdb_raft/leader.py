"""The leader role: replication, commit, CheckQuorum, ReadIndex, transfer and reconfiguration."""

from __future__ import annotations

from typing import Any

from psdb_raft.messages import Append, AppendResponse, Heartbeat, HeartbeatResponse, TimeoutNow
from psdb_raft.progress import Flow, PeerProgress
from psdb_raft.state import State
from psdb_raft.values import Cause, Config, Member, ReadState, Role, SendSnapshot, StepDown

_TRANSFER_BACKOFF = 8
"""After a failed leadership transfer, wait this many extra takeover intervals."""
_SLOW_DISK_FACTOR = 10
"""How many times longer a leader waits for its disk while the others are not ahead of it."""

# -- leadership ------------------------------------------------------------------------------------


def begin(state: State) -> None:
    """Become the leader after winning an election."""
    assert state.votes is not None, "only a candidate of this term can become its leader"
    assert not state.is_saving, "its own vote must be durable"
    state.reset_role_state()
    state.votes = None
    state.role = Role.LEADER
    state.leader = state.id
    state.matched = 0
    state.elapsed = state.stalled = 0
    state.takeover_wait = 0
    _track_members(state)
    request_heartbeats(state)


def step_down(state: State, cause: str) -> None:
    """Become a follower in the same term."""
    assert state.is_leader
    state.resigned = StepDown(cause)
    state.become_follower(state.term, None)


def record_higher_term(state: State, sender: str) -> None:
    """Record why leadership ends when a message from `sender` has a higher term."""
    assert state.is_leader
    if state.transfer_sent and sender == state.transferee:
        state.resigned = StepDown(Cause.HANDED_OVER, sender)
    else:
        state.resigned = StepDown(Cause.HIGHER_TERM, sender)


def _track_members(state: State) -> None:
    """Track the progress of exactly the other members of the current configuration."""
    known = state.progress
    state.progress = {
        member.id: known.get(member.id) or PeerProgress(next=state.log.last_index + 1)
        for member in state.config.members
        if member.id != state.id
    }


def tick(state: State) -> None:
    """Advance time: send heartbeats, and step down if the quorum or the disk is lost."""
    for progress in state.progress.values():
        progress.silent_ticks += 1
    if _disk_hangs(state):
        step_down(state, Cause.DISK_HANGS)
        return
    if not _has_quorum(state):
        step_down(state, Cause.NO_QUORUM)
        return
    _tick_transfer(state)
    state.heartbeat_elapsed += 1
    if state.heartbeat_elapsed >= state.settings.heartbeat_ticks:
        state.heartbeat_elapsed = 0
        request_heartbeats(state)


def _disk_hangs(state: State) -> bool:
    """Return whether the disk has made no progress for too long, and others would do better.

    They would if they are a majority without this member and have flushed more, or if this member
    cannot even begin its term. If they are merely alive, their disks may be just as slow.
    """
    has_begun = state.log.last_term == state.term or state.priority == 0
    idle = has_begun and state.durable >= state.log.last_index
    state.stalled = 0 if idle else state.stalled + 1
    if idle or not _is_replaceable(state):
        state.behind_ticks = 0
        return False
    is_behind = not has_begun or state.quorum_value(0, lambda peer: peer.match) > state.durable
    state.behind_ticks = min(state.behind_ticks + 1, state.stalled) if is_behind else 0
    return max(state.behind_ticks, state.stalled // _SLOW_DISK_FACTOR) >= state.settings.disk_ticks


def _is_replaceable(state: State) -> bool:
    """Return whether the others could elect a primary without a vote from this member's disk."""
    limit = state.settings.election_ticks
    are_majority = state.quorum_value(0, lambda peer: int(peer.silent_ticks < limit)) == 1
    return are_majority and any(can_take_over(state, member) for member in state.config.members)


def _has_quorum(state: State) -> bool:
    """Return whether a majority responded within the election timeout (CheckQuorum)."""
    limit = state.settings.election_ticks
    return state.quorum_value(1, lambda progress: int(progress.silent_ticks < limit)) == 1


# -- sending ---------------------------------------------------------------------------------------


def flush(state: State) -> None:
    """Queue the entries, commit index updates and heartbeats that are due."""
    wanted, state.heartbeats_requested = state.heartbeats_requested, False
    if wanted:
        state.round += 1
    last = state.log.last_index
    for id_, progress in state.progress.items():
        # Usually a peer is up to date, so check that inline and save the call.
        if progress.flow is not Flow.REPLICATE or progress.next <= last:
            while _send_entries(state, id_, progress):
                pass
        commit = min(progress.match, state.commit)
        if wanted or commit > progress.commit_sent:
            progress.commit_sent = max(progress.commit_sent, commit)
            state.send(
                Heartbeat(
                    group=state.group, sender=state.id, to=id_, term=state.term,
                    commit=commit, round=state.round if wanted else 0,
                    wanted=state.wanted if state.wanted > progress.applied else 0,
                )
            )  # fmt: skip
    if wanted:
        _confirm_reads(state)


def request_heartbeats(state: State) -> None:
    """Request a round of heartbeats in the next `flush`."""
    state.heartbeats_requested = True


def _send_entries(state: State, to: str, progress: PeerProgress) -> bool:
    """Send one AppendEntries if flow control allows it; return whether more can follow."""
    limits = state.settings
    full = progress.is_full(limits.window_messages, limits.window_bytes)
    nothing_new = progress.flow is Flow.REPLICATE and progress.next > state.log.last_index
    if full or nothing_new or _is_backlogged(state, to, progress):
        return False
    previous = progress.next - 1
    is_new = not previous and progress.flow is Flow.PROBE and not progress.had_snapshot
    if state.log.term_at(previous) is None or (is_new and state.prefers_snapshot(to)):
        progress.want_snapshot(state.log.before.index)
        state.snapshots.append(SendSnapshot(to, state.term))
        return False
    last = previous
    if progress.flow is Flow.REPLICATE:
        last = state.log.fit(previous, limits.append_entries, limits.append_bytes)
    message = _append(state, to, previous, last)
    progress.sent(last, message.size_bytes)
    progress.commit_sent = max(progress.commit_sent, min(last, state.commit))
    state.send(message)
    return progress.flow is Flow.REPLICATE and last < state.log.last_index


def _is_backlogged(state: State, peer: str, progress: PeerProgress) -> bool:
    """Return whether a peer must apply some of its entries before it receives more.

    A peer stores entries faster than it applies them, and must apply the difference before it can
    take over. One that has applied all its committed entries, or is delayed or paused, is never
    held back, because a commit may depend on it. Nor is one that lacks the latest configuration,
    since that may be what ends its delay.
    """
    applied = max(progress.applied, state.log.before.index)
    if progress.flow is not Flow.REPLICATE or applied >= min(progress.match, state.commit):
        return False
    if progress.next <= state.config_index:
        return False
    if state.log.bytes_between(applied, progress.next - 1) < state.settings.window_bytes:
        return False
    if state.is_peer_paused(peer):
        return False
    return not any(member.id == peer and member.is_delayed for member in state.config.members)


def _append(state: State, to: str, previous: int, last: int) -> Append:
    term = state.log.term_at(previous)
    assert term is not None
    return Append(
        group=state.group, sender=state.id, to=to, term=state.term,
        previous_index=previous, previous_term=term, last_index=last,
        runs=state.log.runs(previous + 1, last),
        configs=tuple(
            (index, config.to_fields())
            for index, config in state.configs if previous < index <= last
        ),
        commit=state.commit,
        size_bytes=state.log.bytes_between(previous, last),
    )  # fmt: skip


# -- responses -------------------------------------------------------------------------------------


def handle_append_response(state: State, message: AppendResponse) -> None:
    """Advance a peer's match index, or handle its rejection."""
    progress = state.progress.get(message.sender)
    if progress is None:
        return
    progress.mark_active()
    _note_applied(state, progress, message.applied)
    if message.rejected:
        _handle_rejection(state, message, progress)
        return
    assert message.match <= state.log.last_index, "a peer acknowledged an unsent entry"
    if progress.acknowledge(message.match):
        state.progressed = True
        advance_commit(state)
    if progress.flow is Flow.SNAPSHOT:
        if progress.match >= progress.snapshot_index:
            progress.probe()
    elif progress.flow is Flow.PROBE and message.match >= progress.next - 1:
        progress.replicate()
    _try_transfer(state)


def _handle_rejection(state: State, message: AppendResponse, progress: PeerProgress) -> None:
    """Probe at the last index where the logs may match. Stale rejections are ignored."""
    if progress.flow is Flow.SNAPSHOT:
        return
    is_recent = message.match >= max(1, min(progress.match, state.commit))
    if is_recent and (message.hint_index < progress.match or message.match <= progress.match):
        progress.doubt()  # the peer's log was set back, unless this rejection has been overtaken
        return
    if progress.flow is Flow.REPLICATE:
        stale = message.match <= progress.match or message.match >= progress.next
    else:
        stale = message.match != progress.next - 1
    if stale:
        return
    if progress.doubted:
        state.set_back.append((message.sender, progress.doubted))
        progress.doubted = 0
    known = state.log.find_conflict(message.hint_index, message.hint_term)
    progress.probe(min(message.match, known.index + 1))


def handle_heartbeat_response(state: State, message: HeartbeatResponse) -> None:
    """Record that a peer is alive, and resend anything that it may have missed."""
    progress = state.progress.get(message.sender)
    if progress is None:
        return
    progress.mark_active()
    _note_applied(state, progress, message.applied)
    progress.round = max(progress.round, message.round)
    _confirm_reads(state)
    previous = progress.next - 1
    if progress.flow is Flow.PROBE:
        progress.waiting = False
    elif progress.match < previous and state.log.term_at(previous) is None:
        progress.probe()
    elif progress.match < previous:
        # No new entries may follow, so send an empty append to reveal any gap in the peer's log.
        state.send(_append(state, message.sender, previous, previous))


def _note_applied(state: State, progress: PeerProgress, applied: int) -> None:
    if applied > progress.applied:
        progress.applied = applied
        state.progressed = True


def unreachable(state: State, peer: str) -> None:
    """Return to probing a peer, because the messages in flight to it are lost."""
    progress = state.progress.get(peer)
    if progress is not None and progress.flow is Flow.REPLICATE:
        progress.probe()


def report_unreachable(state: State, peer: str) -> None:
    """Mark a peer as down, and cancel any leadership transfer to it."""
    progress = state.progress.get(peer)
    if progress is not None:
        progress.gone = True
    if state.transferee == peer:
        state.transferee = None


def snapshot_finished(state: State, peer: str, index: int | None) -> None:
    """Resume probing after a snapshot. If it failed (`index` is None), another is requested."""
    progress = state.progress.get(peer)
    if progress is not None and progress.flow is Flow.SNAPSHOT:
        progress.probe(min(index, state.log.last_index) + 1 if index is not None else None)


# -- commitment ------------------------------------------------------------------------------------


def appended(state: State, index: int, term: int, config: Config | None, size: int) -> None:
    """Record an entry that the driver appended to the leader's log."""
    assert state.is_leader, "only a leader appends"
    assert term == state.term, f"an entry of term {term} in term {state.term}"
    assert index == state.log.last_index + 1, f"entry {index} after {state.log.last_index}"
    if config is not None:
        reason = check_config(state, config)
        assert reason is None, reason
    state.log.append(term, size)
    state.transfer_sent = False  # the target needs this entry too before it campaigns
    if config is not None:
        state.add_config(index, config)
        _track_members(state)


def advance_commit(state: State) -> None:
    """Advance the commit index by counting replicas, for the current term only (§5.4.2)."""
    index = state.quorum_value(state.durable, lambda progress: progress.match)
    if index <= state.commit or state.log.term_at(index) != state.term:
        return
    state.commit_to(index)
    pending, state.pending_reads = state.pending_reads, []
    for context in pending:
        read_index(state, context)
    if state.config_index <= state.commit and state.id not in state.config.voters:
        state.leaving = True


# -- reads -----------------------------------------------------------------------------------------


def read_index(state: State, context: Any) -> None:
    """Confirm leadership with a heartbeat round that starts after the request (thesis §6.4)."""
    if not state.is_serving:
        state.pending_reads.append(context)
        return
    state.reads.append((state.round + 1, state.commit, context))
    request_heartbeats(state)


def _confirm_reads(state: State) -> None:
    confirmed = state.quorum_value(state.round, lambda progress: progress.round)
    while state.reads and state.reads[0][0] <= confirmed:
        _, index, context = state.reads.pop(0)
        state.read_states.append(ReadState(context, index))


# -- leadership transfer ---------------------------------------------------------------------------


def can_take_over(state: State, member: Member) -> bool:
    """Return whether a member is a valid target for a leadership transfer."""
    progress = state.progress.get(member.id)
    return (
        progress is not None
        and member.voter
        and member.priority > 0
        and member.id not in state.unelectable
        and progress.silent_ticks < state.settings.election_ticks
        and not progress.gone
    )


def begin_transfer(state: State, to: str) -> None:
    """Start a leadership transfer. The target campaigns once it has caught up."""
    state.transferee, state.transfer_ticks, state.transfer_sent = to, 0, False
    _try_transfer(state)


def _try_transfer(state: State) -> None:
    to = state.transferee
    if to is None or state.transfer_sent or to not in state.progress:
        return
    if state.progress[to].match == state.log.last_index:
        state.transfer_sent = True
        state.send(TimeoutNow(group=state.group, sender=state.id, to=to, term=state.term))


def _tick_transfer(state: State) -> None:
    if state.transferee is not None:
        state.transfer_ticks += 1
        removed = state.transferee not in state.progress
        if removed or state.transfer_ticks >= state.settings.election_ticks:
            state.transferee = None
            state.takeover_wait = -_TRANSFER_BACKOFF * state.settings.takeover_ticks
        return
    state.takeover_wait += 1
    caretaker = state.priority == 0
    if caretaker or state.takeover_wait >= state.settings.takeover_ticks:
        state.takeover_wait = 0
        target = _transfer_target(state)
        if target is not None:
            begin_transfer(state, target)


def _transfer_target(state: State) -> str | None:
    """Return the up-to-date member with the highest priority above the leader's, if any."""
    best: Member | None = None
    for member in state.config.members:
        better = member.priority > (best.priority if best is not None else state.priority)
        if better and can_take_over(state, member):
            if state.progress[member.id].match >= state.commit:
                best = member
    return None if best is None else best.id


# -- membership ------------------------------------------------------------------------------------


def check_config(state: State, new: Config) -> str | None:
    """Return the reason why a configuration cannot be appended now, or None if it can."""
    if not state.is_leader:
        return "not the leader"
    if not state.is_serving:
        return "no entry of this term is committed yet"
    if state.config_index > state.commit:
        return "another change of the configuration is not committed yet"
    ids = [member.id for member in new.members]
    if len(set(ids)) != len(ids):
        return "a member occurs twice"
    if not new.voters:
        return "there is no voter"
    old = state.config.voters
    added = [id_ for id_ in new.voters if id_ not in old]
    removed = [id_ for id_ in old if id_ not in new.voters]
    if len(added) + len(removed) > 1:
        return "more than one voter changes"
    if added and state.config.find(added[0]) is None:
        return "a member has to be a learner before it votes"
    return None
