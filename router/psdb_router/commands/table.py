"""The commands of a router: those it runs itself, and those it sends on."""

from __future__ import annotations

from typing import Final

from psdb_router import accounts
from psdb_router.commands import (
    backup_commands,
    cluster_commands,
    key_analysis,
    maintenance_commands,
    routes,
    settings_commands,
    sharding_commands,
)
from psdb_router.transactions import commands as transactions
from psdb_server.commands.table import COMMON, NOT_YET
from psdb_server.dispatch.command import CommandTable, make_table

_OF_SHARDS: Final = ("cleanupOrphaned", "replSet", "shardingState", "splitVector")
"""A router does not know commands that begin so at all, as in MongoDB."""

ROUTER_COMMANDS: Final[CommandTable] = make_table(
    tuple(row for row in NOT_YET if not row.name.startswith(_OF_SHARDS)),
    COMMON,
    accounts.COMMANDS,
    cluster_commands.COMMANDS,
    maintenance_commands.COMMANDS,
    settings_commands.COMMANDS,
    transactions.COMMANDS,
    sharding_commands.COMMANDS,
    backup_commands.COMMANDS,
    key_analysis.COMMANDS,
    routes.COMMANDS,
)
