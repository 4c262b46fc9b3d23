"""A change of an unsharded collection is not lost when its database moves at the same time."""

from __future__ import annotations

import asyncio

import pytest

from sim.operations.scripted import DB, A, B, scripted

pytestmark = pytest.mark.workload


@scripted
async def test_a_rename_at_any_moment_of_the_move(cluster):
    await cluster.data(insert="c0", documents=[{}])
    cluster.fabric.conditions.delay_seconds = 0.01
    client = cluster.router_client().inner
    for step in range(24):
        old, new, to = f"c{step}", f"c{step + 1}", (B, A)[step % 2]
        moving = asyncio.ensure_future(cluster.admin(movePrimary=DB, to=to))
        await asyncio.sleep(step**2 / 1000)
        reply = await cluster.reply(
            "admin", client, renameCollection=f"{DB}.{old}", to=f"{DB}.{new}"
        )
        assert reply["ok"], reply
        await moving
        for shard in (A, B):
            found = cluster.primary(shard).member.engine.collections(DB)
            assert [(c.name, c.count) for c in found] == ([(new, 1)] if shard == to else [])
