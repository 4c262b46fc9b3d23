"""The router's heartbeat, which keeps its document in `config.mongos` current.

Each heartbeat also saves the sampled queries, and its reply lists the collections to sample. It
then reloads the list of shards, which is how an idle router learns of a removal.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import Final

from bson.datetime_ms import DatetimeMS
from bson.int64 import Int64

from psdb_base.errors import MongoError
from psdb_base.mongodb_versions import Version
from psdb_router.catalog.routing_table import RoutingTable
from psdb_router.query_sampler import QuerySampler
from psdb_world.ports import World

PING_SECONDS: Final = 10.0
PORT_POLL_SECONDS: Final = 0.05


class Heartbeat:
    """Reports a router to the config server; `host` returns the router's current address."""

    def __init__(
        self,
        world: World,
        routing: RoutingTable,
        sampler: QuerySampler,
        host: Callable[[], str],
        version: Version,
    ) -> None:
        self._version = version
        self._clock = world.clock
        self._log = world.log.bind(component="SHARDING")
        self._routing = routing
        self._sampler = sampler
        self._host = host
        self._started_ms = world.clock.now_ms()
        self._started = world.clock.monotonic()

    async def run(self) -> None:
        """Send heartbeats until canceled."""
        # With `--port 0` the address is known only once the server listens.
        while self._host().endswith(":0"):  # noqa: ASYNC110
            await asyncio.sleep(PORT_POLL_SECONDS)
        while True:
            try:
                await self.send()
            except MongoError as error:
                self._log.warning(22873, "Cannot report to the config server", error=str(error))
            await asyncio.sleep(PING_SECONDS)

    async def send(self) -> None:
        await self._routing.config.settle()
        if not self._routing.config.has_lost_primary():
            await self._report()
        await self._routing.refresh_shards()
        for channel in self._routing.channels():
            channel.follow()  # so that a shard is known to be down before a request could choose it

    async def _report(self) -> None:
        await self._sampler.save()
        reply = await self._routing.config.from_primary(
            "admin",
            {
                "_configsvrReportRouter": 1,
                "id": self._host(),
                "created": DatetimeMS(self._started_ms),
                "mongoVersion": self._version.release,
                "ping": DatetimeMS(self._clock.now_ms()),
                "up": Int64(self._clock.monotonic() - self._started),
            },
        )
        self._sampler.analyzers = {row["_id"]: row for row in reply.get("analyzers", ())}
