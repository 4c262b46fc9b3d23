"""The router's command table: the commands that it runs itself and those that it forwards."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

from psdb_server.commands.table import COMMON
from psdb_server.declarations.model import Role
from psdb_server.dispatch.command import Command
from psdb_server.dispatch.command_table import CommandTable, modules, unimplemented

_PACKAGE: Final = "psdb_router.commands"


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


ROUTER_COMMANDS: Final = CommandTable(_connections, _FORWARDED, _OTHERS, unimplemented(Role.ROUTER))
