"""A migration's catch-up under concurrent writes."""

from __future__ import annotations

from sim.operations.scripted import DB, A, B, scripted
from sim.protocol.steps import client_of, drained, held, numbered, on_two_shards, stored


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


@scripted
async def test_a_chunk_moves_while_its_unique_keys_are_reused(cluster):
    await cluster.shard(numbered(range(4)), unique=True)
    client = client_of(cluster)
    final = [{"_id": 0, "k": 1}, {"_id": 1, "k": 0}, {"_id": 3, "k": 3}, {"_id": 9, "k": 2}]
    async with held(cluster, cluster.primary(B), "_shardsvrReceiveBatch", cluster.move(0, B)):
        await client.command(DB, {"delete": "c", "deletes": [{"q": {}, "limit": 0}]})
        await client.command(DB, {"insert": "c", "documents": final})
    assert await stored(cluster) == final
    assert await cluster.owned() == {B: 4}


@scripted
async def test_a_real_duplicate_aborts_the_migration(cluster):
    documents = [{"_id": 0, "k": 1}, {"_id": 1, "k": 1}]
    await cluster.shard(documents)
    move = cluster.reply("admin", moveChunk="d.c", find={"k": 1}, to=B)
    async with held(
        cluster, recipient := cluster.primary(B), "_shardsvrReceiveBatch", move
    ) as task:
        index = {"key": {"k": 1, "n": 1}, "name": "only here", "unique": True}
        await cluster.direct(recipient).command(DB, {"createIndexes": "c", "indexes": [index]})
    assert task.result().get("code") == 11000
    assert await stored(cluster) == documents
