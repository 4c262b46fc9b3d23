"""User and role management commands, which the config server runs."""

from __future__ import annotations

from typing import Final

from psdb_router.server import Router
from psdb_server.arguments.generic import GENERIC_FIELDS
from psdb_server.dispatch.command import Command, Reply, Request
from psdb_server.peers.messages import without_times


async def on_config(request: Request[Router]) -> Reply:
    """Run a user or role command on the config server, and invalidate the cached privileges."""
    router = request.node
    command = {name: value for name, value in request.body.items() if name not in GENERIC_FIELDS}
    try:
        return without_times(await router.routing.config.command(request.db, command))
    finally:
        router.accounts.changed()


_CHANGES: Final = (
    "_mergeAuthzCollections",
    "createRole",
    "createUser",
    "dropAllRolesFromDatabase",
    "dropAllUsersFromDatabase",
    "dropRole",
    "dropUser",
    "grantPrivilegesToRole",
    "grantRolesToRole",
    "grantRolesToUser",
    "revokePrivilegesFromRole",
    "revokeRolesFromRole",
    "revokeRolesFromUser",
    "updateRole",
    "updateUser",
)

COMMANDS = (
    *(Command(name, on_config, write_concern=True) for name in _CHANGES),
    *(Command(name, on_config, read_concern=True) for name in ("rolesInfo", "usersInfo")),
)
