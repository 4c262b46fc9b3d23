"""The router's command table: the commands that it runs itself and those that it forwards."""

from __future__ import annotations

from typing import Final

from psdb_router.commands import routes, transactions
from psdb_router.commands.admin import (
    backup,
    cluster,
    key_analysis,
    maintenance,
    settings,
    sharding,
    testing,
    users,
)
from psdb_server.commands.table import COMMON, NOT_YET
from psdb_server.dispatch.command import CommandTable, make_table

_SHARD_ONLY: Final = ("cleanupOrphaned", "replSet", "shardingState", "splitVector")
"""As in MongoDB, commands with these prefixes do not exist on a router."""

ROUTER_COMMANDS: Final[CommandTable] = make_table(
    tuple(row for row in NOT_YET if not row.name.startswith(_SHARD_ONLY)),
    COMMON,
    users.COMMANDS,
    cluster.COMMANDS,
    maintenance.COMMANDS,
    settings.COMMANDS,
    transactions.COMMANDS,
    sharding.COMMANDS,
    backup.COMMANDS,
    key_analysis.COMMANDS,
    testing.COMMANDS,
    routes.COMMANDS,
)
