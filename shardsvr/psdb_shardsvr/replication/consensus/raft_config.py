"""Conversion of a replica set configuration to the Raft core's configuration and timeouts."""

from __future__ import annotations

from typing import Final

from msgspec.structs import replace

from psdb_raft.messages import Append
from psdb_raft.values import Config, Settings
from psdb_raft.values import Member as Voter
from psdb_shardsvr.replication.config import ReplSetConfig, split_group
from psdb_store.log.entry import membership_in
from psdb_store.log.segments import is_membership

_DISK_TICKS_MIN: Final = 120
"""The minimum disk timeout, long enough for a write of many megabytes to a busy disk."""
TICK_SECONDS: Final = 0.05


def raft_config(config: ReplSetConfig, group: str | None = None) -> Config:
    """Return the core's view of a configuration, with the full document attached.

    A configuration from before a forced reconfiguration has no voters in the new `group`.
    """
    members = tuple(
        Voter(row.member_id, row.is_voter, row.priority, row.delay_seconds > 0)
        for row in config.members
        if row.member_id
    )
    view = Config(members, config.document(internal=True))
    is_older = group is not None and config.incarnation < split_group(group)[1]
    return view.without_voters() if is_older else view


def with_configs(message: Append, lines: list[bytes]) -> Append:
    """Return the message with every configuration that its log lines contain.

    The core knows only the configurations since the last checkpoint, but a peer may need older
    entries. The peer must activate each configuration in its log, as it would after a restart.
    """
    found = [membership_in(line) for line in lines if is_membership(line)]
    if not found and not message.configs:
        return message
    configs = tuple(
        (index, raft_config(ReplSetConfig.parse(document), message.group).to_fields())
        for index, document in found
    )
    return replace(message, configs=configs)


def settings_of(config: ReplSetConfig | None) -> Settings:
    """Derive the core's timeouts from `electionTimeoutMillis`."""
    if config is None:
        return Settings()
    ticks = max(4, round(config.settings["electionTimeoutMillis"] / 1000 / TICK_SECONDS))
    return Settings(
        election_ticks=ticks,
        heartbeat_ticks=max(1, min(3, ticks // 6)),
        disk_ticks=max(_DISK_TICKS_MIN, 3 * ticks),
    )
