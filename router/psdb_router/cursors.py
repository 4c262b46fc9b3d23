"""Which shard a cursor lives on.

Cursor ids are the shards' own (63 random bits), passed through to the client untouched; the
router only remembers where each one came from. A cursor lives as long as its session, which the
shard ends when it hears nothing of it: so the router tells the shards which sessions are in use
(`psdb_router.session_refresh`).
"""

from __future__ import annotations

from collections.abc import Container
from typing import NamedTuple

from bson.int64 import Int64

from psdb_base.limits import CURSOR_IDLE_SECONDS_MAX
from psdb_base.session_id import SessionId
from psdb_base.values import Document
from psdb_router.servers.shards import Shard
from psdb_server.dispatch.replies import read_cursor
from psdb_server.sessions.cursors import Cursors
from psdb_wire.frames import BODY_AT
from psdb_world.ports import Clock


class _Owner(NamedTuple):
    channel: Shard
    lsid: SessionId | None
    used: float


class CursorOwners:
    """Open cursors' channels, by cursor id.

    Attributes:
        total: how many cursors there ever were
    """

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._owners: dict[int, _Owner] = {}
        self._streams: dict[int, dict[str, str]] = {}
        self.total = 0

    def __len__(self) -> int:
        return len(self._owners)

    def remember(self, cursor_id: int, channel: Shard, lsid: SessionId | None) -> None:
        """Note a cursor that is open."""
        self.total += cursor_id not in self._owners
        self._owners[cursor_id] = _Owner(channel, lsid, self._clock.monotonic())

    def mark_change_stream(self, reply: bytes | None, returned: dict[str, str]) -> None:
        """Note that the cursor which a reply opened is a change stream of the only shard."""
        cursor = None if reply is None else read_cursor(reply[BODY_AT:])
        if cursor is not None and cursor[0]:
            self._streams[cursor[0]] = returned

    def returned_before(self, cursor_id: int) -> dict[str, str]:
        """Return `RoutingTable.returned` as it was when a change stream was opened."""
        return self._streams.get(cursor_id, {})

    def is_change_stream(self, cursor_id: int) -> bool:
        """Tell whether a cursor has to end when there is another shard."""
        return cursor_id in self._streams

    def owner(self, cursor_id: int) -> Shard | None:
        """Return where a cursor lives, None for an unknown one."""
        owner = self._owners.get(cursor_id)
        return None if owner is None else owner.channel

    def session_of(self, cursor_id: int) -> SessionId | None:
        """Return the session that a cursor is of."""
        owner = self._owners.get(cursor_id)
        return None if owner is None else owner.lsid

    def forget(self, cursor_id: int) -> None:
        """Note that a cursor is closed."""
        self._owners.pop(cursor_id, None)
        self._streams.pop(cursor_id, None)

    def sessions(self) -> set[SessionId]:
        """Return the sessions that have cursors."""
        return {owner.lsid for owner in self._owners.values() if owner.lsid is not None}

    def expire(self, sessions: Container[SessionId]) -> None:
        """Forget cursors that the shards must have closed: with their session, or for idleness.

        Args:
            sessions: Those that live.

        """
        horizon = self._clock.monotonic() - 2 * CURSOR_IDLE_SECONDS_MAX
        for cursor_id, owner in list(self._owners.items()):
            if owner.used < horizon and (owner.lsid is None or owner.lsid not in sessions):
                self.forget(cursor_id)


class CursorDirectory:
    """Operations on any cursor of a router, whether it is merged here or lives on one shard."""

    def __init__(self, merged: Cursors, owners: CursorOwners) -> None:
        self._merged = merged
        self._owners = owners

    def is_open(self, cursor_id: int) -> bool:
        return cursor_id in self._merged.open or self._owners.owner(cursor_id) is not None

    def sessions(self) -> set[SessionId | None]:
        """Return the sessions that have an open cursor."""
        return {cursor.lsid for cursor in self._merged.open.values()} | self._owners.sessions()

    def open_counts(self) -> Document:
        """Return the `metrics.cursor.open` section of `serverStatus`."""
        merged, single = len(self._merged.open), len(self._owners)
        return {
            "multiTarget": Int64(merged),
            "singleTarget": Int64(single),
            "total": Int64(merged + single),
        }

    async def close(self, cursor_id: int, db: str, collection: str) -> None:
        await self._merged.kill(cursor_id)
        owner = self._owners.owner(cursor_id)
        if owner is not None:
            self._owners.forget(cursor_id)
            await owner.command(db, {"killCursors": collection, "cursors": [Int64(cursor_id)]})
