"""Makes the shards keep old document versions while `snapshot` transactions are in use.

A shard keeps them only after a snapshot read. A transaction can reach a shard long after the router
has chosen its time, so every shard must have served such a read by then.
"""

from __future__ import annotations

import asyncio
from contextlib import suppress
from typing import Final

from psdb_base.errors import MongoError
from psdb_router.any_shard import is_down
from psdb_router.catalog.routing_table import RoutingTable
from psdb_server.peers.shards import Shard
from psdb_world.hybrid_clock import HybridClock
from psdb_world.ports import Clock

_RENEW_SECONDS: Final = 60.0
"""Well below the default `minSnapshotHistoryWindowInSeconds`, after which a shard stops again."""
_WAIT_SECONDS_MAX: Final = 0.5
"""Limits the delay that an unreachable shard causes for a transaction that may not even use it."""
_SNAPSHOT_READ: Final = {
    "find": "system.version",
    "limit": 1,
    "singleBatch": True,
    "readConcern": {"level": "snapshot"},
}


class ShardHistory:
    """Sends a snapshot read to every shard from time to time."""

    def __init__(self, routing: RoutingTable, clock: Clock, cluster_clock: HybridClock) -> None:
        self._routing = routing
        self._clock = clock
        self._cluster_clock = cluster_clock
        self._enabled_at: float | None = None

    async def enable(self) -> bool:
        """Read from every shard, unless that was done recently. Return whether it was necessary."""
        now = self._clock.monotonic()
        if self._enabled_at is not None and now - self._enabled_at < _RENEW_SECONDS:
            return False
        # A shard that misses the read can only fail a transaction with a transient error.
        with suppress(MongoError, TimeoutError):
            async with asyncio.timeout(_WAIT_SECONDS_MAX):
                shards = await self._routing.shards()
                reads = (self._read(channel) for _name, channel in shards if not is_down(channel))
                await asyncio.gather(*reads, return_exceptions=True)
        self._enabled_at = now
        return True

    async def _read(self, shard: Shard) -> None:
        reply = await shard.command("admin", _SNAPSHOT_READ)
        self._cluster_clock.observe(reply["cursor"]["atClusterTime"])  # its history begins here
