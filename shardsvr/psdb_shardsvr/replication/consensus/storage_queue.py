"""The queue that runs the Raft core's log operations in order.

An append is buffered and runs inline. Truncation and snapshot installation wait for the disk and
delay later operations. In the meantime, durability is not reported to the core and no entry is
applied.
"""

from __future__ import annotations

import asyncio
from collections import deque
from typing import Protocol

from psdb_raft.messages import InstallSnapshot
from psdb_raft.values import Install, StorageOrder, Store, Truncate
from psdb_store.engine import Engine


class StorageDriver(Protocol):
    """The part of `Driver` that storing entries depends on."""

    engine: Engine
    is_closed: bool

    async def install(self, message: InstallSnapshot) -> bool: ...

    def orders_done(self) -> None: ...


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
        self._orders: deque[StorageOrder] = deque()

    @property
    def is_busy(self) -> bool:
        """Whether an operation is waiting for the disk."""
        return self.working is not None

    def put(self, order: StorageOrder) -> None:
        """Run an operation now, or queue it behind the pending ones."""
        if self.working is None and not self._orders and type(order) is Store:
            self._store(order)
            return
        self._orders.append(order)
        if self.working is None:
            self.working = asyncio.get_running_loop().create_task(self._work())

    async def _work(self) -> None:
        driver = self._driver
        try:
            while self._orders and not driver.is_closed:
                order = self._orders.popleft()
                if type(order) is Store:
                    self._store(order)
                elif type(order) is Truncate:
                    await driver.engine.raft_log.truncate_to(order.to_index)
                    self.generation = order.generation
                elif type(order) is Install and await driver.install(order.message):
                    self.generation = order.generation
        finally:
            self.working = None
        driver.orders_done()

    def _store(self, order: Store) -> None:
        lines = order.message.payload or []
        self._driver.engine.raft_log.receive(lines[order.skip :])

    def cancel(self) -> None:
        """Cancel the pending operations."""
        if self.working is not None and self.working is not asyncio.current_task():
            self.working.cancel()

    async def settled(self) -> None:
        """Wait until the queue is empty or the driver is closed."""
        while (working := self.working) is not None:
            try:
                await asyncio.shield(working)
            except asyncio.CancelledError:
                if not working.cancelled():
                    raise  # the caller itself was canceled
                return
