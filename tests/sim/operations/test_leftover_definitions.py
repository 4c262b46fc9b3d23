"""Only one config primary asks the shards for outdated indexes and options."""

from __future__ import annotations

import asyncio

import pytest

from sim.operations.scripted import DB, A, B, scripted
from sim.workloads.sharded import CONFIG


async def restart_config_primary(cluster):
    """Restart it, and wait for longer than its successor's search would take."""
    node = cluster.primary(CONFIG)
    await node.stop()
    await node.start()
    await asyncio.sleep(60)


@pytest.mark.long
@scripted
async def test_the_search_is_not_repeated_after_it_has_finished(cluster):
    await cluster.shard([{"k": 1}])
    for shard in (B, A):
        await cluster.move(1, shard)
    member, direct = cluster.primary(B).member, cluster.direct(cluster.primary(B))
    index = {"key": {"t": 1}, "name": "t", "expireAfterSeconds": 1}
    await direct.command(DB, {"createIndexes": "c", "indexes": [index]})
    await restart_config_primary(cluster)
    assert "t" not in member.engine.collection(DB, "c").indexes
    assert await cluster.config("repairs") == [{"_id": "leftoverDefinitions"}]
    asked = member.operations.counters.begun["_shardsvrDescribePart"]
    await restart_config_primary(cluster)
    assert member.operations.counters.begun["_shardsvrDescribePart"] == asked
