"""The router's cache of user accounts, which are stored on the config servers.

All connections of a user share one entry, which is valid for `userCacheInvalidationIntervalSecs`
after the request that read it. That bounds the delay of a revocation made through another router.
While the user has a connection, the entry is renewed in the background after half of that time, so
that no request waits for the config servers during their election.

A login always reads its user again. A change made through this router, and `invalidateUserCache`,
discard all entries and the reads in flight, because those may have been answered before the change.
`psdb_router.config_servers` decides when a secondary may answer.
"""

from __future__ import annotations

import asyncio
import math
from collections.abc import Callable, Iterable
from contextlib import suppress
from functools import partial
from typing import Final

from msgspec import Struct

from psdb_base.documents.values import Document
from psdb_base.errors import MongoError
from psdb_router.config_servers import Answer, ConfigServers
from psdb_server.auth.accounts import Account, EffectiveRoles, Name, names_in
from psdb_server.auth.role_documents import read_privileges
from psdb_server.auth.time_proofs import TimeProofs
from psdb_server.parameters import Parameters
from psdb_world.background import BackgroundTasks
from psdb_world.ports import Clock

INTERVAL: Final = "userCacheInvalidationIntervalSecs"
_CHECKS_PER_INTERVAL: Final = 6
_CHECK_SECONDS_MAX: Final = 5.0
"""Lets a shorter interval take effect soon after `setParameter`."""


class _Basis(Struct):
    """The `usersInfo` row of a cached account, and the monotonic time of its latest request."""

    row: Document
    asked_at: float


class RoutedAccounts:
    """The router's implementation of `psdb_server.auth.accounts.Accounts`."""

    def __init__(
        self, config: ConfigServers, clock: Clock, parameters: Parameters, proofs: TimeProofs
    ) -> None:
        self._proofs = proofs
        self._config = config
        self._clock = clock
        self._parameters = parameters
        self._cached: dict[Name, Account] = {}
        self._changes = 0

    def changed(self) -> None:
        self._changes += 1
        for name in list(self._cached):
            self._discard(name)

    def _discard(self, name: Name) -> None:
        if (account := self._cached.pop(name, None)) is not None:
            account.basis.asked_at = -math.inf  # connections still refer to it

    async def load_time_key(self) -> None:
        """Fetch the key of cluster times. A login does so too, so that no session lacks it."""
        is_missing = self._proofs.needs_stored_key and self._proofs.stored_key() is None
        if is_missing and not self._config.has_lost_primary():
            with suppress(MongoError):  # the next login or renewal of a user tries again
                reply = await self._config.from_primary("admin", {"_configsvrGetTimeKey": 1})
                self._proofs.stored_key = partial(bytes, reply["key"])

    async def _read(self, name: Name, **shown: bool) -> Answer:
        command: Document = {
            "usersInfo": {"user": name.name, "db": name.db},
            **shown,
            "readConcern": {"level": "majority"},
        }
        while True:
            changes = self._changes
            # A secondary's "no such user" is accepted, because it can only deny access.
            answer = await self._config.from_any_member("admin", command)
            if changes == self._changes:
                return answer

    async def document(self, name: Name) -> Document | None:
        answer = await self._read(name, showCredentials=True, showAuthenticationRestrictions=True)
        return next(iter(answer.reply["users"]), None)

    async def account(self, name: Name) -> Account | None:
        answer = await self._read(name, showPrivileges=True)
        row: Document | None = next(iter(answer.reply["users"]), None)
        account = self._cached.get(name)
        if account is not None and account.basis.row == row:
            account.basis.asked_at = answer.asked_at
        else:
            self._discard(name)
            if row is None:
                return None
            account = self._cached[name] = _account_of(name, _Basis(row, answer.asked_at))
        await self.load_time_key()
        return account

    async def cached_account(self, name: Name) -> Account | None:
        account = self._cached.get(name)
        if account is not None and self.is_current(account):
            return account
        return await self.account(name)

    def is_current(self, account: Account) -> bool:
        return bool(self._clock.monotonic() - account.basis.asked_at < self._parameters[INTERVAL])

    async def is_empty(self) -> bool:
        command: Document = {"usersInfo": {"forAllDBs": True}}
        answer = await self._config.from_any_member("admin", command, is_absent=_has_no_users)
        return _has_no_users(answer.reply)

    async def keep_current(
        self, logged_in: Callable[[], Iterable[Name]], tasks: BackgroundTasks
    ) -> None:
        """Renew the entries of the users that have connections, and evict the others."""
        while True:
            interval = self._parameters[INTERVAL]
            await asyncio.sleep(min(interval / _CHECKS_PER_INTERVAL, _CHECK_SECONDS_MAX))
            due_at = self._clock.monotonic() - interval / 2
            due = [name for name, one in self._cached.items() if one.basis.asked_at <= due_at]
            connected = set(logged_in()) if due else set()
            for name in due:
                if name in connected and self.is_current(self._cached[name]):
                    tasks.keep(self.account(name))
                else:
                    self._discard(name)


def _has_no_users(reply: Document) -> bool:
    return not reply["users"]


def _account_of(name: Name, basis: _Basis) -> Account:
    row = basis.row
    effective = EffectiveRoles(
        [Name(role["db"], role["role"]) for role in row["inheritedRoles"]],
        read_privileges(row["inheritedPrivileges"]),
        row["inheritedAuthenticationRestrictions"],
    )
    return Account(name, names_in(row), effective, row.get("userId"), basis)
