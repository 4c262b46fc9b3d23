"""A user that exists only in the memory of one server process."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Final

from psdb_base.documents.values import Document
from psdb_server.auth import scram
from psdb_server.auth.accounts import Account, Accounts, Name, effective_roles

_ITERATIONS: Final = 4096
"""The least that drivers accept. Key stretching adds nothing to a long random password."""


class WithEphemeralUser:
    """The stored accounts plus one user with built-in roles, which is never stored or listed.

    Args:
        password: Random ASCII letters and digits, which SASLprep leaves unchanged.
    """

    def __init__(
        self,
        stored: Accounts,
        name: Name,
        password: str,
        secrets: Callable[[int], bytes],
        roles: list[Name],
    ) -> None:
        self._stored = stored
        self._account = Account(name, roles, effective_roles(roles, lambda _role: None))
        mechanism = scram.MECHANISMS[scram.SHA_256]
        keys = scram.credentials(mechanism, password.encode(), _ITERATIONS, secrets)
        self._document: Document = {"credentials": {mechanism.name: keys}}

    def __getattr__(self, name: str) -> Any:
        """Leave the management of stored users to a member's store."""
        return getattr(self._stored, name)

    async def document(self, name: Name) -> Document | None:
        return self._document if name == self._account.name else await self._stored.document(name)

    async def account(self, name: Name) -> Account | None:
        return self._account if name == self._account.name else await self._stored.account(name)

    async def cached_account(self, name: Name) -> Account | None:
        is_own = name == self._account.name
        return self._account if is_own else await self._stored.cached_account(name)

    def is_current(self, account: Account) -> bool:
        return account is self._account or self._stored.is_current(account)

    def changed(self) -> None:
        self._stored.changed()

    async def is_empty(self) -> bool:
        return False
