"""The changes that a primary makes to the configuration itself, in response to heartbeats.

It admits a new data directory at a member's address as a learner, makes a learner that has caught
up a voter, withdraws a temporary vote, and records the addresses that members have exchanged.

A stale name can show any server at any address. A member is therefore replaced only once it has
fallen silent or its name has stayed with the newcomer, and only if the remaining voters can commit
that change.
"""

from __future__ import annotations

from msgspec.structs import replace

from psdb_base.errors import MongoError
from psdb_shardsvr.replication import identity, log_format, placement
from psdb_shardsvr.replication.config import ReplSetConfig
from psdb_shardsvr.replication.member_config import TEMPORARY_VOTE, MemberConfig
from psdb_shardsvr.replication.peer_view import PeerView
from psdb_shardsvr.replication.replica_set import ReplicaSet


async def on_heartbeat(replica_set: ReplicaSet, host: str, view: PeerView) -> None:
    config, driver = replica_set.config, replica_set.driver
    if not replica_set.is_primary or config is None or replica_set.change_in_progress:
        return
    row = config.by_host(host)
    if row is None or driver is None:
        return
    if seed := next((one for one in config.members if TEMPORARY_VOTE in one.tags), None):
        tags = {name: value for name, value in seed.tags.items() if name != TEMPORARY_VOTE}
        votes = int(seed.priority > 0)  # an operator may have made it electable since
        await _replace_row(replica_set, config, replace(seed, votes=votes, tags=tags))
    elif view.member_id != row.member_id:
        await _admit(replica_set, config, row, view)
    elif row.newly_added:
        progress = driver.core.progress.get(row.member_id)
        if progress is not None and progress.match >= driver.core.commit:
            await _replace_row(replica_set, config, replace(row, newly_added=False))
    elif config != replica_set.logged_config and placement.is_settled(replica_set):
        await _change(replica_set, replace(config, version=config.version + 1), host)


async def _admit(
    replica_set: ReplicaSet, config: ReplSetConfig, row: MemberConfig, view: PeerView
) -> None:
    if view.has_foreign_data or row is replica_set.own:
        return
    if replica_set.hears_from(row.member_id) and not placement.has_lasted(replica_set, view):
        return
    if (original := config.by_member_id(view.member_id)) is not None:
        if await identity.is_copy(replica_set, row.host, original):
            await identity.part(replica_set, row.host)
    elif (moved := placement.followed(config, row.id, replica_set.peer_views)) is not config:
        new = next(one for one in moved.members if one.id == row.id)
        if not replica_set.hears_from(row.member_id):  # it may be an older copy
            new = replace(new, newly_added=row.votes == 1)
        await _replace_row(replica_set, moved, new)
    elif log_format.can_join(replica_set, row.host, view):
        new = replace(row, member_id=view.member_id, newly_added=row.votes == 1)
        await _replace_row(replica_set, config, new)


async def _replace_row(replica_set: ReplicaSet, config: ReplSetConfig, new: MemberConfig) -> None:
    rows = tuple(new if row.id == new.id else row for row in config.members)
    # MongoDB's arbiter votes at once, so scripts expect no further version after adding one.
    version = config.version if new.is_arbiter else config.version + 1
    await _change(replica_set, replace(config, version=version, members=rows), new.host)


async def _change(replica_set: ReplicaSet, config: ReplSetConfig, host: str) -> None:
    if sum(replica_set.hears_from(row.member_id) for row in config.voters) < config.majority:
        return
    replica_set.change_in_progress = replica_set.is_auto_reconfig = True
    try:
        await replica_set.change(replace(config, term=replica_set.term))
    except MongoError as error:
        replica_set.log.info(
            7200002, "Automatic reconfiguration postponed", host=host, error=str(error)
        )
    finally:
        replica_set.change_in_progress = replica_set.is_auto_reconfig = False
