"""Threads that run work in the order of submission, for an event loop that waits for it."""

from __future__ import annotations

import asyncio
import threading
import time
from collections import deque
from collections.abc import Callable
from queue import SimpleQueue
from typing import Any, Final, TypeVar

T = TypeVar("T")

QUICK_SECONDS: Final = 0.001
"""Work that takes longer than this belongs on a thread."""
QUICK_RUN: Final = 8
"""So many quick pieces of work in a row make a worker quick."""


class Worker:
    """One thread that runs work in order.

    Results that are ready by the time the loop looks are handed over in one wake-up.
    """

    def __init__(self, name: str) -> None:
        self._queue: SimpleQueue[
            tuple[Callable[[], Any], asyncio.Future[Any], asyncio.AbstractEventLoop] | None
        ] = SimpleQueue()
        self._done: deque[tuple[asyncio.Future[Any], Any, BaseException | None]] = deque()
        self._woken = False
        self.unfinished = 0
        self.quick_run = 0
        self._thread = threading.Thread(target=self._run, name=name, daemon=True)
        self._thread.start()

    def submit(self, work: Callable[[], T]) -> asyncio.Future[T]:
        """Queue work; the future tells its result to the running loop."""
        loop = asyncio.get_running_loop()
        future: asyncio.Future[T] = loop.create_future()
        self.unfinished += 1
        self._queue.put((work, future, loop))
        return future

    def took(self, seconds: float) -> None:
        """Count a piece of work; one that is a little late has mostly waited for a processor."""
        if seconds >= QUICK_SECONDS:
            left = self.quick_run - int(seconds / QUICK_SECONDS) - 1
            self.quick_run = left if left >= QUICK_RUN else 0
        elif self.quick_run < 2 * QUICK_RUN:
            self.quick_run += 1

    def stop(self, timeout_seconds: float) -> None:
        """Let the thread finish what is queued and end."""
        self._queue.put(None)
        self._thread.join(timeout_seconds)

    def _run(self) -> None:
        while (item := self._queue.get()) is not None:
            work, future, loop = item
            result: Any = None
            failure: BaseException | None = None
            begin = time.monotonic()
            try:
                result = work()
            except BaseException as error:  # noqa: BLE001 -- raised where the work is awaited
                failure = error
            self.took(time.monotonic() - begin)
            self._done.append((future, result, failure))
            if not self._woken:
                self._woken = True
                try:
                    loop.call_soon_threadsafe(self._report)
                except RuntimeError:  # the loop is closed: nobody waits any more
                    self._woken = False
                    self._done.clear()
            del item, work, future, loop, result, failure

    def _report(self) -> None:
        # Cleared first: what is appended from now on either is seen below or wakes us again.
        self._woken = False
        done = self._done
        while done:
            future, result, failure = done.popleft()
            self.unfinished -= 1
            if future.done():
                continue  # cancelled meanwhile; the work was done all the same
            if failure is None:
                future.set_result(result)
            elif isinstance(failure, StopIteration):
                future.set_exception(RuntimeError("StopIteration raised by work on a thread"))
            else:
                future.set_exception(failure)
