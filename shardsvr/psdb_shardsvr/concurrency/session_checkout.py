"""Session checkout, which serializes the retryable writes and transaction commands of a session."""

from __future__ import annotations

import asyncio
from collections import deque

from psdb_base.identifiers.session_id import SessionId


class SessionCheckout:
    """A first-in, first-out lock per session.

    A retry can arrive while the first attempt is still waiting. It must wait too, so that it finds
    that attempt's result instead of executing again.
    """

    def __init__(self) -> None:
        self._waiting: dict[SessionId, deque[asyncio.Future[None]]] = {}

    def __contains__(self, lsid: SessionId) -> bool:
        return lsid in self._waiting

    async def take(self, lsid: SessionId) -> None:
        """Check out a session. The caller must call `release`, unless this is canceled."""
        waiting = self._waiting.get(lsid)
        if waiting is None:
            self._waiting[lsid] = deque()
            return
        waiter: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        waiting.append(waiter)
        try:
            await waiter
        except asyncio.CancelledError:
            if not waiter.cancelled():  # the session was handed over just before the cancellation
                self.release(lsid)
            raise

    def release(self, lsid: SessionId) -> None:
        """Check the session in, handing it to the next waiter."""
        waiting = self._waiting[lsid]
        while waiting:
            waiter = waiting.popleft()
            if not waiter.done():
                waiter.set_result(None)
                return
        del self._waiting[lsid]
