"""A random variable has one value for the targeting and all phases of a routed command."""

from __future__ import annotations

import asyncio

from sim.operations.scripted import B, scripted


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


@scripted
async def test_the_deadline_of_a_request_with_variables_ends_with_it(cluster):
    await cluster.data(insert="plain", documents=[{"_id": 1}])
    await cluster.data(find="plain", let={"x": 1}, maxTimeMS=1000)
    await asyncio.sleep(2)  # simulated time
    large = {"_id": {"$in": [1, *(f"{i:9000}" for i in range(300))]}}
    assert (await cluster.data(count="plain", query=large))["n"] == 1
