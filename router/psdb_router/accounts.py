"""The router's source of user accounts, which are stored on the config server.

A cached account is reloaded at once after a change made through this router. A change made through
another router takes effect within `userCacheInvalidationIntervalSecs`.
"""

from __future__ import annotations

from contextlib import suppress
from functools import partial
from typing import Final

from psdb_base.documents.values import Document
from psdb_base.errors import MongoError
from psdb_server.auth.accounts import Account, EffectiveRoles, Name, names_in
from psdb_server.auth.role_documents import read_privileges
from psdb_server.auth.time_proofs import TimeProofs
from psdb_server.parameters import Parameters
from psdb_server.peers.shards import Shard
from psdb_world.ports import Clock

INTERVAL: Final = "userCacheInvalidationIntervalSecs"


class RoutedAccounts:
    """The router's implementation of `psdb_server.auth.accounts.Accounts`."""

    def __init__(
        self, config: Shard, clock: Clock, parameters: Parameters, proofs: TimeProofs
    ) -> None:
        self._proofs = proofs
        self._config = config
        self._clock = clock
        self._parameters = parameters
        self._changes = 0

    def changed(self) -> None:
        self._changes += 1

    async def load_time_key(self) -> None:
        """Fetch the key of cluster times. A login does so too, so that no session lacks it."""
        if self._proofs.needs_stored_key and self._proofs.stored_key() is None:
            with suppress(MongoError):  # the next login or refresh of a user tries again
                reply = await self._config.command("admin", {"_configsvrGetTimeKey": 1})
                self._proofs.stored_key = partial(bytes, reply["key"])

    async def _info(self, name: Name, **shown: bool) -> Document | None:
        command: Document = {"usersInfo": {"user": name.name, "db": name.db}, **shown}
        reply = await self._config.command("admin", command)
        return next(iter(reply["users"]), None)

    async def document(self, name: Name) -> Document | None:
        return await self._info(name, showCredentials=True, showAuthenticationRestrictions=True)

    async def account(self, name: Name) -> Account | None:
        await self.load_time_key()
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
        changes, at = account.basis
        seconds: int = self._parameters[INTERVAL]
        since = self._clock.monotonic() - at
        return bool(changes == self._changes and since < seconds)

    async def is_empty(self) -> bool:
        command: Document = {"usersInfo": {"forAllDBs": True}}
        reply = await self._config.command("admin", command)
        return not reply["users"]
