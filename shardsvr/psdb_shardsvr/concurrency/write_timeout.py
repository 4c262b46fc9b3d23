"""Enforcement of `wtimeout` for commands that wait for commits during their execution.

MongoDB executes a command first and waits for replication afterward. In PSDB a catalog change takes
effect only when it commits, so a command may have to wait midway, for its own change or for an
earlier one. Such waits count against `wtimeout`. Work, such as an index build, does not.
"""

from __future__ import annotations

import asyncio
from collections.abc import Coroutine
from contextvars import ContextVar
from typing import Any, Final, TypeVar

from psdb_server.dispatch.operations import shutting_down
from psdb_world.background import BackgroundTasks

T = TypeVar("T")
_COMMIT_SECONDS: Final = 0.5
"""The minimum wait. A healthy set commits within it, so a tiny `wtimeout` cuts no command short."""


class WriteTimeoutError(Exception):
    """A command has used up its `wtimeout` waiting for commits."""


class WriteTimeout:
    """The `wtimeout` budget of one command.

    Attributes:
        left: The remaining seconds of waiting.
    """

    def __init__(self, seconds: float) -> None:
        self.left = seconds
        self._loop = asyncio.get_running_loop()
        self._ended: asyncio.Future[None] = self._loop.create_future()
        self._waits = 0
        self._since = 0.0
        self._timer: asyncio.TimerHandle | None = None

    async def run(self, tasks: BackgroundTasks, work: Coroutine[Any, Any, T]) -> T:
        """Return the result of `work`, or raise WriteTimeoutError if it waits too long for commits.

        The work then continues in the background, because a timeout does not undo a write.
        """
        token = _current.set(self)
        try:
            task = tasks.detach(work)
            task.add_done_callback(self._end)
        finally:
            _current.reset(token)
        try:
            # `asyncio.wait` runs callbacks in an order that the simulator cannot reproduce.
            await self._ended
        except asyncio.CancelledError:
            task.cancel()
            raise
        if not task.done():
            task.remove_done_callback(self._end)
            raise WriteTimeoutError
        if task.cancelled():
            raise shutting_down()
        try:
            return task.result()
        finally:
            del task  # break the cycle: task, error, traceback, this frame

    def _end(self, _: Any = None) -> None:
        if not self._ended.done():
            self._ended.set_result(None)

    def begin(self) -> None:
        """Start timing a wait for a commit."""
        self._waits += 1
        if self._waits == 1 and not self._ended.done():
            self._since = self._loop.time()
            self._timer = self._loop.call_later(max(self.left, _COMMIT_SECONDS), self._end)

    def end(self) -> None:
        """Stop timing a wait for a commit."""
        self._waits -= 1
        if self._waits == 0 and self._timer is not None:
            self._timer.cancel()
            self._timer = None
            self.left = max(0.0, self.left - (self._loop.time() - self._since))


_current: ContextVar[WriteTimeout | None] = ContextVar("write_timeout", default=None)


class _Wait:
    """A context manager that charges its duration to a `WriteTimeout`."""

    __slots__ = ("_timeout",)

    def __init__(self, timeout: WriteTimeout | None) -> None:
        self._timeout = timeout

    def __enter__(self) -> None:
        if self._timeout is not None:
            self._timeout.begin()

    def __exit__(self, *_: object) -> None:
        if self._timeout is not None:
            self._timeout.end()


_UNTIMED: Final = _Wait(None)


def waiting() -> _Wait:
    """Count the enclosed block against the current command's `wtimeout`, if it has one."""
    timeout = _current.get()
    return _UNTIMED if timeout is None else _Wait(timeout)
