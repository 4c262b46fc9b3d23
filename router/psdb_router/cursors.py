"""The cursor registry: records which shard holds each single-shard cursor.

Cursor ids are the shards' own (63 random bits) and reach the client unchanged. A cursor lives as
long as its session, which `psdb_router.session_refresh` keeps alive on the shards.
"""

from __future__ import annotations

from collections.abc import Container
from typing import NamedTuple

from bson.int64 import Int64

from psdb_base.documents.values import Document
from psdb_base.identifiers.session_id import SessionId
from psdb_base.limits import CURSOR_IDLE_SECONDS_MAX
from psdb_router.housekeeping import Housekeeping
from psdb_server.dispatch.command import Request
from psdb_server.dispatch.replies import cursor_id_of
from psdb_server.peers.shards import Shard
from psdb_server.sessions.cursors import Cursors
from psdb_world.ports import Clock


class _Owner(NamedTuple):
    channel: Shard
    lsid: SessionId | None
    used: float


class CursorOwners:
    """Maps the id of each open single-shard cursor to its shard.

    Attributes:
        seconds_left: What remains of the `maxTimeMS` of each cursor that has one.
        total: The number of cursors ever registered.
    """

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._owners: dict[int, _Owner] = {}
        self._streams: dict[int, tuple[object, dict[str, str]]] = {}
        self.seconds_left: dict[int, float] = {}
        self.total = 0

    def __len__(self) -> int:
        return len(self._owners)

    def remember(self, cursor_id: int, channel: Shard, lsid: SessionId | None) -> None:
        """Register an open cursor, or update the time of its last use."""
        self.total += cursor_id not in self._owners
        self._owners[cursor_id] = _Owner(channel, lsid, self._clock.monotonic())

    def limit(self, reply: bytes, request: Request) -> None:
        """Leave the rest of a request's time limit to the cursor that its reply keeps open."""
        cursor, left = cursor_id_of(reply), request.op.remaining_seconds()
        if cursor is None or cursor not in self._owners or left is None:
            return
        if not request.body.get("awaitData") and not self.is_change_stream(cursor):
            self.seconds_left[cursor] = left

    def mark_change_stream(
        self, reply: bytes | None, topology: object, latest_moves: dict[str, str]
    ) -> None:
        """Mark the cursor that a reply opens as a change stream on the cluster's only shard."""
        cursor = None if reply is None else cursor_id_of(reply)
        if cursor:
            self._streams[cursor] = topology, latest_moves

    def opened_under(self, cursor_id: int) -> tuple[object, dict[str, str]]:
        """Return `RoutingTable.topology` and `latest_moves` as of a change stream's opening."""
        return self._streams[cursor_id]

    def is_change_stream(self, cursor_id: int) -> bool:
        """Return whether a cursor is a change stream, which must end if the shards change."""
        return cursor_id in self._streams

    def owner(self, cursor_id: int) -> Shard | None:
        """Return the channel to a cursor's shard, or None for an unknown cursor."""
        owner = self._owners.get(cursor_id)
        return None if owner is None else owner.channel

    def by_shard(self) -> dict[Shard, list[Int64]]:
        """Return the ids of the open cursors of each shard that has any."""
        ids: dict[Shard, list[Int64]] = {}
        for cursor_id, owner in self._owners.items():
            ids.setdefault(owner.channel, []).append(Int64(cursor_id))
        return ids

    def session_of(self, cursor_id: int) -> SessionId | None:
        owner = self._owners.get(cursor_id)
        return None if owner is None else owner.lsid

    def forget(self, cursor_id: int) -> None:
        self._owners.pop(cursor_id, None)
        self._streams.pop(cursor_id, None)
        self.seconds_left.pop(cursor_id, None)

    def sessions(self) -> set[SessionId]:
        """Return the sessions that have an open cursor."""
        return {owner.lsid for owner in self._owners.values() if owner.lsid is not None}

    def expire(self, sessions: Container[SessionId]) -> None:
        """Drop the idle cursors that the shards must have closed; `sessions` are still alive."""
        horizon = self._clock.monotonic() - 2 * CURSOR_IDLE_SECONDS_MAX
        for cursor_id, owner in list(self._owners.items()):
            if owner.used < horizon and (owner.lsid is None or owner.lsid not in sessions):
                self.forget(cursor_id)


class CursorDirectory:
    """Operations on any cursor of a router, whether it is merged here or lives on one shard."""

    def __init__(self, merged: Cursors, owners: CursorOwners, housekeeping: Housekeeping) -> None:
        self._housekeeping = housekeeping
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
        if cursor_id in self._merged.open:
            await self._housekeeping.release(self._merged.kill(cursor_id))
        owner = self._owners.owner(cursor_id)
        if owner is not None:
            self._owners.forget(cursor_id)
            command = {"killCursors": collection, "cursors": [Int64(cursor_id)]}
            await self._housekeeping.send(owner, db, command)
