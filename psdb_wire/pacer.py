"""Pacing, which spreads the copying of large messages over iterations of the event loop.

The loop serves every ready socket in each iteration. With hundreds of large transfers, one
iteration would take seconds, and even a small write needs several. Large transfers therefore
proceed in bursts, and their flows take turns.
"""

from __future__ import annotations

import asyncio
from collections import deque
from contextvars import copy_context
from typing import Final

from psdb_base.scheduling.pausing import in_background
from psdb_wire.budget import Flow

_BURST_BYTES: Final = 4 * 1024 * 1024
_GAP_SECONDS: Final = 0.002
"""The time for other work between two bursts, while transfers compete."""


class Pacer:
    def __init__(self) -> None:
        self._spent_bytes = 0
        self._queues: dict[Flow, deque[tuple[int, asyncio.Future[None]]]] = {}
        self._context = copy_context()  # callbacks must not inherit that of a request

    async def turn(self, flow: Flow, size: int) -> None:
        """Wait until this many bytes may be copied."""
        if self._spent_bytes < _BURST_BYTES:
            self._spend(size)
            return
        waiter = asyncio.get_running_loop().create_future()
        self._queues.setdefault(flow, deque()).append((size, waiter))
        await waiter

    def _spend(self, size: int) -> None:
        self._spent_bytes += size
        if self._spent_bytes >= _BURST_BYTES:
            in_background(self._end_burst, self._context)

    def _end_burst(self) -> None:
        if sum(map(len, self._queues.values())) > 1:
            asyncio.get_running_loop().call_later(_GAP_SECONDS, self._begin_burst)
        else:
            self._begin_burst()

    def _begin_burst(self) -> None:
        self._spent_bytes = 0
        while self._queues and self._spent_bytes < _BURST_BYTES:
            queue = self._queues.pop(flow := next(iter(self._queues)))
            size, waiter = queue.popleft()
            if queue:
                self._queues[flow] = queue
            if not waiter.done():
                waiter.set_result(None)
                self._spend(size)
