"""Keeps sessions with open cursors alive on the shards.

A shard ends a session that it has not heard from, and the session's cursors with it. A client may
use its session on other shards only, so the router periodically sends `refreshSessions` to all.
"""

from __future__ import annotations

from typing import Final

from psdb_router.catalog.routing_table import RoutingTable
from psdb_router.cursors import CursorDirectory
from psdb_router.housekeeping import Housekeeping
from psdb_server.sessions.logical import LogicalSessions
from psdb_world.ports import Clock

SESSIONS_PER_COMMAND: Final = 10_000


class SessionRefresher:
    def __init__(
        self,
        clock: Clock,
        routing: RoutingTable,
        sessions: LogicalSessions,
        cursors: CursorDirectory,
        housekeeping: Housekeeping,
    ) -> None:
        self._housekeeping = housekeeping
        self._clock = clock
        self._routing = routing
        self._sessions = sessions
        self._cursors = cursors
        self._refreshed = clock.monotonic()

    async def refresh_if_due(self, interval_ms: int) -> None:
        if self._clock.monotonic() - self._refreshed < interval_ms / 1000:
            return
        self._refreshed = self._clock.monotonic()
        with_cursors = self._cursors.sessions()
        lsids = [lsid.document for lsid in self._sessions.last_use if lsid in with_cursors]
        for at in range(0, len(lsids), SESSIONS_PER_COMMAND):
            command = {"refreshSessions": lsids[at : at + SESSIONS_PER_COMMAND]}
            await self._housekeeping.broadcast(self._routing.channels(), command)
