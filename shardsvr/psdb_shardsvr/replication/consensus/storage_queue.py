"""The core's orders to the log, carried out one after the other.

Appending takes no time and is done in place. What waits for the disk (cutting the log, installing a
snapshot) makes later orders wait; until then the core hears nothing of what is durable, and nothing
is applied.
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
    """Orders that are not carried out yet.

    Attributes:
        generation: Of the log, by the core's count; it goes up when the log's end is replaced.
        working: Carries out what waits for the disk; None while there is nothing of it.

    """

    def __init__(self, driver: StorageDriver) -> None:
        self.generation = 0
        self.working: asyncio.Task[None] | None = None
        self._driver = driver
        self._orders: deque[StorageOrder] = deque()

    @property
    def is_busy(self) -> bool:
        """Whether an order waits for the disk."""
        return self.working is not None

    def put(self, order: StorageOrder) -> None:
        """Carry out an order, now or behind those that wait."""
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
        """Give up what waits for the disk."""
        if self.working is not None and self.working is not asyncio.current_task():
            self.working.cancel()

    async def settled(self) -> None:
        """Return when no order is left, or the driver is closed."""
        while (working := self.working) is not None:
            try:
                await asyncio.shield(working)
            except asyncio.CancelledError:
                if not working.cancelled():
                    raise  # it is the caller that is cancelled
                return
