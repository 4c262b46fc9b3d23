"""Causal reads after a cluster time whose signature this router cannot verify.

That happens while the servers' keys differ; see `psdb_server.auth.time_proofs`. A genuine time has
come from a shard or from the config servers, and any reply of theirs advances the router's clock.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable
from contextlib import suppress
from typing import Final

from psdb_base.errors import MongoError
from psdb_router.catalog.routing_table import RoutingTable
from psdb_server.dispatch.command import Request
from psdb_server.peers.shards import Shard
from psdb_world.background import BackgroundTasks
from psdb_world.hybrid_clock import HybridClock

_WAIT_SECONDS_MAX: Final = 10.0
_READ_TIMES: Final = frozenset({"afterClusterTime", "atClusterTime"})


class ClusterTimeFetcher:
    """Advances the router's clock from its peers. A forged time stays ahead, and is rejected."""

    def __init__(self, routing: RoutingTable, clock: HybridClock, tasks: BackgroundTasks) -> None:
        self._routing = routing
        self._clock = clock
        self._tasks = tasks

    def admit(self, request: Request) -> Awaitable[None] | None:
        """Delay a user's read if it depends on a `$clusterTime` that was not adopted."""
        generic = request.generic
        if generic.cluster_time <= self._clock.number or request.connection.account is None:
            return None
        if _READ_TIMES.isdisjoint(generic.read_concern or ()):
            return None
        return self._fetch(generic.cluster_time)

    async def _fetch(self, time: int) -> None:
        """Ping all shards, but wait only for as many replies as it takes to reach `time`."""
        shards = await self._routing.shards()  # this asks the config servers
        replies = asyncio.Semaphore(0)
        for _, shard in shards:
            self._tasks.keep(_ping(shard)).add_done_callback(lambda _: replies.release())
        for _ in shards:
            if self._clock.number < time:
                await replies.acquire()


async def _ping(shard: Shard) -> None:
    with suppress(MongoError, TimeoutError):
        async with asyncio.timeout(_WAIT_SECONDS_MAX):
            await shard.command("admin", {"ping": 1})
