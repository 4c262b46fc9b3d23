"""User and role management commands, which the config server runs."""

from __future__ import annotations

from psdb_router.server import Router
from psdb_server.arguments.generic import GENERIC_FIELDS
from psdb_server.dispatch.command import Reply, Request, bind
from psdb_server.peers.messages import without_times


async def on_config(request: Request[Router]) -> Reply:
    """Run a user or role command on the config server, and invalidate the cached privileges."""
    router = request.node
    command = {name: value for name, value in request.body.items() if name not in GENERIC_FIELDS}
    try:
        return without_times(await router.routing.config.command(request.db, command))
    finally:
        router.accounts.changed()


COMMANDS = (
    bind("_mergeAuthzCollections", on_config),
    bind("createRole", on_config),
    bind("createUser", on_config),
    bind("dropAllRolesFromDatabase", on_config),
    bind("dropAllUsersFromDatabase", on_config),
    bind("dropRole", on_config),
    bind("dropUser", on_config),
    bind("grantPrivilegesToRole", on_config),
    bind("grantRolesToRole", on_config),
    bind("grantRolesToUser", on_config),
    bind("revokePrivilegesFromRole", on_config),
    bind("revokeRolesFromRole", on_config),
    bind("revokeRolesFromUser", on_config),
    bind("rolesInfo", on_config),
    bind("updateRole", on_config),
    bind("updateUser", on_config),
    bind("usersInfo", on_config),
)
