"""Searches on every member equal a naive search, under writes, restarts and failovers."""

from __future__ import annotations

import asyncio
import random
from typing import Any

import pytest

from psdb_store.options import StoreOptions
from sim.replicas import SimReplicas
from sim.workloads.search_history import History, create, run_on
from support import search_kit as kit
from support.search_kit import nearest
from support.slices import seeds
from support.thresholds import draw_thresholds, shrunk


@pytest.mark.long
@pytest.mark.parametrize("seed", seeds("PSDB_SIM_SEEDS", 1, 8))
def test_every_member_agrees_with_a_naive_search(seed: int) -> None:
    async def script(replicas: SimReplicas) -> None:
        history = History(replicas, seed)
        await create(replicas, kit.ALL_INDEXES)
        faults = [history.restart, history.cut_all_power, history.resync, history.roll_back]
        for fault in history.rng.sample(faults, len(faults)):
            await history.write()
            await history.check(replicas.primary())
            await fault()
            await history.write()
            await replicas.settled()
            for node in replicas.nodes:
                await history.check(node)

    rng, replicas = random.Random(seed), SimReplicas(3, seed)
    for node in replicas.nodes:
        node.store_options = StoreOptions(cache_bytes=rng.choice([0, 20_000, 10**8]))
    with shrunk(
        {name: value for name, value in draw_thresholds(rng).items() if ".search." in name}
    ):
        replicas.run(script)


def test_the_visibility_delay_applies_to_each_write() -> None:
    async def script(replicas: SimReplicas) -> None:
        client, node = replicas.client, replicas.primary()

        async def delay(ms: int) -> None:
            await client.sure("admin", {"setParameter": 1, "searchVisibilityDelayMillis": ms})

        async def put(value: Any) -> None:
            update = {"q": {"_id": 1}, "u": {"v": [1, 0, 0, 0], "f": value}, "upsert": True}
            await client.write("db", {"update": "c", "updates": [update]})

        async def indexed() -> list[int]:
            stages = {n: nearest([1, 0, 0, 0], filter={"f": n}) for n in (1, 2, 3)}
            return [n for n, stage in stages.items() if await run_on(replicas, node, stage)]

        await put(1)
        await delay(10_000)
        await create(replicas, [kit.vector_index()])
        (row,) = await run_on(replicas, node, {"$listSearchIndexes": {}})
        assert (row["status"], row["queryable"], await indexed()) == ("PENDING", False, [])
        await asyncio.sleep(10)
        await put(2)
        await asyncio.sleep(6)
        await put(3)
        assert await indexed() == [1]
        await asyncio.sleep(6)
        assert await indexed() == [2]
        await delay(0)
        assert await indexed() == [3]

    SimReplicas(1).run(script)
