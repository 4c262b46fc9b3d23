"""Users as a router knows them: the config server keeps them.

What a user may do is asked for anew when it was changed through this router, and now and then, as
it may have been changed through another one (`userCacheInvalidationIntervalSecs`).
"""

from __future__ import annotations

from typing import Final

from psdb_base.values import Document
from psdb_router.servers.shards import Shard
from psdb_server.auth.accounts import Account, EffectiveRoles, Name, names_in
from psdb_server.auth.role_documents import read_privileges
from psdb_server.parameters import Parameters
from psdb_world.ports import Clock

INTERVAL: Final = "userCacheInvalidationIntervalSecs"


class RoutedAccounts:
    """`psdb_server.auth.accounts.Accounts` for a router."""

    def __init__(self, config: Shard, clock: Clock, parameters: Parameters) -> None:
        self._config = config
        self._clock = clock
        self._parameters = parameters
        self._changes = 0

    def changed(self) -> None:
        """Ask again for all that is known."""
        self._changes += 1

    async def _info(self, name: Name, **shown: bool) -> Document | None:
        command: Document = {"usersInfo": {"user": name.name, "db": name.db}, **shown}
        reply = await self._config.command("admin", command)
        return next(iter(reply["users"]), None)

    async def document(self, name: Name) -> Document | None:
        """Return a user's document with the credentials."""
        return await self._info(name, showCredentials=True, showAuthenticationRestrictions=True)

    async def account(self, name: Name) -> Account | None:
        """Return what a user may do now, None where there is no such user any more."""
        basis = (self._changes, self._clock.monotonic())
        found = await self._info(name, showPrivileges=True)
        if found is None:
            return None
        effective = EffectiveRoles(
            [Name(row["db"], row["role"]) for row in found["inheritedRoles"]],
            read_privileges(found["inheritedPrivileges"]),
            found["inheritedAuthenticationRestrictions"],
        )
        return Account(name, names_in(found), effective, found.get("userId"), basis)

    def is_current(self, account: Account) -> bool:
        """Tell whether nothing is known to have changed that an account rests on."""
        changes, at = account.basis
        seconds: int = self._parameters[INTERVAL]
        since = self._clock.monotonic() - at
        return bool(changes == self._changes and since < seconds)

    async def is_empty(self) -> bool:
        """Tell whether there is no user at all."""
        command: Document = {"usersInfo": {"forAllDBs": True}}
        reply = await self._config.command("admin", command)
        return not reply["users"]
