"""The fsync lock, which blocks writes between `fsync` with `lock` and `fsyncUnlock`.

Its purpose is that the files in the dbpath do not change, and can be copied:

1. New write commands wait, and the running ones finish. Background work continues meanwhile,
   because a running command may be waiting for it.
2. The member is *frozen*: background writers wait too.
3. `commands.maintenance.fsync` pauses replication, writes a checkpoint and holds later ones.
   A secondary without which its set has no majority goes on appending to its journal.

The lock is counted: each acquisition needs its own unlock.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncIterator

from psdb_base.errors import Code, MongoError
from psdb_server.dispatch.operations import Operation
from psdb_server.sessions.transactions import ENDING


class FsyncLock:
    """A shared-exclusive lock, shared by writes and held exclusively by `fsync`.

    Attributes:
        locks: The current lock count. Writes wait unless it is 0.
        is_frozen: The lock is held, and the writes that were running have ended.
        entered: The number of writes started since startup.
        locked: The number of locks taken since startup.
        waited: The number of writes that had to wait.
        waited_seconds: Their total waiting time.
    """

    def __init__(self) -> None:
        self.locks = self.entered = self.locked = self.waited = 0
        self.waited_seconds = 0.0
        self.is_frozen = False
        self._writing = 0
        self._opened = asyncio.Event()
        self._idle: asyncio.Event | None = None

    async def enter(self, op: Operation) -> None:
        """Start a write, waiting while the lock is held. `leave` ends the write.

        A transaction's commit bypasses a lock that is still waiting for running writes, because one
        of them may be waiting for that transaction.

        Raises MaxTimeMSExpired (50) or Interrupted (11601) if the operation times out or is killed.
        """
        if self.locks and not (self._writing and op.name in ENDING):
            await self._wait(op)
        self.entered += 1
        self._writing += 1

    async def _wait(self, op: Operation) -> None:
        """Wait until no lock is held."""
        self.waited += 1
        began = op.elapsed_seconds()
        op.waiting, report = True, op.report
        # This is MongoDB's name for the lock that writes share, which `lockInfo` also uses.
        op.report = lambda: (report() if report else {}) | {"locks": {"Global": "w"}}
        try:
            while self.locks:
                await op.wait(self._opened.wait())
        finally:
            op.waiting, op.report = False, report
            self.waited_seconds += op.elapsed_seconds() - began

    @contextlib.asynccontextmanager
    async def passage(self, op: Operation) -> AsyncIterator[None]:
        """Run the block as a write, between `enter` and `leave`."""
        await self.enter(op)
        try:
            yield
        finally:
            self.leave()

    async def until_thawed(self) -> None:
        """Wait before a background write that follows without an `await`."""
        while self.is_frozen:
            await self._opened.wait()

    @contextlib.asynccontextmanager
    async def background_write(self) -> AsyncIterator[None]:
        """Run a step of background work that changes files. A new lock waits for its end."""
        await self.until_thawed()
        self._writing += 1
        try:
            yield
        finally:
            self.leave()

    def leave(self) -> None:
        """End a write."""
        self._writing -= 1
        if not self._writing and self._idle is not None:
            self.is_frozen = self.locks > 0  # before this writer can begin its next step
            self._idle.set()
            self._idle = None

    async def lock(self, timeout_ms: int) -> int:
        """Take the lock, wait for running writes, and return the lock count.

        Raises LockTimeout (24), without keeping the lock, if the writes do not finish in time.
        """
        if not self.locks:
            self._opened = asyncio.Event()
        self.locks += 1
        self.locked += 1
        try:
            async with asyncio.timeout(timeout_ms / 1000):
                while self._writing:
                    self._idle = self._idle or asyncio.Event()
                    await self._idle.wait()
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
        self.is_frozen = True
        return self.locks

    def unlock(self) -> int:
        """Release one lock and return the remaining count. Raises IllegalOperation (20) at zero."""
        if not self.locks:
            raise MongoError(Code.ILLEGAL_OPERATION, "fsyncUnlock called when not locked")
        self.locks -= 1
        if not self.locks:
            self.is_frozen = False
            self._opened.set()
        return self.locks
