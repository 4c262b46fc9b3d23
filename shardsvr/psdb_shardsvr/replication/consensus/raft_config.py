"""A replica set's configuration as the consensus core takes it."""

from __future__ import annotations

from typing import Final

from msgspec.structs import replace

from psdb_raft.messages import Append
from psdb_raft.values import Config, Settings
from psdb_raft.values import Member as Voter
from psdb_shardsvr.replication.config import ReplSetConfig
from psdb_store.log.entry import membership_in
from psdb_store.log.segments import is_membership

_DISK_TICKS_MIN: Final = 120
"""A write of many megabytes takes its time on a disk that others use; a disk that hangs, longer."""
TICK_SECONDS: Final = 0.05


def raft_config(config: ReplSetConfig) -> Config:
    """Return what the core needs of a configuration; the whole of it rides along."""
    members = tuple(
        Voter(row.member_id, row.is_voter, row.priority) for row in config.members if row.member_id
    )
    return Config(members, config.document(internal=True))


def with_configs(message: Append, lines: list[bytes]) -> Append:
    """Return a message that names the configurations in the lines that it brings.

    The core knows those since the manifest's only, and a peer may need older lines: it has to
    put into effect each configuration that its log holds, as it would after a restart.
    """
    found = [membership_in(line) for line in lines if is_membership(line)]
    if not found and not message.configs:
        return message
    configs = tuple(
        (index, raft_config(ReplSetConfig.parse(document)).to_fields()) for index, document in found
    )
    return replace(message, configs=configs)


def settings_of(config: ReplSetConfig | None) -> Settings:
    """Return the core's times for a configuration's `electionTimeoutMillis`."""
    if config is None:
        return Settings()
    ticks = max(4, round(config.settings["electionTimeoutMillis"] / 1000 / TICK_SECONDS))
    return Settings(
        election_ticks=ticks,
        heartbeat_ticks=max(1, min(3, ticks // 6)),
        disk_ticks=max(_DISK_TICKS_MIN, 3 * ticks),
    )
