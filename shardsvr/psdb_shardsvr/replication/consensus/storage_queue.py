"""The queue that runs the Raft core's log operations in order.

An append is buffered and runs inline. Truncation, snapshot installation and the verification of a
long entry wait for a thread and delay later operations. In the meantime, durability is not reported
to the core and no entry is applied.
"""

from __future__ import annotations

import asyncio
from collections import deque
from typing import Protocol

from psdb_raft.messages import InstallSnapshot
from psdb_raft.values import Install, StorageOperation, Store, Truncate
from psdb_store.engine import Engine
from psdb_store.log.lines import LONG_LINE_BYTES
from psdb_world.background import BackgroundTasks
from psdb_world.futures import shield


class StorageDriver(Protocol):
    """The part of `Driver` that storing entries depends on."""

    engine: Engine
    tasks: BackgroundTasks
    is_closed: bool

    async def install(self, message: InstallSnapshot) -> bool: ...

    def on_storage_idle(self) -> None: ...


class StorageQueue:
    """The pending log operations.

    Attributes:
        generation: The core's log generation, which increases when the log's tail is replaced.
        working: The task that drains the queue, or None if the queue is idle.
    """

    def __init__(self, driver: StorageDriver) -> None:
        self.generation = 0
        self.working: asyncio.Task[None] | None = None
        self._driver = driver
        self._operations: deque[StorageOperation] = deque()

    @property
    def is_busy(self) -> bool:
        """Whether an operation is waiting for the disk."""
        return self.working is not None

    def put(self, operation: StorageOperation) -> None:
        """Run an operation now, or queue it behind the pending ones."""
        if self.working is None and not self._operations and type(operation) is Store:
            if max(map(len, operation.message.payload or ()), default=0) <= LONG_LINE_BYTES:
                self._store(operation)
                return
        self._operations.append(operation)
        if self.working is None:
            self.working = self._driver.tasks.keep(self._work())

    async def _work(self) -> None:
        driver = self._driver
        try:
            while self._operations and not driver.is_closed:
                operation = self._operations.popleft()
                if type(operation) is Store:
                    await self._store_long(operation)
                elif type(operation) is Truncate:
                    await driver.engine.raft_log.truncate_to(operation.to_index)
                    self.generation = operation.generation
                elif type(operation) is Install and await driver.install(operation.message):
                    self.generation = operation.generation
        finally:
            self.working = None
        driver.on_storage_idle()

    def _store(self, operation: Store) -> None:
        lines = operation.message.payload or []
        self._driver.engine.raft_log.receive(lines[operation.skip :])

    async def _store_long(self, operation: Store) -> None:
        engine = self._driver.engine
        for line in (operation.message.payload or [])[operation.skip :]:
            if len(line) > LONG_LINE_BYTES:
                await engine.journal.verify(line)
            engine.raft_log.receive([line])

    def cancel(self) -> None:
        """Cancel the pending operations."""
        if self.working is not None and self.working is not asyncio.current_task():
            self.working.cancel()

    async def settled(self) -> None:
        """Wait until the queue is empty or the driver is closed."""
        while (working := self.working) is not None:
            try:
                await shield(working)
            except asyncio.CancelledError:
                if not working.cancelled():
                    raise  # the caller itself was canceled
                return
