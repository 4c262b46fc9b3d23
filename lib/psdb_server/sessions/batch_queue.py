"""The queue in which large batches of results are filled one at a time.

The scheduler gives all long work equal time, so concurrent batches would all be nearly full at
once. An operation therefore joins this queue whenever its batch has grown by `YIELD_BYTES`, and
continues only at its head. It keeps that place until it ends, because its reply is another copy.

A permit of the scheduler would not do, because a cursor may search or wait for any length of time
between two results. If the head does so, all the operations continue, and join the queue again as
their batches grow. Many slow cursors thus cause no longer a wait than one.
"""

from __future__ import annotations

import asyncio
from contextlib import suppress
from typing import Any, Final, Protocol

from psdb_base.scheduling.scheduler import Scheduler

_CHECK_SECONDS: Final = 0.1
_SLICES_MAX: Final = 50
"""The head must grow within this many. By the clock, every cursor of a busy server is slow."""


class Operation(Protocol):
    task: asyncio.Task[Any] | None
    yields: int


class BatchQueue:
    def __init__(self) -> None:
        self._turns: dict[Operation, asyncio.Future[None]] = {}
        self._timer: asyncio.TimerHandle | None = None

    def grown(self, op: Operation) -> asyncio.Future[None]:
        """Report the growth of a batch. The future is done when it may grow further."""
        turn = self._turns.setdefault(op, asyncio.Future())
        if next(iter(self._turns)) is op:
            self._run_head()
        return turn

    def leave(self, op: Operation) -> None:
        if (turn := self._turns.pop(op, None)) is not None and turn.done():
            with suppress(RuntimeError):  # an abandoned coroutine is closed after its event loop
                self._run_head()

    def _run_head(self) -> None:
        if self._timer is not None:
            self._timer.cancel()
        if self._turns:
            head, turn = next(iter(self._turns.items()))
            self._check_later(head, head.yields + _SLICES_MAX)
            if not turn.done():
                turn.set_result(None)

    def _check_later(self, head: Operation, yields_max: int) -> None:
        loop = self._turns[head].get_loop()
        self._timer = loop.call_later(_CHECK_SECONDS, self._check, head, yields_max)

    def _check(self, head: Operation, yields_max: int) -> None:
        if head.yields <= yields_max and Scheduler.current().is_queued(head.task):
            self._check_later(head, yields_max)
            return
        (_, *waiting), self._turns = self._turns.values(), {}
        for turn in waiting:
            turn.set_result(None)
