"""Motor: create a client from the replica set's connection string."""

import asyncio

import pytest

from psdb.testing import ReplicaSet

motor = pytest.importorskip("motor.motor_asyncio")


def test_a_write_survives_a_step_down(psdb_replica_set: ReplicaSet) -> None:
    async def run() -> None:
        client = motor.AsyncIOMotorClient(psdb_replica_set.uri, heartbeatFrequencyMS=500)
        async with psdb_replica_set.step_down():
            await client.shop.orders.insert_one({"_id": 1})
        assert await client.shop.orders.find_one() == {"_id": 1}
        await client.drop_database("shop")
        client.close()

    asyncio.run(run())
