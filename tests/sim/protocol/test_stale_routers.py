"""A router's cache only chooses where to ask."""

from __future__ import annotations

import pytest

from sim.operations.scripted import DB, NS, A, B, scripted
from sim.protocol.steps import client_of, held, numbered, on_two_shards, stored


async def stale_client(cluster):
    client = client_of(cluster, second_router=True)
    await client.command(DB, {"find": "c"})
    return client


@scripted
async def test_a_drop_of_a_collection_that_is_no_longer_sharded(cluster):
    await on_two_shards(cluster)
    stale = await stale_client(cluster)
    await cluster.data(drop="c")
    await cluster.data(insert="c", documents=numbered(range(6)))
    await stale.command(DB, {"drop": "c"})
    assert await stored(cluster) == []


UPSERT = {"q": {"j": 5}, "u": {"$set": {"n": 1}}, "multi": True, "upsert": True}
UNIQUE = {"key": {"j": 1, "n": 1}, "name": "unique", "unique": True}
REFUSED_BY_THE_OLD_KEY = {
    "upsert": ({"update": "c", "updates": [UPSERT]}, {"n": 1}),
    "array": ({"insert": "c", "documents": [{"k": [1], "j": 1}, {"k": 1, "j": 2}]}, {"n": 2}),
    "index": ({"createIndexes": "c", "indexes": [UNIQUE]}, {"ok": 1}),
}


@pytest.mark.sweep
@pytest.mark.parametrize("case", REFUSED_BY_THE_OLD_KEY)
@scripted
async def test_a_refusal_is_confirmed(cluster, case):
    await on_two_shards(cluster, numbered([1], j=0))
    stale, (command, expected) = await stale_client(cluster), REFUSED_BY_THE_OLD_KEY[case]
    await cluster.admin(reshardCollection=NS, key={"j": 1}, numInitialChunks=1)
    reply = await stale.command(DB, command)
    assert reply.items() >= expected.items()
    assert "writeErrors" not in reply


@scripted
async def test_a_reply_from_a_shard_that_checks_no_version_is_confirmed(cluster):
    await cluster.data(insert="c", documents=numbered(range(6)))
    stale = await stale_client(cluster)
    await cluster.admin(movePrimary=DB, to=B)
    assert (await stale.command(DB, {"dataSize": NS}))["numObjects"] == 6


@scripted
async def test_a_drop_checks_its_uuid_atomically(cluster):
    await cluster.shard(numbered([1], j=0))
    drop = cluster.reply(DB, client_of(cluster), drop="c", collectionUUID=cluster.part(A).uuid)
    async with held(cluster, cluster.primary(), "_configsvrDropCollection", drop) as task:
        await cluster.admin(reshardCollection=NS, key={"j": 1}, numInitialChunks=1)
    assert task.result().get("codeName") == "CollectionUUIDMismatch"
    assert await stored(cluster) == numbered([1], j=0)
