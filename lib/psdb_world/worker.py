"""Worker threads that run blocking calls in submission order on behalf of an event loop."""

from __future__ import annotations

import asyncio
import threading
import time
from collections import deque
from collections.abc import Callable
from queue import Empty, SimpleQueue
from typing import Any, Final

FAST_SECONDS: Final = 0.001
"""Work that takes longer than this is too slow for the event loop to wait for."""
FAST_STREAK_MIN: Final = 8
"""Consecutive fast operations after which the event loop may wait for a worker."""
WAIT_SECONDS_MAX: Final = 0.008
"""How long it waits at most."""

type _Job = tuple[Callable[[], Any], asyncio.Future[Any] | None]
_current = threading.local()


def note_progress() -> None:
    """Count a finished step of the calling worker's job."""
    if (worker := getattr(_current, "worker", None)) is not None:
        worker.steps += 1


class Worker:
    """A thread that runs work in order.

    All results that are ready when the event loop wakes up are delivered together.
    """

    def __init__(self, name: str) -> None:
        self._queue: SimpleQueue[_Job | None] = SimpleQueue()
        self._awaited: SimpleQueue[tuple[Any, BaseException | None]] = SimpleQueue()
        self._done: deque[tuple[asyncio.Future[Any], Any, BaseException | None]] = deque()
        self._woken = False
        self.unfinished = 0
        self.fast_streak = 0
        self.steps = 0
        self._thread = threading.Thread(target=self._run, name=name, daemon=True)
        self._thread.start()

    def submit[T](self, work: Callable[[], T]) -> asyncio.Future[T]:
        """Queue work; return a future on the running loop for its result."""
        future: asyncio.Future[T] = asyncio.get_running_loop().create_future()
        self.unfinished += 1
        self._queue.put((work, future))
        return future

    def submit_and_wait[T](self, work: Callable[[], T]) -> T | asyncio.Future[T]:
        """Block a moment for the result of an idle worker. Return a future if the work is late."""
        self._queue.put((work, None))
        try:
            result: T = self._take_awaited()
        except Empty:
            return self.submit(self._take_awaited)  # which runs after the work
        return result

    def _take_awaited(self) -> Any:
        result, failure = self._awaited.get(timeout=WAIT_SECONDS_MAX)
        if failure is not None:
            raise failure
        return result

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
        _current.worker = self
        while (item := self._queue.get()) is not None:
            work, future = item
            result: Any = None
            failure: BaseException | None = None
            begin = time.monotonic()
            try:
                result = work()
            except BaseException as error:  # noqa: BLE001 -- raised where the work is awaited
                failure = error
            self.record_duration(time.monotonic() - begin)
            if future is None:
                self._awaited.put((result, failure))
            else:
                self._done.append((future, result, failure))
                self._wake(future.get_loop())
            del item, work, future, result, failure

    def _wake(self, loop: asyncio.AbstractEventLoop) -> None:
        if not self._woken:
            self._woken = True
            try:
                loop.call_soon_threadsafe(self._report)
            except RuntimeError:  # the loop is closed, so there are no waiters
                self._woken = False
                self._done.clear()

    def _report(self) -> None:
        # Clear the flag first: a result appended from now on is either seen below or triggers
        # another wakeup.
        self._woken = False
        done = self._done
        while done:
            self._finish(*done.popleft())

    def _finish[T](
        self, future: asyncio.Future[T], result: T, failure: BaseException | None
    ) -> None:
        self.unfinished -= 1
        if future.done():
            return  # canceled meanwhile; the work still ran
        if failure is None:
            future.set_result(result)
        elif isinstance(failure, StopIteration):
            future.set_exception(RuntimeError("StopIteration raised by work on a thread"))
        else:
            future.set_exception(failure)
