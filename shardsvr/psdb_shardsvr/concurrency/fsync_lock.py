"""The lock that keeps writes back: `fsync` with `lock` takes it, `fsyncUnlock` gives it back.

While it is held no write begins, and those that had begun are over, so that the files below
the dbpath stay as they are and may be copied. Locks are counted; each takes an unlock.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncIterator
from typing import Final

from psdb_base.errors import Code, MongoError
from psdb_server.dispatch.operations import Operation
from psdb_server.sessions.transactions import ENDING
from psdb_store.latch import Latch

_SLICE_SECONDS: Final = 0.5
"""A waiting write looks this often whether it was killed or lost its client."""


class FsyncLock:
    """Counts writes in progress and locks.

    Attributes:
        locks: How many locks are held; writes wait unless it is 0.
        entered: Writes that began since the start.
        locked: Locks taken since the start.
        waited: Writes that had to wait.
        waited_seconds: For how long.

    """

    def __init__(self) -> None:
        self.locks = self.entered = self.locked = self.waited = 0
        self.waited_seconds = 0.0
        self._writing = 0
        self._opened = Latch()
        self._idle: Latch | None = None

    async def enter(self, op: Operation) -> None:
        """Begin a write, waiting while locks are held; `leave` ends it.

        The commit of a transaction goes past a lock that still waits for writes: one of them may
        wait for this transaction.

        Raises:
            MongoError: 50, 11601 when the operation's time is over or it was killed.

        """
        if self.locks and not (self._writing and op.name in ENDING):
            await self._wait(op)
        self.entered += 1
        self._writing += 1

    async def _wait(self, op: Operation) -> None:
        """Wait until no lock is held."""
        self.waited += 1
        began = op.elapsed_seconds()
        op.waiting = True
        while self.locks:
            try:
                async with asyncio.timeout(_SLICE_SECONDS):
                    await self._opened
            except TimeoutError:
                pass
            self.waited_seconds += op.elapsed_seconds() - began
            began = op.elapsed_seconds()
            op.check()
        op.waiting = False

    @contextlib.asynccontextmanager
    async def passage(self, op: Operation) -> AsyncIterator[None]:
        """Enter, and leave in the end."""
        await self.enter(op)
        try:
            yield
        finally:
            self.leave()

    def leave(self) -> None:
        """End a write."""
        self._writing -= 1
        if not self._writing and self._idle is not None:
            self._idle.open()
            self._idle = None

    async def lock(self, timeout_ms: int) -> int:
        """Take a lock and wait for the writes in progress; return the number of locks.

        Raises:
            MongoError: 24 when they took longer than the timeout: none is held then.

        """
        if not self.locks:
            self._opened = Latch()
        self.locks += 1
        self.locked += 1
        try:
            async with asyncio.timeout(timeout_ms / 1000):
                while self._writing:
                    self._idle = self._idle or Latch()
                    await self._idle
        except TimeoutError:
            self.unlock()
            raise MongoError(
                Code.LOCK_TIMEOUT,
                "Fsync lock timed out: writes in progress did not end within "
                f"{timeout_ms} milliseconds",
            ) from None
        except BaseException:
            self.unlock()
            raise
        return self.locks

    def unlock(self) -> int:
        """Take one lock back; return how many are left. 20 when there was none."""
        if not self.locks:
            raise MongoError(Code.ILLEGAL_OPERATION, "fsyncUnlock called when not locked")
        self.locks -= 1
        if not self.locks:
            self._opened.open()
        return self.locks
