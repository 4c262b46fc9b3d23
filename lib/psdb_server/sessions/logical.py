"""The registry of active logical sessions and their last use.

The history of retryable writes is not kept here: it is part of the storage engine's log.
"""

from __future__ import annotations

from psdb_base.errors import Code, MongoError
from psdb_base.identifiers.session_id import SessionId
from psdb_base.limits import SESSIONS_MAX
from psdb_world.ports import Clock


class LogicalSessions:
    def __init__(self, clock: Clock, most: int = SESSIONS_MAX) -> None:
        self._clock = clock
        self._most = most
        self.last_use: dict[SessionId, float] = {}

    def touch(self, lsid: SessionId) -> None:
        """Record a use of the session. Raises TooManyLogicalSessions (261) at the session limit."""
        if lsid not in self.last_use and len(self.last_use) >= self._most:
            raise MongoError(
                Code.TOO_MANY_LOGICAL_SESSIONS,
                "Unable to add session into the cache because the number of active sessions is "
                "too high",
            )
        self.last_use[lsid] = self._clock.monotonic()

    def renew(self, lsid: SessionId | None) -> bool:
        """Record a use of a registered session. Return False if `touch` must register it first."""
        if lsid is not None:
            if lsid not in self.last_use:
                return False
            self.last_use[lsid] = self._clock.monotonic()
        return True

    def end(self, lsid: SessionId) -> None:
        self.last_use.pop(lsid, None)

    def expired(self, idle_seconds: float) -> list[SessionId]:
        """Remove and return the sessions that have been unused for this long."""
        horizon = self._clock.monotonic() - idle_seconds
        ended = [lsid for lsid, used in self.last_use.items() if used < horizon]
        for lsid in ended:
            del self.last_use[lsid]
        return ended
