"""Eager execution of a connection's coroutines, to save event loop iterations.

A task per message costs a task object and a loop iteration, yet most commands finish without ever
suspending. Each connection therefore has one long-lived task. A coroutine's first step runs
immediately, with that task entered as the current task (asyncio's documented mechanism for embedded
coroutines). Only if the coroutine suspends does the task take it over. Timeouts and cancellation
inside the coroutine see the same task throughout.
"""

from __future__ import annotations

import asyncio
import contextvars
import types
from collections.abc import Awaitable, Callable, Coroutine, Generator
from typing import Any

from psdb_base.scheduling.pausing import hosted
from psdb_base.scheduling.scheduler import Turn

_enter_task = asyncio._enter_task  # noqa: SLF001 -- documented
_leave_task = asyncio._leave_task  # noqa: SLF001 -- documented


class Parker:
    """A reusable future-like object whose `open` resumes the waiting task synchronously.

    A real future would resume it in the next loop iteration. This class implements only the part of
    the future protocol that a task needs.
    """

    __slots__ = ("_asyncio_future_blocking", "_cancelled", "_context", "_loop", "wakeup")

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        self._asyncio_future_blocking = False
        self._loop = loop
        self.wakeup: Callable[[Parker], object] | None = None
        """Resumes the parked task; None if no task is parked."""
        self._context: contextvars.Context | None = None
        self._cancelled = False

    def open(self) -> None:
        """Run the parked task until it next suspends. No other task may be running."""
        wakeup = self.wakeup
        if wakeup is not None:
            self.wakeup = None
            wakeup(self)

    def __await__(self) -> Generator[Parker]:
        self._asyncio_future_blocking = True
        yield self
        self.result()

    def get_loop(self) -> asyncio.AbstractEventLoop:
        return self._loop

    def add_done_callback(
        self, wakeup: Callable[[Parker], object], *, context: contextvars.Context | None = None
    ) -> None:
        """Store the parked task's wakeup callback."""
        self.wakeup = wakeup
        self._context = context

    def cancel(self, msg: object = None) -> bool:  # noqa: ARG002 -- the futures' signature
        """Cancel the parked task in the next loop iteration."""
        if self.wakeup is None:
            return False
        self._cancelled = True
        self._loop.call_soon(self.open, context=self._context)
        return True

    def result(self) -> None:
        """Return None, or raise CancelledError once after `cancel`."""
        if self._cancelled:
            self._cancelled = False
            raise asyncio.CancelledError


class EagerTask:
    """Runs coroutines one after another on a single long-lived task.

    Canceling `task` affects only the current coroutine; the next one starts with a clean
    cancellation state. `cancel` is permanent: coroutines passed to `run` afterward are dropped.

    `done(result, error)` is called when each coroutine finishes, and may call `run` again.
    """

    def __init__(
        self, loop: asyncio.AbstractEventLoop, done: Callable[[Any, BaseException | None], None]
    ) -> None:
        self._loop = loop
        self._done = done
        self._parker = Parker(loop)
        self._context = contextvars.copy_context()
        self._waiting: tuple[Coroutine[Any, Any, Any], Any] | None = None
        self._queued: Coroutine[Any, Any, Any] | None = None
        self._ended = False
        self.task: asyncio.Task[None] = loop.create_task(self._serve(), context=self._context)

    def run(self, coroutine: Coroutine[Any, Any, Any]) -> None:
        """Run a coroutine. The previous one must have finished."""
        parker = self._parker
        if parker.wakeup is None:  # the task is running or not started, and will check `_queued`
            if self._ended:
                coroutine.close()
                return
            self._queued = coroutine
            if self.task.done():
                self.task = self._loop.create_task(self._serve(), context=self._context)
            return
        try:
            _enter_task(self._loop, self.task)
        except RuntimeError:  # inside another task
            self._queued = coroutine
            self._loop.call_soon(parker.open, context=self._context)
            return
        result: Any = None
        failure: BaseException | None = None
        try:
            yielded = self._context.run(coroutine.send, None)
        except StopIteration as stop:
            result = stop.value
        except (Exception, asyncio.CancelledError) as error:  # noqa: BLE001 -- passed to `done`
            failure = error
        else:
            self._waiting = (coroutine, yielded)
        finally:
            _leave_task(self._loop, self.task)
        if self._waiting is None:
            self._done(result, failure)
            del failure  # break the cycle exception -> traceback -> frame
        else:
            parker.open()

    def cancel(self) -> None:
        """Cancel the current coroutine and stop permanently."""
        self._ended = True
        if self._queued is not None:
            self._queued.close()
            self._queued = None
        self.task.cancel()
        self.task.add_done_callback(self._drop_callback)

    def _drop_callback(self, _task: asyncio.Task[None]) -> None:
        """Drop the `done` callback, to break the reference cycle with its owner."""
        self._done = _noop

    async def _serve(self) -> None:
        while not self._ended:
            if self._queued is None and not await self._park():
                return
            work: Awaitable[Any]
            if self._waiting is not None:
                work = _resume(*self._waiting)
                if type(self._waiting[1]) is Turn:  # it yielded in the middle of long work
                    work = hosted(work)
                self._waiting = None
            elif self._queued is not None:
                work, self._queued = hosted(self._queued), None
            else:
                continue
            result: Any = None
            failure: BaseException | None = None
            try:
                result = await work
            except (Exception, asyncio.CancelledError) as error:  # noqa: BLE001 -- as above
                failure = error
            while self.task.uncancel():
                pass
            self._done(result, failure)
            cancelled = isinstance(failure, asyncio.CancelledError)
            # The task may stay parked for long, so release the large reply or the error's frames.
            del work, result, failure
            if cancelled and self._queued is None:
                return  # a loop that is shutting down waits for its canceled tasks

    async def _park(self) -> bool:
        """Wait for work; return False if the task was canceled and must exit."""
        try:
            await self._parker
        except asyncio.CancelledError:
            if self._waiting is None:
                return False
            # The cancellation arrived during an eager first step. Redeliver it to that coroutine.
            self.task.uncancel()
            self.task.cancel()
        return True


def _noop(_result: Any, _error: BaseException | None) -> None:
    """Discard an outcome."""


@types.coroutine
def _resume[T](coroutine: Coroutine[Any, Any, T], yielded: Any) -> Generator[Any, Any, T]:
    """Resume a coroutine whose previous step ran outside the task and yielded `yielded`."""
    while True:
        try:
            try:
                value = yield yielded
            except GeneratorExit:
                coroutine.close()
                raise
            except BaseException as error:  # noqa: BLE001 -- thrown into the coroutine
                yielded = coroutine.throw(error)
            else:
                yielded = coroutine.send(value)
        except StopIteration as stop:
            result: T = stop.value
            return result
