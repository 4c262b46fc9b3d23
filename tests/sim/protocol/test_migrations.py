"""A migration's catch-up under concurrent writes."""

from __future__ import annotations

from sim.operations.scripted import DB, A, B, scripted
from sim.protocol.steps import client_of, drained, held, numbered, on_two_shards


@scripted
async def test_an_incoming_range_leaves_the_orphans_that_a_cursor_needs(cluster):
    await on_two_shards(cluster, numbered(range(-3000, 110)))
    client = client_of(cluster)
    reply = await client.command(DB, {"find": "c", "filter": {"k": {"$lt": 99}}, "batchSize": 2})
    await cluster.move(0, B)
    async with held(cluster, cluster.primary(A), "_shardsvrReceiveBatch", cluster.move(100, A)):
        update = {"q": {"k": {"$gt": 50}}, "u": {"$set": {"n": 1}}, "multi": True}
        await client.command(DB, {"update": "c", "updates": [update]})
    assert [row["k"] for row in await drained(client, reply)] == list(range(-3000, 99))
