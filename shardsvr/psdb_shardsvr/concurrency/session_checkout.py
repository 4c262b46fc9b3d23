"""One retryable write of a session at a time."""

from __future__ import annotations

import asyncio
from collections import deque

from psdb_base.session_id import SessionId


class SessionCheckout:
    """Lets one retryable write of a session run at a time, in the order of their arrival.

    A retry can arrive while the first attempt still waits for something: it must find that one's
    result, not look before there is any.
    """

    def __init__(self) -> None:
        self._waiting: dict[SessionId, deque[asyncio.Future[None]]] = {}

    def __contains__(self, lsid: SessionId) -> bool:
        return lsid in self._waiting

    async def take(self, lsid: SessionId) -> None:
        """Wait for the session's turn; `release` must follow, unless this is cancelled."""
        waiting = self._waiting.get(lsid)
        if waiting is None:
            self._waiting[lsid] = deque()
            return
        turn: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        waiting.append(turn)
        try:
            await turn
        except asyncio.CancelledError:
            if not turn.cancelled():  # the turn had come in the same moment
                self.release(lsid)
            raise

    def release(self, lsid: SessionId) -> None:
        """Let the next one go on."""
        waiting = self._waiting[lsid]
        while waiting:
            turn = waiting.popleft()
            if not turn.done():
                turn.set_result(None)
                return
        del self._waiting[lsid]
