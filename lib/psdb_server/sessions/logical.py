"""Logical sessions: which are known, when they were used last, when they end.

Retryable-write histories are the storage engine's (they are part of the log); this registry
only knows that a session lives.
"""

from __future__ import annotations

from psdb_base.errors import Code, MongoError
from psdb_base.limits import SESSION_IDLE_MINUTES, SESSIONS_MAX
from psdb_base.session_id import SessionId
from psdb_world.ports import Clock


class LogicalSessions:
    """The sessions in use."""

    def __init__(self, clock: Clock, most: int = SESSIONS_MAX) -> None:
        self._clock = clock
        self._most = most
        self.last_use: dict[SessionId, float] = {}

    def touch(self, lsid: SessionId) -> None:
        """Note a use of the session; 261 when too many live."""
        if lsid not in self.last_use and len(self.last_use) >= self._most:
            raise MongoError(
                Code.TOO_MANY_LOGICAL_SESSIONS,
                "Unable to add session into the cache because the number of active sessions is "
                "too high",
            )
        self.last_use[lsid] = self._clock.monotonic()

    def renew(self, lsid: SessionId | None) -> bool:
        """Note a use of a session, if there is one; False for one that has to be admitted first."""
        if lsid is not None:
            if lsid not in self.last_use:
                return False
            self.last_use[lsid] = self._clock.monotonic()
        return True

    def note(self, lsid: SessionId) -> None:
        """Note a use that another node of this process has admitted."""
        self.last_use[lsid] = self._clock.monotonic()

    def end(self, lsid: SessionId) -> None:
        """Forget a session."""
        self.last_use.pop(lsid, None)

    def expired(self) -> list[SessionId]:
        """Remove and return the sessions unused for thirty minutes."""
        horizon = self._clock.monotonic() - SESSION_IDLE_MINUTES * 60
        ended = [lsid for lsid, used in self.last_use.items() if used < horizon]
        for lsid in ended:
            del self.last_use[lsid]
        return ended
