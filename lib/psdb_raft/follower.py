"""The follower role: replicates the leader's log and acknowledges durable entries."""

from __future__ import annotations

from psdb_raft import candidate
from psdb_raft.messages import Append, AppendResponse, Heartbeat, HeartbeatResponse, InstallSnapshot
from psdb_raft.state import State
from psdb_raft.values import Config, Install, Position, Role, Store


def tick(state: State) -> None:
    """Advance the election timer, and campaign when it expires."""
    behind = state.durable < state.log.last_index
    state.stalled = state.stalled + 1 if behind else 0
    state.elapsed += 1
    if state.role is Role.CANDIDATE:
        candidate.tick(state)
    if state.elapsed >= state.timeout:
        state.leader = None
        if state.is_saving:
            return
        state.leaderless += 1
        state.reset_election_timer()
        candidate.campaign(state)


def follow(state: State, leader: str) -> None:
    """Record contact from the current term's leader."""
    assert not state.is_leader, f"two leaders in term {state.term}: {state.id} and {leader}"
    assert state.leader in {None, leader}, f"two leaders in term {state.term}"
    if state.role is not Role.FOLLOWER:
        state.become_follower(state.term, leader)
    state.leader = leader
    state.elapsed = state.leaderless = 0


def handle_append(state: State, message: Append) -> None:
    """Run the consistency check, truncate conflicting entries and append new ones (§5.3)."""
    follow(state, message.sender)
    if state.is_log_frozen:
        return  # like a lost message, which the leader sends again
    if message.last_index > state.commit or message.previous_index > state.commit:
        if not _matches_previous(state, message):
            _reject(state, message.previous_index, message.previous_term)
            return
        _append_entries(state, message)
    state.matched = max(state.matched, message.last_index, state.commit)
    state.commit_to(min(message.commit, message.last_index))
    complete = state.durable >= message.last_index
    state.acknowledge(always=complete or message.last_index == message.previous_index)


def _matches_previous(state: State, message: Append) -> bool:
    """Return whether this log has the entry preceding the new ones. Committed ones match."""
    if message.previous_index <= state.commit:
        return True
    return state.log.term_at(message.previous_index) == message.previous_term


def _reject(state: State, index: int, term: int) -> None:
    hint = state.log.find_conflict(index, term)
    assert state.leader is not None
    state.send(
        AppendResponse(
            group=state.group, sender=state.id, to=state.leader, term=state.term,
            match=index, rejected=True,
            hint_index=hint.index, hint_term=hint.term, applied=state.applied,
        )
    )  # fmt: skip


def _append_entries(state: State, message: Append) -> None:
    """Truncate conflicting entries and append the new ones."""
    runs = _runs_after(message.runs, max(state.commit, message.previous_index))
    first = state.log.first_difference(message.last_index, runs)
    if first is None:
        return
    assert first > state.commit, "a committed entry conflicts with the leader's log"
    if first <= state.log.last_index:
        state.truncate_to(first - 1)
    size = message.size_bytes * (message.last_index - first + 1)
    size //= max(1, message.last_index - message.previous_index)
    state.log.extend(message.last_index, _runs_after(message.runs, first - 1), size)
    for index, fields in message.configs:
        if index >= first:
            state.add_config(index, Config.from_fields(fields))
    skip = first - message.previous_index - 1
    state.storage.append(Store(first, message.last_index, skip, message, state.generation))


def _runs_after(runs: tuple[tuple[int, int], ...], index: int) -> tuple[tuple[int, int], ...]:
    """Return the term runs of the entries after `index`."""
    found: list[tuple[int, int]] = []
    for first, term in runs:
        if first <= index + 1:
            found = [(index + 1, term)]
        else:
            found.append((first, term))
    return tuple(found)


def handle_heartbeat(state: State, message: Heartbeat) -> None:
    """Reset the election timer and advance the commit index."""
    follow(state, message.sender)
    # The leader relies on this member's acknowledgments, which an older copy of its log may lack.
    has_leaders_log = state.log.last_term == state.term
    known = state.log.last_index if has_leaders_log else max(state.matched, state.commit)
    state.commit_to(min(message.commit, known))
    if message.commit > known:
        _reject(state, message.commit, state.term)
    state.wanted = max(state.wanted, message.wanted)
    if message.round:
        state.send(
            HeartbeatResponse(
                group=state.group, sender=state.id, to=message.sender, term=state.term,
                round=message.round, applied=state.applied,
            )
        )  # fmt: skip


def handle_snapshot(state: State, message: InstallSnapshot) -> None:
    """Install a snapshot, unless the log already contains its last entry (§7)."""
    follow(state, message.sender)
    position = Position(message.index, message.index_term)
    if position.index > state.commit:
        if state.log.term_at(position.index) == position.term:
            state.commit_to(position.index)
        else:
            config = Config.from_fields(message.config)
            state.restore_log(position, message.config_index, config)
            state.installing = position.index
            state.storage.append(Install(message, state.generation))
    state.matched = max(state.matched, state.commit)
    state.acknowledge(always=not state.installing)
