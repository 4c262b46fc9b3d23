"""A random variable has one value for the targeting and all phases of a routed command."""

from __future__ import annotations

import pytest

from sim.operations.scripted import B, scripted


@pytest.mark.slow
@scripted
async def test_a_random_shard_key_always_finds_its_document(cluster):
    await cluster.shard([{"k": 0}, {"k": 1}], [1])
    await cluster.move(1, B)
    let, query = {"k": {"$round": {"$rand": {}}}}, {"$expr": {"$eq": ["$k", "$$k"]}}
    for _ in range(12):
        reply = await cluster.data(find="c", filter=query, let=let)
        assert len(reply["cursor"]["firstBatch"]) == 1
        change = {"$inc": {"n": 1}}
        assert (await cluster.data(findAndModify="c", query=query, update=change, let=let))["value"]
