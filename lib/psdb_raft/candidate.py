"""Leader election: the candidate's and the voter's side of PreVote and RequestVote."""

from __future__ import annotations

from psdb_raft import leader
from psdb_raft.messages import PreVote, PreVoteResponse, Vote, VoteResponse
from psdb_raft.state import State
from psdb_raft.values import Role


def campaign(state: State, *, transfer: bool = False) -> None:
    """Start an election with a pre-vote, or without one during a leadership transfer."""
    assert not state.is_leader, "a leader cannot campaign"
    if not state.is_electable:
        return
    if transfer:
        _become_candidate(state, transfer=True)
        return
    state.reset_role_state()
    state.role = Role.PRE_CANDIDATE
    state.leader = None
    state.reset_election_timer()
    state.pre_votes = {state.id: True}
    if _has_won(state, state.pre_votes):
        _become_candidate(state, transfer=False)
        return
    _send_pre_votes(state, state.term + 1, standing=False)


def _send_pre_votes(state: State, term: int, *, standing: bool) -> None:
    for id_ in _others(state):
        state.send(
            PreVote(
                group=state.group, sender=state.id, to=id_, term=term,
                last_index=state.log.last_index, last_term=state.log.last_term, standing=standing,
            )
        )  # fmt: skip


def tick(state: State) -> None:
    """Periodically announce the candidacy, so that voters wait while votes are being persisted."""
    state.heartbeat_elapsed += 1
    if state.heartbeat_elapsed >= state.settings.heartbeat_ticks:
        state.heartbeat_elapsed = 0
        if not state.is_saving or state.save_ticks < state.settings.disk_ticks:
            _send_pre_votes(state, state.term, standing=True)


def _become_candidate(state: State, *, transfer: bool) -> None:
    """Start a new term and request votes. The member's own vote counts once it is durable."""
    state.reset_role_state()
    state.role = Role.CANDIDATE
    state.begin_term(state.term + 1, vote=state.id)
    state.votes = {}
    state.reset_election_timer()
    for id_ in _others(state):
        state.send(
            Vote(
                group=state.group, sender=state.id, to=id_, term=state.term, transfer=transfer,
                last_index=state.log.last_index, last_term=state.log.last_term,
            )
        )  # fmt: skip


def _others(state: State) -> list[str]:
    return [id_ for id_ in state.config.voters if id_ != state.id]


def _has_won(state: State, votes: dict[str, bool]) -> bool:
    voters = state.config.voters
    return 2 * sum(votes.get(id_, False) for id_ in voters) > len(voters)


def _has_lost(state: State, votes: dict[str, bool]) -> bool:
    voters = state.config.voters
    return 2 * sum(not votes.get(id_, True) for id_ in voters) >= len(voters)


def hard_state_saved(state: State) -> None:
    """Restart the election timer now that the vote, for this member or another, is durable.

    Time spent waiting for the disk must not trigger another election.
    """
    if state.vote is None or state.leader is not None:
        return
    state.reset_election_timer()
    if state.vote == state.id:
        state.timeout += 2 * state.save_ticks  # the voters' disks may be as slow, or slower
        _count_vote(state, state.id, granted=True)


def handle_pre_vote_response(state: State, message: PreVoteResponse) -> None:
    """Count a pre-vote response for the next term. Only a voter's first response counts."""
    if state.role is not Role.PRE_CANDIDATE or (message.granted and message.term != state.term + 1):
        return
    state.pre_votes.setdefault(message.sender, message.granted)
    if _has_won(state, state.pre_votes):
        _become_candidate(state, transfer=False)
    elif _has_lost(state, state.pre_votes):
        state.become_follower(state.term, None)


def handle_vote_response(state: State, message: VoteResponse) -> None:
    _count_vote(state, message.sender, granted=message.granted)


def _count_vote(state: State, voter: str, *, granted: bool) -> None:
    """Count a vote for this member's candidacy in the current term.

    Votes count as long as the term lasts and has no leader, because voters with slow disks may
    respond after the candidate has already started the next pre-vote.
    """
    if state.votes is None:
        return
    state.votes.setdefault(voter, granted)
    if _has_won(state, state.votes):
        if not state.is_saving:
            leader.begin(state)
    elif _has_lost(state, state.votes):
        state.become_follower(state.term, None)
        state.votes = None


# -- the voter's side ------------------------------------------------------------------------------


def handle_pre_vote(state: State, message: PreVote) -> None:
    """Report whether this member would grant the vote, without changing its term or vote.

    It refuses while it hears from a leader, so that a partitioned member cannot disrupt the others.
    """
    granted = (
        message.term > state.term
        and not state.has_active_leader
        and state.log.is_up_to_date(message.last_index, message.last_term)
    )
    if message.standing:
        _defer_to_candidate(state, message, supported=granted)
        return
    state.send(
        PreVoteResponse(
            group=state.group, sender=state.id, to=message.sender,
            term=message.term if granted else state.term, granted=granted,
        )
    )  # fmt: skip


def _defer_to_candidate(state: State, message: PreVote, *, supported: bool) -> None:
    """Postpone this member's own campaign while the candidate it supports collects votes."""
    if state.is_leader:
        if state.transferee == message.sender:
            state.transfer_ticks = 0
    elif supported or (state.vote == message.sender and state.leader is None):
        state.leader = None
        state.reset_election_timer()


def handle_vote(state: State, message: Vote) -> None:
    """Grant at most one vote per term, to a log at least as up-to-date (§5.2, §5.4.1)."""
    assert message.term == state.term
    granted = (
        state.vote in {None, message.sender}
        and (state.leader is None or state.leader == message.sender)
        and state.log.is_up_to_date(message.last_index, message.last_term)
    )
    if granted:
        assert not state.is_leader
        state.vote = message.sender
        state.reset_election_timer()
    state.send(
        VoteResponse(
            group=state.group, sender=state.id, to=message.sender, term=state.term,
            granted=granted,
        )
    )  # fmt: skip
