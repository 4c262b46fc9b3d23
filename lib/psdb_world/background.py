"""The supervisor of background tasks, which is all work that no request waits for.

An exception in an asyncio task is silent until someone awaits the task, so a server would go on
without its balancer or its TTL monitor. Such work is therefore started only here:

- A *service* runs for as long as its owner does. If it raises, it is restarted after a delay that
  doubles with each failure in a row.
- A *job* runs once. A MongoError is an outcome that its starter handles.

Each failure is logged and counted. The counts belong to the process, because clients of a
single-process cluster can ask only the router for them.
"""

from __future__ import annotations

import asyncio
import traceback
from collections.abc import Callable, Coroutine
from contextlib import suppress
from typing import TYPE_CHECKING, Any, Final

from bson.int64 import Int64
from msgspec import Struct

from psdb_base.documents.values import Document
from psdb_base.errors import MongoError

if TYPE_CHECKING:
    from psdb_world.ports import World

type Service = Callable[[], Coroutine[Any, Any, None]]

RESTART_SECONDS_MIN: Final = 1.0
RESTART_SECONDS_MAX: Final = 60.0


class _Failures(Struct):
    """The failures of the tasks with one name. `delay` is the wait before the latest restart."""

    count: int = 0
    error: str = ""
    at: float = 0.0
    delay: float = 0.0


class TaskStatistics:
    """The background tasks of one process, for `serverStatus`."""

    def __init__(self) -> None:
        self.running = 0
        self.restarts = 0
        self.failed: dict[str, _Failures] = {}

    def document(self) -> Document:
        return {
            "running": self.running,
            "failures": Int64(sum(row.count for row in self.failed.values())),
            "restarts": Int64(self.restarts),
            "failed": [
                {"name": name, "failures": Int64(row.count), "lastError": row.error}
                for name, row in sorted(self.failed.items())
            ],
        }


class BackgroundTasks:
    """Starts and supervises the tasks of one owner, and keeps them alive until they end."""

    def __init__(self, world: World) -> None:
        self._world = world
        self._statistics = world.task_statistics
        self._kept: list[asyncio.Task[Any]] = []
        self._detached: list[asyncio.Task[Any]] = []

    def supervise(self, name: str, service: Service) -> asyncio.Task[None]:
        """Run a service until it returns or is canceled, restarting it after each failure."""
        return self._start(self._serve(name, service), self._kept)

    def keep[T](self, job: Coroutine[Any, Any, T]) -> asyncio.Task[T]:
        """Run a job until it finishes or is canceled."""
        return self._start(job, self._kept)

    def detach[T](self, job: Coroutine[Any, Any, T]) -> asyncio.Task[T]:
        """Run a job that `cancel` and `stop` leave alone."""
        return self._start(job, self._detached)

    def cancel(self) -> None:
        """Cancel the services, and the jobs that `keep` has started."""
        for task in list(self._kept):
            task.cancel()

    async def stop(self) -> None:
        """Like `cancel`, and wait until the tasks have ended."""
        tasks = list(self._kept)  # a finished task removes itself from the list
        self.cancel()
        for task in tasks:
            with suppress(asyncio.CancelledError, MongoError):
                await task

    def report(self, name: str, error: BaseException) -> None:
        """Log and count a task's failure."""
        row = self._statistics.failed.setdefault(name, _Failures())
        now = self._world.clock.monotonic()
        has_recovered = now - row.at > row.delay + RESTART_SECONDS_MAX
        doubled = 0.0 if has_recovered else 2 * row.delay
        row.delay = min(max(doubled, RESTART_SECONDS_MIN), RESTART_SECONDS_MAX)
        row.count, row.error, row.at = row.count + 1, repr(error), now
        self._world.log.bind(component="CONTROL").error(
            7200031,
            "A background task failed",
            task=name,
            error=row.error,
            trace=traceback.format_tb(error.__traceback__),
        )

    async def before_restart(self, name: str) -> None:
        """Wait until a task whose failure has been reported may start again."""
        await asyncio.sleep(self._statistics.failed[name].delay)
        self._statistics.restarts += 1
        self._world.log.bind(component="CONTROL").info(
            7200032, "Restarting a background task", task=name
        )

    async def _serve(self, name: str, service: Service) -> None:
        task = asyncio.current_task()
        assert task is not None
        while True:
            try:
                return await service()
            except asyncio.CancelledError as error:
                if task.cancelling():
                    raise
                self.report(name, error)  # it has awaited something that another task canceled
            except Exception as error:  # noqa: BLE001 -- the supervisor's purpose
                self.report(name, error)
            await self.before_restart(name)

    def _start[T](
        self, work: Coroutine[Any, Any, T], tasks: list[asyncio.Task[Any]]
    ) -> asyncio.Task[T]:
        name = getattr(work, "__qualname__", "")
        task = asyncio.get_running_loop().create_task(work)
        tasks.append(task)
        self._statistics.running += 1

        def ended(done: asyncio.Task[T]) -> None:
            tasks.remove(done)
            self._statistics.running -= 1
            error = None if done.cancelled() else done.exception()
            if isinstance(error, Exception) and not isinstance(error, MongoError):
                self.report(name, error)

        task.add_done_callback(ended)
        return task
