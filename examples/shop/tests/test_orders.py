"""Tests of the shop on a replica set whose members fail."""

from __future__ import annotations

import asyncio
from typing import Any

import pytest
from pymongo.database import Database

from psdb.testing import ReplicaSet
from shop import SoldOutError, place_order, place_order_async, placed_orders


@pytest.fixture
def shop(mongo_db: Database[Any]) -> Database[Any]:
    """Return a shop database with ten lamps in stock."""
    mongo_db.stock.insert_one({"_id": "lamp", "count": 10})
    mongo_db.create_collection("orders")
    return mongo_db


def test_an_order_is_atomic(shop: Database[Any]) -> None:
    place_order(shop.client, "lamp", 7, shop.name)
    with pytest.raises(SoldOutError):
        place_order(shop.client, "lamp", 7, shop.name)
    assert shop.stock.find_one() == {"_id": "lamp", "count": 3}
    assert shop.orders.count_documents({}) == 1


def test_an_order_survives_a_step_down(shop: Database[Any], psdb_faults: ReplicaSet) -> None:
    with psdb_faults.step_down():
        shop.orders.insert_one({"item": "lamp"})  # one retryable write
        place_order(shop.client, "lamp", 1, shop.name)
    assert shop.orders.count_documents({}) == 2


def test_the_order_stream_survives_a_failover(shop: Database[Any], psdb_faults: ReplicaSet) -> None:
    client = psdb_faults.client(serverSelectionTimeoutMS=2000)
    orders = placed_orders(client[shop.name])
    next(orders)
    place_order(shop.client, "lamp", 1, shop.name)
    assert next(orders)["count"] == 1
    with psdb_faults.kill_primary():
        place_order(shop.client, "lamp", 2, shop.name)
        assert next(orders)["count"] == 2
    orders.close()


def test_an_async_order_survives_a_step_down(psdb_replica_set: ReplicaSet) -> None:
    async def run() -> None:
        async with psdb_replica_set.async_client() as client:
            await client.drop_database("shop")
            await client.shop.stock.insert_one({"_id": "lamp", "count": 10})
            await place_order_async(client, "lamp", 1)
            async with psdb_replica_set.step_down():
                await place_order_async(client, "lamp", 1)
            assert await client.shop.orders.count_documents({}) == 2

    asyncio.run(run())
