"""Fault injection in a `psdb.testing` sharded cluster."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

import pytest
from pymongo import MongoClient
from pymongo.errors import PyMongoError

from psdb.testing import DeploymentError, ShardedCluster

Client = MongoClient[dict[str, Any]]


@pytest.fixture(scope="module")
def client(cluster: ShardedCluster) -> Client:
    return cluster.client(serverSelectionTimeoutMS=5000)


@pytest.fixture(autouse=True)
def _whole(cluster: ShardedCluster) -> Iterator[None]:
    yield
    cluster.reset()


@pytest.fixture
def parted(client: Client) -> Any:
    """Give a collection of two chunks, its shard, and the other one."""
    client.admin.command("shardCollection", "shop.items", key={"k": 1})
    client.admin.command("split", "shop.items", middle={"k": 0})
    home = client.config.databases.find_one({"_id": "shop"})
    assert home is not None
    other = "shard1" if home["primary"] == "shard0" else "shard0"
    client.shop.items.insert_many([{"_id": k, "k": k} for k in range(-5, 5)])
    return client.shop.items, home["primary"], other


def counts(cluster: ShardedCluster) -> dict[str, int]:
    found = {}
    for name, (member,) in cluster.shards.items():
        with MongoClient[dict[str, Any]](f"mongodb://{member}/", directConnection=True) as one:
            found[name] = one.shop.items.count_documents({})
    return found


@pytest.mark.long
def test_components_have_names(cluster: ShardedCluster, client: Client) -> None:
    assert sorted(cluster.shards) == ["shard0", "shard1"]
    assert len(cluster.routers) == 2
    assert len(cluster.config_servers) == 1
    assert cluster.wait_for_primary("shard1") == cluster.shards["shard1"][0]
    assert client.is_mongos


@pytest.mark.long
def test_a_chunk_moves_and_moves_back(cluster: ShardedCluster, parted: Any) -> None:
    items, home, other = parted
    with cluster.move_chunk("shop.items", {"k": 3}, to=other):
        assert counts(cluster) == {home: 5, other: 5}
        assert items.count_documents({}) == 10
    assert counts(cluster) == {home: 10, other: 0}


@pytest.mark.long
def test_a_router_loses_a_shard(cluster: ShardedCluster, parted: Any) -> None:
    items, _, other = parted
    cluster.move_chunk("shop.items", {"k": 3}, to=other)
    with cluster.lose_shard(other):
        assert items.find_one({"k": -3}) == {"_id": -3, "k": -3}
        with pytest.raises(PyMongoError):
            items.database.command("find", "items", filter={"k": 3}, maxTimeMS=500)
    assert items.find_one({"k": 3}) == {"_id": 3, "k": 3}


@pytest.mark.long
def test_without_config_servers_data_are_served(cluster: ShardedCluster, parted: Any) -> None:
    assert parted[0].count_documents({}) == 10
    with MongoClient[dict[str, Any]](f"mongodb://{cluster.routers[0]}/") as client:
        items = client.shop.items
        assert items.count_documents({}) == 10  # from now on this router knows where they are
        with cluster.lose_config_servers() as fault:
            assert list(fault.members) == cluster.config_servers
            assert items.update_one({"k": 3}, {"$set": {"x": 1}}).modified_count == 1
        assert items.find_one({"k": 3}) == {"_id": 3, "k": 3, "x": 1}


def test_a_router_is_cut_off_from_a_shard(cluster: ShardedCluster, parted: Any) -> None:
    items, home, _ = parted
    with cluster.partition(cluster.routers, cluster.shards[home]), pytest.raises(PyMongoError):
        items.database.command("find", "items", filter={"k": 3}, maxTimeMS=300)
    assert items.find_one({"k": 3}) == {"_id": 3, "k": 3}


def test_misuse_raises_a_clear_error(cluster: ShardedCluster) -> None:
    with pytest.raises(
        DeploymentError, match="'shard9' is not a shard; the shards are shard0, shard1"
    ):
        cluster.kill_primary("shard9")
    with pytest.raises(DeploymentError, match="'nobody:1' is not a member; the members are 127"):
        cluster.pause("nobody:1")
    with pytest.raises(DeploymentError, match="a router has no data"):
        cluster.full_disk(cluster.routers[0])
    with pytest.raises(DeploymentError, match="in two groups"):
        cluster.partition(cluster.routers, cluster.routers)
