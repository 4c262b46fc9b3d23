"""The config server's command table, which extends that of a shard member."""

from __future__ import annotations

from typing import Final

from psdb_configsvr.commands import (
    balancer,
    chunks,
    ddl,
    key_analysis,
    metadata_check,
    resharding,
    routing,
    shard_collection,
    shards,
    zones,
)
from psdb_server.dispatch.command import CommandTable, make_table
from psdb_shardsvr.commands.table import MEMBER_COMMANDS

CONFIG_COMMANDS: Final[CommandTable] = make_table(
    tuple(MEMBER_COMMANDS.values()),
    balancer.COMMANDS,
    chunks.COMMANDS,
    ddl.COMMANDS,
    key_analysis.COMMANDS,
    metadata_check.COMMANDS,
    resharding.COMMANDS,
    routing.COMMANDS,
    shard_collection.COMMANDS,
    shards.COMMANDS,
    zones.COMMANDS,
)
