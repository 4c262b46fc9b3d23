"""The tasks that are waiting for log entries to be committed."""

from __future__ import annotations

import asyncio

from psdb_base.errors import MongoError


class CommitWaiters:
    """Futures keyed by log index. Each resolves when its entry commits, or fails if interrupted."""

    __slots__ = ("_waiting",)

    def __init__(self) -> None:
        self._waiting: list[tuple[int, asyncio.Future[None]]] = []

    def add(self, index: int) -> asyncio.Future[None]:
        """Return a future that resolves when the log is committed up to `index`."""
        waiter: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        self._waiting.append((index, waiter))
        return waiter

    def committed(self, index: int) -> None:
        """Wake the waiters for entries up to `index`."""
        if not self._waiting:
            return
        waiting, self._waiting = self._waiting, []
        for waiter in waiting:
            if waiter[0] > index:
                self._waiting.append(waiter)
            elif not waiter[1].done():
                waiter[1].set_result(None)

    def interrupt(self, index: int, error: MongoError) -> None:
        """Fail the waiters for entries after `index`, which this member will not commit."""
        waiting, self._waiting = self._waiting, []
        for waiter in waiting:
            if waiter[0] <= index:
                self._waiting.append(waiter)
            elif not waiter[1].done():
                waiter[1].set_exception(error)
