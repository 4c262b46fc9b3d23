"""The schedule of background checkpoints, which are triggered by log growth or by a timer."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Coroutine
from contextlib import suppress
from typing import Any, Final

from psdb_base.scheduling.scheduler import awaited
from psdb_store.options import StoreOptions
from psdb_world.background import BackgroundTasks

_UNSAVED_BYTES_MIN: Final = 4 * 1024 * 1024
_UNSAVED_SHARE: Final = 16
"""A divisor of the cache size."""
_BYTES_PER_LOG_BYTE: Final = 3
_PAUSE_SECONDS_MAX: Final = 1.0


class CheckpointSchedule:
    """Runs background checkpoints, one at a time, between `begin` and `stop`.

    Attributes:
        log_bytes: Size of the log entries applied since the last checkpoint began.
        saving_bytes: The `unsaved_bytes` of the checkpoint in progress.
    """

    def __init__(self, options: StoreOptions, log_bytes: int, tasks: BackgroundTasks) -> None:
        self.log_bytes, self._tasks = log_bytes, tasks
        # Dirty records cannot be evicted, so a small cache needs frequent checkpoints.
        self._log_bytes_max = min(
            options.checkpoint_log_bytes,
            max(options.cache_bytes // _UNSAVED_SHARE, _UNSAVED_BYTES_MIN),
        )
        self._superseded_bytes = self._retry_bytes = self.saving_bytes = 0
        self._backlog_bytes_max = max(options.cache_bytes // 4, 4 * self._log_bytes_max)
        self._written: dict[str, int] = {}  # the part of `unsaved_bytes` of each collection
        self._seconds = options.checkpoint_seconds
        self._checkpoint: Callable[[], Coroutine[Any, Any, None]] | None = None
        self._running: asyncio.Task[None] | None = None
        self._ready: Callable[[], Coroutine[Any, Any, None]] | None = None
        self._is_waiting = False
        self._progress = asyncio.Event()
        self._timer: asyncio.TimerHandle | None = None

    @property
    def unsaved_bytes(self) -> int:
        """Estimated memory of the records that have changed since the last checkpoint began."""
        return _BYTES_PER_LOG_BYTE * self.log_bytes + self._superseded_bytes + self._retry_bytes

    @property
    def is_behind(self) -> bool:
        """Whether changes are so far ahead of the running checkpoint that they should wait."""
        is_saving = self._running is not None and not self._is_waiting
        return is_saving and self.unsaved_bytes > self._backlog_bytes_max

    def delays(self, ns: str | None, *, is_single: bool = False) -> bool:
        """Return whether a write to a collection must wait. None stands for bulk work.

        A collection that is not the cause of the backlog may use a reserve of the same size, for as
        long as its own changes are smaller than what is left of that. The first quarter of the
        reserve is open to every write of a single document, so that an `updateMany` does not stop
        the small writes to its own collection.
        """
        left = 2 * self._backlog_bytes_max - self.unsaved_bytes
        if not self.is_behind or (is_single and left > self._backlog_bytes_max * 3 // 4):
            return False
        return ns is None or self._written.get(ns, 0) >= left

    def note_write(self, ns: str, log_bytes: int, superseded_bytes: int) -> None:
        """Attribute an entry of this member's own to a collection."""
        size = _BYTES_PER_LOG_BYTE * log_bytes + superseded_bytes
        self._written[ns] = self._written.get(ns, 0) + size

    def note_entry(self, size_bytes: int) -> None:
        """Account for a log entry whose changes are now in memory."""
        self.log_bytes += size_bytes
        if self.log_bytes >= self._log_bytes_max:
            self.start()

    def note_superseded(self, size_bytes: int) -> None:
        """Account for a changed record or a retry image, which may be far larger than its entry."""
        self._superseded_bytes += size_bytes
        if self._superseded_bytes >= 2 * self._log_bytes_max:
            self.start()

    def note_capture(self) -> None:
        self.saving_bytes, self.log_bytes, self._superseded_bytes = self.unsaved_bytes, 0, 0
        self._retry_bytes = 0
        self._written.clear()
        self._progress.set()

    def note_failure(self) -> None:
        """Account for a checkpoint that saved nothing. The timer starts the next one."""
        self._retry_bytes, self.saving_bytes = self.saving_bytes, 0

    async def caught_up(self) -> None:
        """Wait until the running checkpoint has taken over the unsaved changes, or has ended."""
        while self.is_behind:
            self._progress.clear()
            await self._progress.wait()

    async def throttle(self) -> None:
        """Like `caught_up`, for the applier of replicated entries.

        Its wait is limited, because the checkpoint may need a commit that only the applier makes.
        """
        with suppress(TimeoutError):
            async with asyncio.timeout(_PAUSE_SECONDS_MAX):
                await self.caught_up()

    def begin(
        self,
        checkpoint: Callable[[], Coroutine[Any, Any, None]],
        ready: Callable[[], Coroutine[Any, Any, None]],
    ) -> None:
        """Enable background checkpoints. Each first awaits `ready`. Neither function may raise."""
        self._checkpoint, self._ready = checkpoint, ready
        self._start_timer()

    def start(self) -> None:
        """Start a checkpoint unless one is running."""
        if self._checkpoint is not None and self._running is None:
            self._running = self._tasks.keep(self._run(self._checkpoint))

    async def _run(self, checkpoint: Callable[[], Coroutine[Any, Any, None]]) -> None:
        try:
            if self._ready is not None:
                self._is_waiting = True
                await self._ready()
                self._is_waiting = False
            with awaited(lambda: self.is_behind):
                await checkpoint()
        finally:
            self._running, self._is_waiting = None, False
            self._progress.set()

    def _start_timer(self) -> None:
        self._timer = asyncio.get_running_loop().call_later(self._seconds, self._on_timer)

    def _on_timer(self) -> None:
        self._start_timer()
        if self.unsaved_bytes:
            self.start()

    def stop(self) -> None:
        """Disable background checkpoints."""
        self._checkpoint = self._ready = None
        if self._is_waiting and self._running is not None:
            self._running.cancel()
        if self._timer is not None:
            self._timer.cancel()

    async def finish(self) -> None:
        """Wait for the running checkpoint, if any."""
        if self._running is not None:
            await asyncio.gather(self._running, return_exceptions=True)
