"""The command table common to all server roles."""

from __future__ import annotations

from typing import Final

from psdb_server.commands import (
    admin_commands,
    authentication,
    certificates,
    cluster_login,
    fail_point_commands,
    hello,
    info,
    operation_commands,
    parameters,
    session_commands,
    status,
)

COMMON: Final = (
    *admin_commands.COMMANDS,
    *authentication.COMMANDS,
    *certificates.COMMANDS,
    *cluster_login.COMMANDS,
    *fail_point_commands.COMMANDS,
    *hello.COMMANDS,
    *info.COMMANDS,
    *operation_commands.COMMANDS,
    *parameters.COMMANDS,
    *session_commands.COMMANDS,
    *status.COMMANDS,
)
