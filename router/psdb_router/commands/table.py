"""The router's command table: the commands that it runs itself and those that it forwards."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

from psdb_server.commands.table import COMMON, UNSUPPORTED
from psdb_server.dispatch.command import Command
from psdb_server.dispatch.command_table import CommandTable, modules

_PACKAGE: Final = "psdb_router.commands"
_SHARD_ONLY: Final = ("cleanupOrphaned", "replSet", "shardingState")
"""As in MongoDB, commands with these prefixes do not exist on a router."""


def _connections() -> Iterable[Command]:
    # The router's session and operation commands replace the common ones, and also reach shards.
    return (*modules(_PACKAGE, "admin.cluster", "admin.sessions", "admin.settings")(), *COMMON)


_FORWARDED: Final = modules(_PACKAGE, "routes", "transactions")
_OTHERS: Final = modules(
    _PACKAGE,
    "admin.backup",
    "admin.consistency",
    "admin.health",
    "admin.key_analysis",
    "admin.maintenance",
    "admin.sharding",
    "admin.testing",
    "admin.users",
)


def _unsupported() -> Iterable[Command]:
    return (row for row in UNSUPPORTED if not row.name.startswith(_SHARD_ONLY))


ROUTER_COMMANDS: Final = CommandTable(_connections, _FORWARDED, _OTHERS, _unsupported)
