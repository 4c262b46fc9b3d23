"""Priority requests still get through when a router's connection pool for a shard is exhausted."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable

import pytest
from msgspec.structs import replace

from psdb_server.node import Node
from psdb_world.ports import World
from sim.cluster import SimCluster
from sim.script import play

pytestmark = pytest.mark.long

CONNECTIONS_MAX = 10
CLIENTS = 3 * CONNECTIONS_MAX


def _few_connections(script: Callable[[SimCluster], Awaitable[None]]) -> None:
    async def limited(cluster: SimCluster) -> None:
        make: Callable[[World], Node] = cluster.router.make
        await cluster.router.stop()
        cluster.router.make = lambda world: make(replace(world, connections_max=CONNECTIONS_MAX))
        await cluster.router.start()
        await script(cluster)

    play(limited)


def test_fsync_unlock_gets_through_a_pool_full_of_writes() -> None:
    async def script(cluster: SimCluster) -> None:
        client = cluster.client()
        await client.command("db", {"insert": "c", "documents": [{"_id": -1}]})
        await client.command("admin", {"fsync": 1, "lock": True})
        writers = [cluster.client(f"writer{number}", seed=number) for number in range(CLIENTS)]
        writes = [
            asyncio.create_task(writer.command("db", {"insert": "c", "documents": [{"_id": n}]}))
            for n, writer in enumerate(writers)
        ]
        await asyncio.sleep(5)
        assert not any(write.done() for write in writes)
        async with asyncio.timeout(1):
            await client.command("admin", {"fsyncUnlock": 1})
            await asyncio.gather(*writes)
        assert (await client.command("db", {"count": "c"}))["n"] == CLIENTS + 1

    _few_connections(script)


def test_long_polling_cursors_do_not_block_other_requests() -> None:
    async def script(cluster: SimCluster) -> None:
        client = cluster.client()
        await client.command("db", {"create": "log", "capped": True, "size": 4096})
        await client.command("db", {"insert": "log", "documents": [{"_id": 0}]})

        async def tail(number: int) -> None:
            tailer = cluster.client(f"tailer{number}", seed=number, seconds=600)
            find = {"find": "log", "tailable": True, "awaitData": True}
            cursor = (await tailer.command("db", find))["cursor"]
            while not any(row["_id"] for row in cursor.get("nextBatch", ())):
                more = {"getMore": cursor["id"], "collection": "log", "maxTimeMS": 20_000}
                cursor = (await tailer.command("db", more))["cursor"]

        tails = [asyncio.create_task(tail(number)) for number in range(CLIENTS)]
        await asyncio.sleep(5)
        async with asyncio.timeout(1):
            await client.command("db", {"insert": "c", "documents": [{"_id": 1}]})
            await client.command("db", {"insert": "log", "documents": [{"_id": 1}]})
        async with asyncio.timeout(5):  # each of them is eventually served
            await asyncio.gather(*tails)

    _few_connections(script)
