"""A one-shot event that can be awaited directly."""

from __future__ import annotations

import asyncio
from collections.abc import Generator


class Latch:
    """Blocks waiters until `open()` is called. Canceling a waiter does not affect the others."""

    __slots__ = ("_opened", "_waiters")

    def __init__(self) -> None:
        self._opened = False
        self._waiters: list[asyncio.Future[None]] = []

    def __await__(self) -> Generator[object, None, None]:
        if not self._opened:
            waiter: asyncio.Future[None] = asyncio.get_running_loop().create_future()
            self._waiters.append(waiter)
            yield from waiter

    def open(self) -> None:
        """Wake all waiters in arrival order. Later waits return immediately."""
        self._opened = True
        waiters, self._waiters = self._waiters, []
        for waiter in waiters:
            if not waiter.done():
                waiter.set_result(None)
