"""Users as a router knows them: the config server keeps them.

What a user may do is asked for anew when it was changed through this router, and now and then, as
it may have been changed through another one (`userCacheInvalidationIntervalSecs`).
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from psdb_base.values import Document
from psdb_router.servers.requests import router_of, without_times
from psdb_server.arguments.generic import GENERIC_FIELDS
from psdb_server.auth.accounts import Account, Granted, Name, names_in
from psdb_server.auth.role_documents import read_privileges
from psdb_server.dispatch.command import Command, Reply, Request

if TYPE_CHECKING:
    from psdb_router.server import Router

INTERVAL: Final = "userCacheInvalidationIntervalSecs"


class RoutedAccounts:
    """`psdb_server.auth.accounts.Accounts` for a router."""

    def __init__(self, router: Router) -> None:
        self._router = router
        self._changes = 0

    def changed(self) -> None:
        """Ask again for all that is known."""
        self._changes += 1

    async def _info(self, name: Name, **shown: bool) -> Document | None:
        command: Document = {"usersInfo": {"user": name.name, "db": name.db}, **shown}
        reply = await self._router.routing.config.command("admin", command)
        return next(iter(reply["users"]), None)

    async def document(self, name: Name) -> Document | None:
        """Return a user's document with the credentials."""
        return await self._info(name, showCredentials=True, showAuthenticationRestrictions=True)

    async def account(self, name: Name) -> Account | None:
        """Return what a user may do now, None where there is no such user any more."""
        basis = (self._changes, self._router.world.clock.monotonic())
        found = await self._info(name, showPrivileges=True)
        if found is None:
            return None
        granted = Granted(
            [Name(row["db"], row["role"]) for row in found["inheritedRoles"]],
            read_privileges(found["inheritedPrivileges"]),
            found["inheritedAuthenticationRestrictions"],
        )
        return Account(name, names_in(found), granted, basis)

    def is_current(self, account: Account) -> bool:
        """Tell whether nothing is known to have changed that an account rests on."""
        changes, at = account.basis
        seconds: int = self._router.parameters[INTERVAL]
        since = self._router.world.clock.monotonic() - at
        return bool(changes == self._changes and since < seconds)

    async def is_empty(self) -> bool:
        """Tell whether there is no user at all."""
        command: Document = {"usersInfo": {"forAllDBs": True}}
        reply = await self._router.routing.config.command("admin", command)
        return not reply["users"]


async def on_config(request: Request) -> Reply:
    """Have the config server run a command about users or roles."""
    router = router_of(request)
    own = {name: value for name, value in request.body.items() if name not in GENERIC_FIELDS}
    try:
        return without_times(await router.routing.config.command(request.db, own))
    finally:
        router.accounts.changed()


_TEXT: Final = (
    "createRole",
    "createUser",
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
_OTHERS: Final = ("_mergeAuthzCollections", "dropAllRolesFromDatabase", "dropAllUsersFromDatabase")

COMMANDS = (
    *(
        Command(
            name,
            on_config,
            target="text" if name in _TEXT else "any",
            strict=False,
            write_concern=True,
            help="Change users or roles.",
        )
        for name in (*_TEXT, *_OTHERS)
    ),
    *(
        Command(name, on_config, strict=False, read_concern=True, help="Tell of users or roles.")
        for name in ("rolesInfo", "usersInfo")
    ),
)
