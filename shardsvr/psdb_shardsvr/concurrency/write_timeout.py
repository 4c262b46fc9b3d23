"""Enforcement of `wtimeout` for commands that wait for commits during their execution.

MongoDB executes a command first and waits for replication afterward. In PSDB a catalog change takes
effect only when it commits, so a command may have to wait midway, for its own change or for an
earlier one. Such waits count against `wtimeout`. Work does not, and backpressure counts only if it
ended because replication has stalled.

A command that went on after its reply could be overtaken by its client's next write. A wait is
therefore cut short only while replication has stalled, and the outcome is then final:

| The command has logged | Outcome |
|---|---|
| Nothing, or only the creation of its collection | It is canceled, and reports counts of zero |
| The catalog change that it was sent for | The change commits ahead of all later writes |
| Documents | It runs to its end, so that its counts are exact |
"""

from __future__ import annotations

import asyncio
from collections.abc import Coroutine
from contextvars import ContextVar
from typing import Any, Final

from psdb_server.dispatch.operations import shutting_down
from psdb_store.engine import STALL_SECONDS, Engine
from psdb_store.log.commands import CURRENT_COMMAND, LoggedCommand
from psdb_world.background import BackgroundTasks

_POLL_SECONDS: Final = 0.05


class WriteTimeoutError(Exception):
    """A command has used up its `wtimeout` waiting for commits."""


class WriteTimeout:
    """The `wtimeout` budget of one command.

    Attributes:
        left: The remaining seconds of waiting.
        is_canceled: The command has timed out, and will never run.
    """

    def __init__(self, engine: Engine, seconds: float) -> None:
        self.left = seconds
        self.is_canceled = False
        self._engine = engine
        self._loop = asyncio.get_running_loop()
        self._ended: asyncio.Future[None] = self._loop.create_future()
        self._waits = 0
        self._since = 0.0
        self._timer: asyncio.TimerHandle | None = None
        self._task: asyncio.Task[Any] | None = None
        self._command = LoggedCommand()
        self._changes: list[asyncio.Task[Any]] = []
        self._is_ddl = self._has_expired = False

    async def run[T](
        self, tasks: BackgroundTasks, work: Coroutine[Any, Any, T], *, is_ddl: bool
    ) -> T:
        """Return the result of `work`, or raise WriteTimeoutError if it waits for too long."""
        start, was_stalled = self._loop.time(), self._engine.is_stalled
        token = _current.set(self)
        try:
            self._task, self._is_ddl = tasks.detach(work), is_ddl
            self._task.add_done_callback(self._end)
        finally:
            _current.reset(token)
        try:
            # `asyncio.wait` runs callbacks in an order that the simulator cannot reproduce.
            await self._ended
            if self._has_expired:
                raise WriteTimeoutError
            if self._task.cancelled():
                raise shutting_down()
            result: T = self._task.result()
        except asyncio.CancelledError:
            self._task.cancel()
            raise
        finally:
            self._task, self._changes = None, []  # break the cycle: task, context, this object
        if self._engine.is_stalled and not was_stalled:
            self.left = max(0.0, self.left - min(STALL_SECONDS, self._loop.time() - start))
        return result

    def _end(self, _: Any = None) -> None:
        if not self._ended.done():
            self._ended.set_result(None)

    def add_change(self, change: asyncio.Task[Any]) -> None:
        if asyncio.current_task() is self._task:  # a coordinator's task only inherits the context
            self._changes.append(change)

    def begin(self) -> None:
        """Start timing a wait for a commit."""
        self._waits += 1
        if self._waits == 1:
            self._command = CURRENT_COMMAND.get() or self._command
            self._since = self._loop.time()
            self._poll(self._engine.commit_index, self._since)

    def _poll(self, commit_index: int, stalled_since: float) -> None:
        if self._ended.done() or self._command.has_documents:
            return
        engine, now = self._engine, self._loop.time()
        # MongoDB's `wtimeout` does not cover the primary's own disk either.
        if not commit_index == engine.commit_index < engine.journal.durable.index:
            stalled_since = now
        if now - self._since >= self.left and now - stalled_since >= STALL_SECONDS:
            self._expire()
        else:
            self._timer = self._loop.call_later(
                _POLL_SECONDS, self._poll, engine.commit_index, stalled_since
            )

    def _expire(self) -> None:
        assert self._task is not None
        self._has_expired = True
        self.is_canceled = not (self._is_ddl and self._command.has_entries)
        if self.is_canceled:
            self._task.cancel()
        if not self._command.has_entries:  # a logged change holds the catalog lock until its commit
            for change in self._changes:
                change.cancel()
        self._end()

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


def cancel_on_timeout(change: asyncio.Task[Any]) -> None:
    """Cancel a catalog change if the current command times out before it has logged anything."""
    if (timeout := _current.get()) is not None:
        timeout.add_change(change)
