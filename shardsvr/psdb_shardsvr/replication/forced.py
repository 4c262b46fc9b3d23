"""`replSetReconfig` with `force`, which replaces the configuration without a majority.

The member that receives the command chooses the number of the next incarnation (see
`incarnations`), and has every reachable member of the new configuration stop taking part in the old
one. Their logs are then final. The most up-to-date member becomes the seed, which logs the new
configuration. Only a voter can pass its entries on, so a seed without a vote has one until the set
has a primary. `force_guard` refuses the command if any other running member would lose writes.
"""

from __future__ import annotations

import asyncio
from contextlib import suppress
from typing import TYPE_CHECKING, Final

from msgspec.structs import replace

from psdb_base.documents.values import Document
from psdb_base.errors import Code, MongoError
from psdb_base.limits import VOTERS_MAX
from psdb_shardsvr.replication import force_guard, incarnations, membership, placement, states
from psdb_shardsvr.replication.config import NO_LINEAGE, Fork, ReplSetConfig
from psdb_shardsvr.replication.member_config import TEMPORARY_VOTE, MemberConfig
from psdb_shardsvr.replication.peer_view import PeerView
from psdb_world.futures import shield

if TYPE_CHECKING:
    from psdb_shardsvr.replication.replica_set import ReplicaSet

_JUMP: Final = 100_000
"""The increase of version and term. Drivers ignore a primary unless it exceeds the old ones."""
_VERSION_MAX: Final = 2**31 - 1
_SEED_SECONDS: Final = 60.0
_ELECTION_SECONDS: Final = 5.0
"""How long the command waits for a primary, as a convenience."""


async def reconfigure(replica_set: ReplicaSet, document: Document) -> None:
    """Replace the configuration on any member that has one.

    Raises:
        MongoError: InvalidReplicaSetConfig (93), NewReplicaSetConfigurationIncompatible (103),
            ConfigurationInProgress (109), NodeNotFound (74) if no address is this member's, or
            NodeNotElectable (104) if no member that has the data could become primary.
    """
    old, new = replica_set.config, ReplSetConfig.parse(document)
    assert old is not None
    if new.name != old.name:
        raise MongoError(
            Code.INVALID_REPLICA_SET_CONFIG,
            "Rejecting reconfig where new config set name differs from command line set name, "
            f"new config set name: {new.name}, old config set name: {old.name}",
        )
    version = min(max(old.version, new.version) + _JUMP, _VERSION_MAX - _JUMP)
    membership.check_compatible(replica_set, old, new)
    membership.check_role(replica_set, new)
    new = replace(new, version=version, term=-1, set_id=old.set_id)
    if replica_set.is_forcing:
        raise membership.in_progress()
    replica_set.is_forcing = True
    # A set that is left between the two phases has no primary, so a client must not interrupt them.
    await shield(replica_set.tasks.keep(_force(replica_set, new)))
    with suppress(TimeoutError):
        async with asyncio.timeout(_ELECTION_SECONDS):
            while not _is_complete(replica_set):
                await replica_set.waiters.progress()


def _is_complete(replica_set: ReplicaSet) -> bool:
    config = replica_set.current_config
    if config is None or replica_set.leader is None:
        return False
    return not any(TEMPORARY_VOTE in row.tags for row in config.members)


async def _force(replica_set: ReplicaSet, new: ReplSetConfig) -> None:
    try:
        await asyncio.gather(
            *(force_guard.check_newcomer(replica_set, r.host) for r in new.members)
        )
        outsiders = await force_guard.affected_outsiders(replica_set, new)
        views = await _poll(replica_set, [row.host for row in new.members])
        for row in new.members:
            membership.check_not_refused(replica_set, row.host)
            failure = replica_set.heartbeats.view(row.host).failure
            force_guard.check_comparable(replica_set, row.host, failure)
        _check_members(replica_set, new, views)
        new = _follow_directories(replica_set, new, views)
        views |= await _poll(replica_set, outsiders)
        await _check_no_loss(replica_set, new, views)
        known = max(replica_set.latest_incarnation, *(v.latest_incarnation for v in views.values()))
        # The time orders incarnations that were forced without knowledge of each other.
        now = replica_set.world.clock.now_ms() * 1000 + replica_set.world.random.below(1000)
        incarnation = max(known + 1, now)
        async with replica_set.incarnation_lock:
            await incarnations.supersede(replica_set, incarnation)
        final = await _poll(replica_set, list(views))
        views |= final
        host, config = _plan(replica_set, new, final, incarnation)
        if ahead := await force_guard.member_ahead(replica_set, final[host], views):
            await _resume_from(replica_set, ahead)
            raise force_guard.refusal(ahead, views[ahead])
        term = max(view.term for view in views.values()) + _JUMP
        command = {"_replSetSeed": config.document(internal=True), "term": term}
        await replica_set.transport.peers.request(host, command, _SEED_SECONDS)
    finally:
        replica_set.is_forcing = False


async def _resume_from(replica_set: ReplicaSet, host: str) -> None:
    """Restart the stopped set as it was, because a member took a write after the first check."""
    with suppress(MongoError):  # the findings then name the remedy
        config = await force_guard.config_of(replica_set, host)
        command = {"replSetReconfig": config.document(), "force": True}
        await replica_set.transport.peers.request(host, command, _SEED_SECONDS)


async def _poll(replica_set: ReplicaSet, hosts: list[str]) -> dict[str, PeerView]:
    """Return the status of the members that respond, by address."""

    async def ask(host: str) -> PeerView:
        replica_set.transport.peers.reconnect(host)  # see `force_guard`
        # A periodic heartbeat that fails meanwhile changes the shared view.
        return replace(await replica_set.heartbeats.send(host))

    views = await asyncio.gather(*map(ask, hosts))
    return {host: view for host, view in zip(hosts, views, strict=True) if view.healthy}


def _follow_directories(
    replica_set: ReplicaSet, new: ReplSetConfig, views: dict[str, PeerView]
) -> ReplSetConfig:
    """Keep each entry whose address is unchanged, and so its delay, with its data directory."""
    old = () if replica_set.config is None else replica_set.config.members
    ids = {(row.id, row.host): row.member_id for row in old}
    rows = tuple(replace(row, member_id=ids.get((row.id, row.host), "")) for row in new.members)
    new = replace(new, members=rows)
    for row in rows:
        new = placement.followed(new, row.id, views)
    return new


def _check_members(replica_set: ReplicaSet, new: ReplSetConfig, views: dict[str, PeerView]) -> None:
    own = [host for host, view in views.items() if view.life == replica_set.life]
    if not own:
        raise membership.not_a_member(new)
    if len(own) > 1:
        raise membership.same_server(own[1])
    for host, view in views.items():
        membership.check_same_set(replica_set, host, view)


async def _check_no_loss(
    replica_set: ReplicaSet, new: ReplSetConfig, views: dict[str, PeerView]
) -> None:
    """Refuse a force that would discard a running member's writes, before it stops the set."""
    survivors = [views[row.host] for row in _survivors(replica_set, new, views)]
    seed, old = survivors[0], replica_set.current_config
    best = next(view for view in survivors if not view.is_witness)
    if any(view.state == states.PRIMARY for view in survivors):
        # The primary has every write of its lineage, whichever member has answered last.
        views = {host: view for host, view in views.items() if view.lineage > seed.lineage}
    elif seed.log_start > best.log_position:  # an arbiter cannot send a snapshot
        seed = best
    is_in_set = replica_set.state != states.REMOVED and not replica_set.is_detached
    if old is not None and is_in_set and replica_set.leader is None:
        # Writes that stay behind on an arbiter are unreadable, even if the force never reaches it.
        omitted = [row.host for row in old.voters if row.is_arbiter and not new.by_host(row.host)]
        views = views | await _poll(replica_set, omitted)
    if ahead := await force_guard.member_ahead(replica_set, seed, views):
        raise force_guard.refusal(ahead, views[ahead])


def _survivors(
    replica_set: ReplicaSet, new: ReplSetConfig, views: dict[str, PeerView]
) -> list[MemberConfig]:
    """Return the voters that share this member's history, the most up-to-date first.

    A member without a vote is included, with a temporary one, if it is ahead of all voters.
    """
    lineage = NO_LINEAGE if replica_set.has_standalone_writes else replica_set.lineage
    found: dict[str, MemberConfig] = {}
    for row in sorted(new.members, key=lambda row: (-row.votes, -row.priority)):
        view = views.get(row.host)
        if view is None or view.is_witness != row.is_arbiter:
            continue
        is_related = view.lineage == lineage != NO_LINEAGE and not view.has_standalone_writes
        if view.life == replica_set.life or is_related:
            found.setdefault(view.member_id, row)  # a copied directory has the same id
    if not any(row.priority > 0 for row in found.values()):
        raise MongoError(
            Code.NODE_NOT_ELECTABLE,
            "No reachable member that has this member's data is electable under the new "
            "configuration: give one of them a vote and a priority above 0",
        )
    rows = sorted(found.values(), key=lambda row: views[row.host].log_position, reverse=True)
    if not rows[0].votes and sum(row.votes for row in new.members) < VOTERS_MAX:
        rows[0] = replace(rows[0], votes=1, tags=rows[0].tags | {TEMPORARY_VOTE: "true"})
    return [row for row in rows if row.votes]


def _plan(
    replica_set: ReplicaSet, new: ReplSetConfig, views: dict[str, PeerView], incarnation: int
) -> tuple[str, ReplSetConfig]:
    """Return the seed's address and the configuration. Only the survivors vote at first."""
    survivors = _survivors(replica_set, new, views)
    seed, by_id = views[survivors[0].host], {row.id: row for row in survivors}
    rows = tuple(
        replace(by_id[row.id], member_id=views[row.host].member_id, newly_added=False)
        if row.id in by_id
        else replace(row, member_id="", newly_added=row.votes == 1)
        for row in new.members
    )
    fork = Fork(incarnation, seed.lineage, *seed.log_position)
    return survivors[0].host, replace(new, members=rows, fork=fork)


async def become_seed(replica_set: ReplicaSet, document: Document, term: int) -> None:
    """Start a new incarnation from this member's log.

    Raises ConfigurationInProgress (109) if another forced reconfiguration has intervened.
    """
    config = ReplSetConfig.parse(document)
    async with replica_set.incarnation_lock:
        fork, own = config.fork, config.by_member_id(replica_set.storage.engine.member.id)
        is_expected = fork is not None and fork.incarnation == replica_set.latest_incarnation
        if own is None or not is_expected or not replica_set.is_superseded:
            raise membership.in_progress()
        await replica_set.reincarnate(config, term)
