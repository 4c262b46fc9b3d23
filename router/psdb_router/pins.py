"""Cursors and transactions that are pinned to a load-balanced connection.

Behind a load balancer, a driver keeps a cursor or transaction on the connection that started it,
because another connection may reach another router. If that connection is lost, the driver cannot
release them, so the router does (see the drivers' "Load Balancers" specification).
"""

from __future__ import annotations

import asyncio
from contextlib import suppress
from functools import partial
from typing import Final

from msgspec import Struct, field

from psdb_base.encoding import bson_codec
from psdb_base.errors import MongoError
from psdb_router.cursors import CursorDirectory
from psdb_router.transactions.sessions import RoutedTransaction, RoutedTransactions
from psdb_server.dispatch.replies import cursor_id_of
from psdb_wire.connection import Connection
from psdb_wire.frames import BODY_AT
from psdb_world.background import BackgroundTasks

RELEASE_SECONDS: Final = 1.0


class _Pinned(Struct):
    """The open cursors (id to namespace) and the latest transaction of one connection."""

    cursors: dict[int, str] = field(default_factory=dict)
    transaction: RoutedTransaction | None = None


class Pins:
    """Tracks the resources of load-balanced connections and releases them on disconnect."""

    def __init__(
        self, cursors: CursorDirectory, transactions: RoutedTransactions, tasks: BackgroundTasks
    ) -> None:
        self._tasks = tasks
        self._cursors = cursors
        self._transactions = transactions
        self._releases: list[asyncio.Task[None]] = []

    def pin_cursor(self, connection: Connection, reply: bytes) -> None:
        """Pin the cursor that a reply opens, if any, and forget those that have closed."""
        pinned, cursor = self._pinned(connection), cursor_id_of(reply)
        if cursor and cursor not in pinned.cursors:
            ns = bson_codec.decode(reply[BODY_AT:])["cursor"]["ns"]
            pinned.cursors = dict([*self._still_open(pinned), (cursor, ns)])

    def pin_transaction(self, connection: Connection, transaction: RoutedTransaction) -> None:
        self._pinned(connection).transaction = transaction

    async def drain(self) -> None:
        """Wait briefly for the releases in progress."""
        with suppress(TimeoutError):
            async with asyncio.timeout(RELEASE_SECONDS):
                await asyncio.gather(*self._releases)

    def _pinned(self, connection: Connection) -> _Pinned:
        pinned: _Pinned | None = connection.state.get("pins")
        if pinned is None:
            pinned = connection.state["pins"] = _Pinned()
            connection.on_lost = partial(self._start_release, pinned)
        return pinned

    def _still_open(self, pinned: _Pinned) -> list[tuple[int, str]]:
        return [cursor for cursor in pinned.cursors.items() if self._cursors.is_open(cursor[0])]

    def _start_release(self, pinned: _Pinned) -> None:
        task = self._tasks.detach(self._release(pinned))
        self._releases.append(task)
        task.add_done_callback(self._releases.remove)

    async def _release(self, pinned: _Pinned) -> None:
        if pinned.transaction is not None:
            await self._transactions.abort(pinned.transaction)
        for cursor_id, ns in self._still_open(pinned):
            db, _, name = ns.partition(".")
            with suppress(MongoError):  # the shard closes the cursor when its session expires
                await self._cursors.close(cursor_id, db, name)
