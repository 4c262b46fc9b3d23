"""Losing one shard must not affect the customers on the other."""

from __future__ import annotations

from typing import Any

import pytest
from pymongo import MongoClient
from pymongo.errors import PyMongoError

from psdb.testing import ShardedCluster


@pytest.fixture
def client(psdb_cluster: ShardedCluster) -> MongoClient[Any]:
    """Return a client, with customers 0 to 9 on one shard and 10 to 19 on the other."""
    psdb_cluster.reset()
    client = psdb_cluster.client()
    admin = client.admin
    admin.command("enableSharding", "shop", primaryShard="shard0")
    admin.command("shardCollection", "shop.customers", key={"_id": 1})
    admin.command("split", "shop.customers", middle={"_id": 10})
    client.shop.customers.insert_many([{"_id": number} for number in range(20)])
    psdb_cluster.move_chunk("shop.customers", {"_id": 10}, to="shard1")
    return client


def test_a_lost_shard_affects_only_its_customers(
    client: MongoClient[Any], psdb_cluster: ShardedCluster
) -> None:
    customers = client.shop.customers
    with psdb_cluster.lose_shard("shard1"):
        assert customers.find_one({"_id": 3}) == {"_id": 3}
        with pytest.raises(PyMongoError):
            customers.find_one({"_id": 13}, max_time_ms=500)
    assert customers.count_documents({}) == 20
