"""Who waits for entries of the log to be committed."""

from __future__ import annotations

import asyncio

from psdb_base.errors import MongoError


class CommitWaiters:
    """Futures by log index. Each is told once: its entry is committed, or will not be here."""

    __slots__ = ("_waiting",)

    def __init__(self) -> None:
        self._waiting: list[tuple[int, asyncio.Future[None]]] = []

    def add(self, index: int) -> asyncio.Future[None]:
        """Return what is done when the log is committed up to `index`."""
        waiter: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        self._waiting.append((index, waiter))
        return waiter

    def committed(self, index: int) -> None:
        """Let those go on who wait for entries up to `index`."""
        if not self._waiting:
            return
        waiting, self._waiting = self._waiting, []
        for waiter in waiting:
            if waiter[0] > index:
                self._waiting.append(waiter)
            elif not waiter[1].done():
                waiter[1].set_result(None)

    def interrupt(self, index: int, error: MongoError) -> None:
        """Tell those who wait for entries above `index` that these will not be committed here."""
        waiting, self._waiting = self._waiting, []
        for waiter in waiting:
            if waiter[0] <= index:
                self._waiting.append(waiter)
            elif not waiter[1].done():
                waiter[1].set_exception(error)
