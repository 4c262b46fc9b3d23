"""Members that have exchanged addresses: each entry of the configuration follows its directory.

Heartbeats show which data directory answers at each address. If some members have permuted their
addresses, every member sees the same cycle and uses the new addresses at once, without a primary.
Raft knows members only by their ids, so no quorum changes.

Only a complete cycle counts. A directory that appears at another address while its own is silent
may be a copy, and two servers must never vote under one id; see `identity`. Its entry follows it
only in a reconfiguration, by a primary or by force.

Stale DNS answers look like an exchange, but pass. The primary therefore logs the new addresses only
after `SETTLE_SECONDS`, and if the members concerned agree.
"""

from __future__ import annotations

from typing import Final

from msgspec.structs import replace

from psdb_shardsvr.replication.config import ReplSetConfig
from psdb_shardsvr.replication.member_config import MemberConfig
from psdb_shardsvr.replication.peer_view import PeerView
from psdb_shardsvr.replication.set_state import ReplicaSetState

SETTLE_SECONDS: Final = 30.0


def placed(config: ReplSetConfig, views: dict[str, PeerView]) -> ReplSetConfig:
    """Return a configuration with the members of each cycle at their present addresses."""
    occupants = _occupants(config, views)
    places = {occupants[row.id].id: row for row in config.members if _is_in_cycle(row, occupants)}
    return _moved(config, places) if places else config


def updated(
    logged: ReplSetConfig, present: ReplSetConfig, views: dict[str, PeerView]
) -> ReplSetConfig:
    """Like `placed`, but a cycle stays in effect when one of its directories is replaced."""
    has_returned = any(
        _answers_at(before.host, row, views) and not _answers_at(row.host, row, views)
        for before, row in zip(logged.members, present.members, strict=True)
    )
    return placed(logged if has_returned else present, views)


def _answers_at(host: str, row: MemberConfig, views: dict[str, PeerView]) -> bool:
    return host in views and views[host].healthy and views[host].member_id == row.member_id


def _moved(config: ReplSetConfig, places: dict[int, MemberConfig]) -> ReplSetConfig:
    rows = tuple(
        replace(row, host=place.host, horizons=place.horizons)
        if (place := places.get(row.id))
        else row
        for row in config.members
    )
    return replace(config, members=rows)


def _occupants(config: ReplSetConfig, views: dict[str, PeerView]) -> dict[int, MemberConfig]:
    """Return, by `_id`, the other member that has last answered at a member's address."""
    return {
        row.id: other
        for row in config.members
        if (view := views.get(row.host)) is not None
        and view.member_id not in ("", row.member_id)
        and (other := config.by_member_id(view.member_id)) is not None
    }


def _is_in_cycle(row: MemberConfig, occupants: dict[int, MemberConfig]) -> bool:
    at = row
    for _ in occupants:
        if at.id not in occupants:
            return False
        at = occupants[at.id]
        if at is row:
            return True
    return False


def followed(config: ReplSetConfig, number: int, views: dict[str, PeerView]) -> ReplSetConfig:
    """If the member with an `_id` answers only at another's address, exchange their addresses."""
    row = next(row for row in config.members if row.id == number)
    found = [other for other in config.members if _answers_at(other.host, row, views)]
    if len(found) != 1 or found[0] is row or not found[0].member_id:
        return config
    return _moved(config, {row.id: found[0], found[0].id: row})


def is_in_doubt(replica_set: ReplicaSetState) -> bool:
    """Return whether a member is out of place, so that this one must check its own address too."""
    config = replica_set.logged_config
    return config is not None and bool(_occupants(config, replica_set.peer_views))


def has_lasted(replica_set: ReplicaSetState, view: PeerView) -> bool:
    return replica_set.world.clock.monotonic() - view.member_since >= SETTLE_SECONDS


def is_settled(replica_set: ReplicaSetState) -> bool:
    """Return whether every member that has moved has stayed, and knows its new address."""
    config, logged = replica_set.config, replica_set.logged_config
    assert config is not None
    assert logged is not None
    hosts = [row.host for row in config.members if row not in logged.members]
    views = replica_set.peer_views
    return all(views[host].host == host and has_lasted(replica_set, views[host]) for host in hosts)
