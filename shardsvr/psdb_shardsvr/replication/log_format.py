"""Negotiation of the log entry format: the newest one that every member can read.

Each member advertises the newest format that it reads in its heartbeats. The primary upgrades once
all members of the configuration support a newer one. From then on the entries themselves record the
format, so a later primary never downgrades, and a member that cannot read it cannot join.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from psdb_base.errors import Code, MongoError
from psdb_shardsvr.replication.config import ReplSetConfig
from psdb_shardsvr.replication.member_config import MemberConfig
from psdb_shardsvr.replication.set_state import ReplicaSetState
from psdb_store.log.segments import FORMAT, OLDEST_WRITTEN_FORMAT, entry_format

if TYPE_CHECKING:
    from psdb_shardsvr.replication.peer_view import PeerView


def read_by_all(replica_set: ReplicaSetState, config: ReplSetConfig) -> int:
    """Return the newest format that all members of a configuration are known to read."""
    return min(_read_by(replica_set, row) for row in config.members)


def _read_by(replica_set: ReplicaSetState, row: MemberConfig) -> int:
    if row.member_id == replica_set.storage.engine.member.id:
        return FORMAT
    view = replica_set.peer_views.get(row.host)
    if view is None or not view.healthy or view.member_id != row.member_id:
        return OLDEST_WRITTEN_FORMAT
    return view.entry_format


def upgrade(replica_set: ReplicaSetState) -> None:
    """On the primary, switch to the newest format that all members read."""
    engine, config = replica_set.storage.engine, replica_set.config
    if engine.writer.entry_format == FORMAT or config is None or not replica_set.is_primary:
        return
    newest = read_by_all(replica_set, config)
    if newest > engine.writer.entry_format:
        engine.writer.entry_format = newest
        replica_set.log.info(
            7200015, "Upgrading the log entry format, which all members now support", format=newest
        )


def check(replica_set: ReplicaSetState, host: str, view: PeerView) -> None:
    """Raise IncompatibleServerVersion (188) if a new member cannot read the log."""
    engine = replica_set.storage.engine
    needed = max(engine.writer.entry_format, engine.raft_log.log_format())
    if view.entry_format < needed:
        raise MongoError(
            Code.INCOMPATIBLE_SERVER_VERSION,
            f"{host} is of an older version: it reads entries up to format {view.entry_format}, "
            f"the log of this replica set has format {needed}",
        )


def can_join(replica_set: ReplicaSetState, host: str, view: PeerView) -> bool:
    """Return whether a new member at a known address can read the log. Warn once if not."""
    try:
        check(replica_set, host, view)
    except MongoError as error:
        if not view.is_too_old:
            view.is_too_old = True
            replica_set.log.warning(
                7200016, "A member cannot join the replica set", error=error.message
            )
        return False
    view.is_too_old = False
    return True


def understands(replica_set: ReplicaSetState, host: str, lines: list[bytes]) -> bool:
    """Return whether a member can read these entries, assuming so if it has not reported yet.

    A member may have been restarted with an older release before it stored any entry in the new
    format. It would misinterpret such entries.
    """
    view = replica_set.peer_views.get(host)
    return view is None or not view.entry_format or entry_format(lines[-1]) <= view.entry_format
