"""The smallest complete deployment: PyMongo and Motor on two replicated shards, in a failover."""

import asyncio

import pytest
from motor.motor_asyncio import AsyncIOMotorClient

from psdb.testing import ShardedCluster


@pytest.mark.long
def test_both_drivers_survive_the_loss_of_a_shards_primary():
    async def insert_with_motor(uri):
        client = AsyncIOMotorClient(uri)
        await client.shop.orders.insert_many({"_id": n} for n in range(20, 40))
        assert await client.shop.orders.count_documents({}) == 40
        client.close()

    with ShardedCluster(shards=2, replicas=3) as cluster:
        client = cluster.client()
        client.admin.command("shardCollection", "shop.orders", key={"_id": "hashed"})
        client.shop.orders.insert_many({"_id": n} for n in range(20))
        killed = cluster.kill_primary("shard0").member
        asyncio.run(insert_with_motor(cluster.uri))
        assert cluster.wait_for_primary("shard0") != killed
        assert sorted(client.shop.orders.distinct("_id")) == list(range(40))
        shards = client.shop.command("collStats", "orders")["shards"]
        assert [row["count"] > 0 for row in shards.values()] == [True, True]
