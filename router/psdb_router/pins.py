"""What clients of a shared port have open, which ends with their connection.

Such a driver keeps a cursor or a transaction on the connection that began it, since the next one
may lead to another router. So it cannot end them once that is gone (drivers' "Load Balancers").
"""

from __future__ import annotations

import asyncio
from contextlib import suppress
from typing import TYPE_CHECKING

from psdb_base.errors import MongoError
from psdb_server.dispatch.replies import read_cursor
from psdb_wire.connection import Connection
from psdb_wire.frames import BODY_AT

if TYPE_CHECKING:
    from psdb_router.server import Router
    from psdb_router.transactions.sessions import RoutedTransaction


class Pins:
    """The cursors, and the latest transaction, of one connection."""

    def __init__(self, router: Router) -> None:
        self.transaction: RoutedTransaction | None = None
        self._router = router
        self._cursors: dict[int, str] = {}

    @classmethod
    def of(cls, router: Router, connection: Connection) -> Pins:
        """Return those of a connection."""
        pins: Pins | None = connection.state.get("pins")
        if pins is None:
            pins = connection.state["pins"] = cls(router)
            connection.on_lost = pins.release
        return pins

    def note(self, reply: bytes) -> None:
        """Keep the cursor that a reply opens, and forget those that have ended."""
        cursor = read_cursor(reply[BODY_AT:])
        if cursor is not None and cursor[0] and cursor[0] not in self._cursors:
            self._cursors = dict([*self._still_open(), cursor])

    def _still_open(self) -> list[tuple[int, str]]:
        router = self._router
        return [
            (cursor_id, ns)
            for cursor_id, ns in self._cursors.items()
            if cursor_id in router.cursors.open or router.owners.owner(cursor_id) is not None
        ]

    def release(self) -> None:
        """End them all."""
        task = asyncio.get_running_loop().create_task(self._end())
        self._router.releases.append(task)
        task.add_done_callback(self._router.releases.remove)

    async def _end(self) -> None:
        if self.transaction is not None:
            await self._router.transactions.abort(self.transaction)
        for cursor_id, ns in self._still_open():
            db, _, name = ns.partition(".")
            with suppress(MongoError):  # its shard ends it with its session
                await self._router.close_cursor(cursor_id, {"$db": db, "collection": name})
