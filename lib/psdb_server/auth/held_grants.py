"""Privileges that outlive a command: those of open cursors and open transactions.

The server that authenticated the user remembers them, and checks them again at each `getMore` and
at the commit, so that revoking a role or dropping a user takes effect at once.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from typing import Any, NamedTuple

from psdb_base.identifiers.session_id import SessionId
from psdb_server.auth.accounts import Account
from psdb_server.auth.resources import Privilege, allows


class Held(NamedTuple):
    user_id: Any
    privileges: set[Privilege]

    def is_of(self, account: Account) -> bool:
        """Return False for a user who was created under the name of a dropped one."""
        return bool(self.user_id == account.user_id)

    def still_allowed(self, account: Account) -> bool:
        current = account.effective.privileges
        return all(allows(current, resource, action) for resource, action in self.privileges)


class HeldGrants:
    def __init__(self) -> None:
        self._cursors: dict[int, Held] = {}
        self._transactions: dict[SessionId, tuple[int | None, Held]] = {}

    def add_cursor(self, cursor_id: int, account: Account, required: Iterable[Privilege]) -> None:
        self._cursors[cursor_id] = Held(account.user_id, set(required))

    def of_cursor(self, cursor_id: int) -> Held | None:
        return self._cursors.get(cursor_id)

    def add_statement(
        self, account: Account, lsid: SessionId, number: int | None, required: Iterable[Privilege]
    ) -> bool:
        """Record a statement of a transaction. Return False if another user began it."""
        latest = self._transactions.get(lsid)
        if latest is None or (number or 0) > (latest[0] or 0):
            latest = self._transactions[lsid] = number, Held(account.user_id, set())
        # A statement of an older transaction fails later, and must not replace the newer record.
        if latest[0] == number:
            if not latest[1].is_of(account):
                return False
            latest[1].privileges.update(required)
        return True

    def may_commit(self, account: Account, lsid: SessionId | None, number: int | None) -> bool:
        latest = None if lsid is None else self._transactions.get(lsid)
        if latest is None or latest[0] != number:
            return True
        held = latest[1]
        if not (held.is_of(account) and held.still_allowed(account)):
            return False
        held.privileges.clear()  # A retried commit must learn the first attempt's outcome.
        return True

    def forget_session(self, lsid: SessionId) -> None:
        self._transactions.pop(lsid, None)

    def forget_closed_cursors(self, session_of: Callable[[int], SessionId | None]) -> None:
        self._cursors = {
            cursor_id: held
            for cursor_id, held in self._cursors.items()
            if session_of(cursor_id) is not None
        }
