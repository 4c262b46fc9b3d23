"""The steps of a shard's removal as separate commands, and `rewriteCollection`."""

import pytest

from e2e.cluster.up import Cluster
from support.errors import code_of
from support.waiting import wait_until


@pytest.fixture(scope="module")
def client(tmp_path_factory):
    with Cluster(tmp_path_factory.mktemp("draining") / "data", "--shards", "2") as cluster:
        client = cluster.client()
        client.admin.command("balancerStop")
        client.admin.command("enableSharding", "d", primaryShard="shard1")
        client.admin.command("shardCollection", "d.c", key={"k": 1})
        client.d.c.insert_many({"k": k} for k in range(200))
        yield client


@pytest.mark.long
def test_a_rewrite_keeps_the_documents_under_a_new_uuid(client):
    before = client.config.collections.find_one({"_id": "d.c"})
    client.admin.command("rewriteCollection", "d.c", numInitialChunks=2)
    after = client.config.collections.find_one({"_id": "d.c"})
    assert (after["uuid"] != before["uuid"], after["key"]) == (True, {"k": 1})
    assert client.config.chunks.count_documents({"uuid": after["uuid"]}) == 2
    assert sorted(client.d.c.distinct("k")) == list(range(200))
    client.d.unsharded.insert_one({})
    for ns in ("d.unsharded", "d.none", "none.none"):
        assert code_of(client.admin.command, "rewriteCollection", ns) == 26


def test_a_shard_is_drained_step_by_step(client):
    run = client.admin.command
    for name in ("startShardDraining", "shardDrainingStatus", "stopShardDraining"):
        assert code_of(run, name, "unknown") == 70
    assert code_of(run, "shardDrainingStatus", "shard1") == 20
    assert code_of(run, "commitShardRemoval", "shard1") == 117
    for _ in range(2):
        run("startShardDraining", "shard1")
    assert code_of(run, "startShardDraining", "shard0") == 20
    status = run("shardDrainingStatus", "shard1")
    assert (status["state"], status["dbsToMove"]) == ("ongoing", ["d"])
    assert status["remaining"]["chunks"] == 1
    assert code_of(run, "commitShardRemoval", "shard1") == 20
    run("stopShardDraining", "shard1")
    assert "draining" not in client.config.shards.find_one({"_id": "shard1"})
    run("startShardDraining", "shard1")
    assert client.config.shards.find_one({"_id": "shard1"})["draining"] is True
    for chunk in client.config.chunks.find({"shard": "shard1"}):
        move = {"min": chunk["min"], "max": chunk["max"], "toShard": "shard0"}
        run("moveRange", "d.c", **move, waitForDelete=True)
    run("movePrimary", "d", to="shard0")
    wait_until(lambda: run("shardDrainingStatus", "shard1")["state"] == "drainingComplete")
    for _ in range(2):
        run("commitShardRemoval", "shard1")
    assert [row["_id"] for row in run("listShards")["shards"]] == ["shard0"]
    assert client.d.c.count_documents({}) == 200
