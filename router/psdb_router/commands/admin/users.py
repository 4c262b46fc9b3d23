"""User and role management commands, which the config server runs."""

from __future__ import annotations

from psdb_router.commands.admin.settings import command_of, read_from_config
from psdb_router.server import Router
from psdb_server.dispatch.command import Reply, Request, bind
from psdb_server.peers.messages import without_times


async def on_config(request: Request[Router]) -> Reply:
    """Change users or roles on the config server, and invalidate the cached privileges."""
    router = request.node
    try:
        return without_times(
            await router.routing.config.from_primary(request.db, command_of(request))
        )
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
    bind("rolesInfo", read_from_config),
    bind("updateRole", on_config),
    bind("updateUser", on_config),
    bind("usersInfo", read_from_config),
)
