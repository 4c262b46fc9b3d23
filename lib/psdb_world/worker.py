"""Worker threads that run blocking calls in submission order on behalf of an event loop."""

from __future__ import annotations

import asyncio
import threading
import time
from collections import deque
from collections.abc import Callable
from queue import SimpleQueue
from typing import Any, Final, TypeVar

T = TypeVar("T")

FAST_SECONDS: Final = 0.001
"""Work that takes longer than this is too slow to run on the event loop thread."""
FAST_STREAK_MIN: Final = 8
"""Consecutive fast operations after which a worker's work may run inline."""


class Worker:
    """A thread that runs work in order.

    All results that are ready when the event loop wakes up are delivered together.
    """

    def __init__(self, name: str) -> None:
        self._queue: SimpleQueue[
            tuple[Callable[[], Any], asyncio.Future[Any], asyncio.AbstractEventLoop] | None
        ] = SimpleQueue()
        self._done: deque[tuple[asyncio.Future[Any], Any, BaseException | None]] = deque()
        self._woken = False
        self.unfinished = 0
        self.fast_streak = 0
        self._thread = threading.Thread(target=self._run, name=name, daemon=True)
        self._thread.start()

    def submit(self, work: Callable[[], T]) -> asyncio.Future[T]:
        """Queue work; return a future on the running loop for its result."""
        loop = asyncio.get_running_loop()
        future: asyncio.Future[T] = loop.create_future()
        self.unfinished += 1
        self._queue.put((work, future, loop))
        return future

    def record_duration(self, seconds: float) -> None:
        """Record a duration. A slight overrun is penalized little: it is usually CPU contention."""
        if seconds >= FAST_SECONDS:
            left = self.fast_streak - int(seconds / FAST_SECONDS) - 1
            self.fast_streak = left if left >= FAST_STREAK_MIN else 0
        elif self.fast_streak < 2 * FAST_STREAK_MIN:
            self.fast_streak += 1

    def stop(self, timeout_seconds: float) -> None:
        """Stop the thread after its queued work."""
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
            self.record_duration(time.monotonic() - begin)
            self._done.append((future, result, failure))
            if not self._woken:
                self._woken = True
                try:
                    loop.call_soon_threadsafe(self._report)
                except RuntimeError:  # the loop is closed, so there are no waiters
                    self._woken = False
                    self._done.clear()
            del item, work, future, loop, result, failure

    def _report(self) -> None:
        # Clear the flag first: a result appended from now on is either seen below or triggers
        # another wakeup.
        self._woken = False
        done = self._done
        while done:
            future, result, failure = done.popleft()
            self.unfinished -= 1
            if future.done():
                continue  # canceled meanwhile; the work still ran
            if failure is None:
                future.set_result(result)
            elif isinstance(failure, StopIteration):
                future.set_exception(RuntimeError("StopIteration raised by work on a thread"))
            else:
                future.set_exception(failure)
