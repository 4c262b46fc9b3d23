"""The router's command table: the commands that it runs itself and those that it forwards."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

from psdb_server.commands.table import COMMON, UNSUPPORTED
from psdb_server.dispatch.command import Command
from psdb_server.dispatch.command_table import CommandTable

_SHARD_ONLY: Final = ("cleanupOrphaned", "replSet", "shardingState", "splitVector")
"""As in MongoDB, commands with these prefixes do not exist on a router."""


def _connections() -> Iterable[Command]:
    from psdb_router.commands.admin import cluster, settings

    # The router's session and operation commands replace the common ones, and also reach shards.
    return (*cluster.COMMANDS, *settings.COMMANDS, *COMMON)


def _forwarded() -> Iterable[Command]:
    from psdb_router.commands import routes, transactions

    return (*routes.COMMANDS, *transactions.COMMANDS)


def _others() -> Iterable[Command]:
    from psdb_router.commands.admin import (
        backup,
        key_analysis,
        maintenance,
        sharding,
        testing,
        users,
    )

    return (
        *backup.COMMANDS,
        *key_analysis.COMMANDS,
        *maintenance.COMMANDS,
        *sharding.COMMANDS,
        *testing.COMMANDS,
        *users.COMMANDS,
    )


def _unsupported() -> Iterable[Command]:
    return (row for row in UNSUPPORTED if not row.name.startswith(_SHARD_ONLY))


ROUTER_COMMANDS: Final = CommandTable(_connections, _forwarded, _others, _unsupported)
