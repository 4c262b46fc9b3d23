"""Background tasks that outlive the request that started them."""

from __future__ import annotations

import asyncio
from collections.abc import Coroutine
from contextlib import suppress
from typing import Any, TypeVar

T = TypeVar("T")


class BackgroundTasks:
    """Holds references to background tasks, because the event loop keeps only weak ones."""

    def __init__(self) -> None:
        self._kept: list[asyncio.Task[Any]] = []
        self._detached: list[asyncio.Task[Any]] = []

    def keep(self, work: Coroutine[Any, Any, T]) -> asyncio.Task[T]:
        """Run `work` until it finishes or `stop` cancels it."""
        return _start(work, self._kept)

    def detach(self, work: Coroutine[Any, Any, T]) -> asyncio.Task[T]:
        """Run `work` uncanceled; it ends at the latest when the engine steps down."""
        return _start(work, self._detached)

    async def stop(self) -> None:
        """Cancel the tasks started by `keep` and wait for them."""
        tasks = list(self._kept)  # a finished task removes itself from the list
        for task in tasks:
            task.cancel()
        for task in tasks:
            with suppress(asyncio.CancelledError):
                await task


def _start(work: Coroutine[Any, Any, T], tasks: list[asyncio.Task[Any]]) -> asyncio.Task[T]:
    task = asyncio.get_running_loop().create_task(work)
    tasks.append(task)
    task.add_done_callback(tasks.remove)
    return task
