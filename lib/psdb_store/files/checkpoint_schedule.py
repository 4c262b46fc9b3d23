"""When a checkpoint begins by itself: after so much log, or after a time in which was written."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Coroutine
from typing import Any, Final

from psdb_store.options import StoreOptions

_UNSAVED_BYTES_MIN: Final = 4 * 1024 * 1024


class CheckpointSchedule:
    """Runs one checkpoint at a time in the background, between `begin` and `stop`.

    Attributes:
        log_bytes: Log since the last checkpoint began; whoever adds to it calls `start` when it has
            reached `log_bytes_max`.
        log_bytes_max: A checkpoint begins then.

    """

    def __init__(self, options: StoreOptions, log_bytes: int) -> None:
        self.log_bytes = log_bytes
        # The records between two checkpoints stay in memory whatever the bound.
        self.log_bytes_max = min(
            options.checkpoint_log_bytes, max(options.cache_bytes // 2, _UNSAVED_BYTES_MIN)
        )
        self._seconds = options.checkpoint_seconds
        self._checkpoint: Callable[[], Coroutine[Any, Any, None]] | None = None
        self._running: asyncio.Task[None] | None = None
        self._timer: asyncio.TimerHandle | None = None

    def begin(self, checkpoint: Callable[[], Coroutine[Any, Any, None]]) -> None:
        """Run checkpoints from now on; `checkpoint` raises nothing."""
        self._checkpoint = checkpoint
        self._arm()

    def start(self) -> None:
        """Begin a checkpoint, unless one is running."""
        if self._checkpoint is not None and self._running is None:
            self._running = asyncio.get_running_loop().create_task(self._run(self._checkpoint))

    async def _run(self, checkpoint: Callable[[], Coroutine[Any, Any, None]]) -> None:
        try:
            await checkpoint()
        finally:
            self._running = None

    def _arm(self) -> None:
        self._timer = asyncio.get_running_loop().call_later(self._seconds, self._on_timer)

    def _on_timer(self) -> None:
        self._arm()
        if self.log_bytes:
            self.start()

    def stop(self) -> None:
        """Begin no further checkpoint."""
        self._checkpoint = None
        if self._timer is not None:
            self._timer.cancel()

    async def finish(self) -> None:
        """Wait for the checkpoint that is running."""
        if self._running is not None:
            await asyncio.gather(self._running, return_exceptions=True)
